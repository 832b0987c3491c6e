// The leader's choice of a job's image among those of the container workers. During a rollout, a new job takes the new image.
// A job that has started keeps its image, and fails once only workers with another one are left.
import Model
import Scheduling

public enum ImageChoice {
    public static func action(for job: ScatterJob, among nodes: [ScatterNode]) -> ScatterJobCommand.Action? {
        guard job.image.isNeeded else { return nil }
        let suitable: [ScatterNode] = nodes.filter { job.suits($0.view) }
        // A worker that is only silent may return, until the cluster forgets it.
        let isKept: Bool = suitable.contains { $0.image == job.image.identity && !$0.hasEnded }
        guard job.awaitsImage || !isKept else { return nil }
        if suitable.contains(where: { $0.isUsable && $0.image == job.image.identity }) {
            return .pin(job.image.identity)
        }
        guard let newest = newestImage(among: suitable) else { return nil }
        if job.mayChangeImage { return .pin(newest) }
        let reason: String =
            "the workers' image has changed from \(job.image.identity) to \(newest), and a job runs in one image "
            + "(submit it again; a retry would keep the results from the old image)"
        return .finish(epoch: job.epoch, JobEnd(.failed, because: reason))
    }

    /// The image that a job gets if it starts now.
    public static func newestImage(among nodes: [ScatterNode]) -> String? {
        nodes.filter(\.isUsable).compactMap { node in node.image.map { (node.imageSince, $0) } }.max(by: <)?.1
    }

    /// Why a job has no image yet.
    static func waits(of job: ScatterJob, among nodes: [ScatterNode]) -> [String] {
        let alive: [ScatterNode] = nodes.filter(\.view.isAlive)
        guard !alive.isEmpty else { return [ContainerWorkers.noneRunning] }
        let suitable: [ScatterNode] = alive.filter { job.suits($0.view) }
        guard let first = suitable.first?.view else {
            return ["no worker node has the job's tags (see: coterie members)"]
        }
        guard !suitable.contains(where: \.isUsable) else { return [] }
        return [
            "no worker node takes pods: \(first.name) is " + (first.ailment.map { "unhealthy: \($0)" } ?? "cordoned")
        ]
    }
}

extension ScatterNode {
    public var image: String? { view.tags[ContainerWorkers.imageTag] }
}
