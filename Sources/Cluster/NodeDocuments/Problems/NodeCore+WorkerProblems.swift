// The problems of ``ContainerWorkers``.
import Membership
import Model
import NodeCore
import ScatterJobs

extension NodeCore {
    func workerProblems(_ time: ProblemList.Time) -> [Problem] {
        guard options.hasContainerWorkers else { return [] }
        func wall(_ moment: MonotonicTime) -> UInt64 { time.wall(ago: UInt64(clamping: (now - moment).milliseconds)) }
        var problems: [Problem] = restartingWorkers.map { name, count, since in
            Problem(
                kind: .restartingWorker, object: ("Node", name), source: .status,
                message: "worker node \(name) keeps restarting", since: wall(since),
                lastError: "it has restarted \(count) times, and its running shards have started over",
                remedy: "if kubectl -n coterie-jobs describe pod \(shellQuoted(name)) says OOMKilled, "
                    + "raise the memory in sizes.yaml, or look for the job whose shards are lost",
                command: ["gather", "list"])
        }
        var nodes: [ScatterNode] = scatterNodes
        for at in nodes.indices { nodes[at].imageSince = nodes[at].image.flatMap { imagesSince[$0] } ?? now }
        if let newest = ImageChoice.newestImage(among: nodes), let idle = IdleWorkers(among: nodes, without: newest) {
            problems.append(
                Problem(
                    kind: .mixedImages, object: ("Node", idle.names[0]), source: .status,
                    message: "new jobs leave \(counted(idle.names.count, "worker node")) idle",
                    since: imagesSince[newest].map(wall), lastError: "\(idle.text) than \(newest)",
                    remedy: IdleWorkers.remedy, command: ["members"]))
        }
        return problems
    }
}
