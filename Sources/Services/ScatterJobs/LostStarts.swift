// A setup or a merge can take its whole node down, as at the memory limit of a container worker. That looks like a fault of
// the node, and may take the root along. So the job's record counts such losses, and any leaf that gets ready resets it.
import Model

extension RootStatus {
    /// The ``lostStarts`` that fail a job.
    public static let lostStartLimit: Int = 8
}

extension ScatterJob {
    /// Whether a root counts as lost from its claim on, until it reports otherwise. A command may leave it no time to report.
    public var countsLostRoots: Bool { watchesStarts && (spec.setup != nil || spec.merge != nil) }

    /// Counts a new root. Returns the job's end if too many starts were lost before it.
    mutating func countClaim() -> JobEnd? {
        guard countsLostRoots else { return nil }
        guard status.lostStarts >= RootStatus.lostStartLimit else {
            status.lostStarts += 1
            return nil
        }
        let isMerging: Bool = spec.merge != nil && (spec.setup == nil || inputEnded && backlog == 0)
        let command: String = isMerging ? "merge" : "setup"
        return JobEnd(
            .failed,
            because: "the job's root or a leaf was lost \(status.lostStarts) times in a row during the \(command), "
                + "which may exhaust the memory of its node")
    }
}
