// Chooses the warnings about checkpoints that a client shows while it waits for a job.

/// A warning is shown once, although it passes from shard to shard and its figures change.
public struct CheckpointNotices: Sendable {
    private var subjects: Set<Substring> = []

    public init() {}

    /// The warnings that have not been shown, which count as shown from now on.
    public mutating func fresh(_ warnings: [String]) -> [String] {
        warnings.filter { subjects.insert(CheckpointNotices.subject(of: $0)).inserted }
    }

    public func hasShown(_ warning: String) -> Bool { subjects.contains(CheckpointNotices.subject(of: warning)) }

    /// The part of "shard 7 WHAT: DETAILS" that is the same for all shards.
    private static func subject(of warning: String) -> Substring {
        let rest: Substring = warning.dropFirst("shard ".count).drop(while: \.isNumber)
        return rest.first == " " ? rest.prefix { $0 != ":" } : warning[...]
    }
}
