// Container workers that get no work, because they have another image. Outside of a rollout, that happens when a tag is
// pushed again and one pod is replaced, and Kubernetes never mends it.
import Model
import Wire

public struct IdleWorkers: Sendable {
    public static let remedy: String =
        "unless a rollout is under way, let the jobs of the older image end, and run: "
        + "kubectl -n coterie-jobs rollout restart deployment/coterie-workers"

    /// Sorted, and not empty.
    public let names: [String]

    /// Nil if all usable workers have this image.
    public init?(among nodes: [ScatterNode], without image: String) {
        names = nodes.filter { $0.isUsable && ($0.image ?? image) != image }.map(\.view.name).sorted()
        if names.isEmpty { return nil }
    }

    /// Such as `worker nodes a, b have another image`.
    public var text: String {
        let list: String = LeafCensus.list(names)
        return names.count == 1 ? "worker node \(list) has another image" : "worker nodes \(list) have another image"
    }

    var document: JSONValue { ["nodes": .strings(names), "message": .string("\(text) (\(IdleWorkers.remedy))")] }
}

extension LeafCensus {
    /// The workers that could run waiting shards of the job if they had its image.
    func idleWorkers(for job: ScatterJob) -> IdleWorkers? {
        guard job.image.isNeeded, !job.awaitsImage, !job.state.isTerminal, job.backlog > job.status.running else {
            return nil
        }
        return IdleWorkers(among: nodes.filter { job.suits($0.view) }, without: job.image.identity)
    }
}
