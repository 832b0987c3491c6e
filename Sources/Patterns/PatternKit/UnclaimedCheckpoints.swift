/// The checkpoints from earlier runs whose logs this run has not found. A mistyped option may hide those logs, which
/// would be processed twice after its correction if their checkpoints were removed.
package struct UnclaimedCheckpoints {
    private var names: [FileIdentity: String] = [:]

    /// Beyond this number, the checkpoints that save the least reading are given up.
    static let limit: Int = 1_024

    /// `candidates` are the checkpoints of the logs that the first scan did not find.
    package init(_ candidates: [Checkpoint]) {
        // A checkpoint without a head would match any file that reuses its inode.
        let kept: [Checkpoint] = candidates.filter { $0.headLength > 0 }.sorted { $0.offset > $1.offset }
        for checkpoint in kept.prefix(UnclaimedCheckpoints.limit) { names[checkpoint.file] = checkpoint.name }
    }

    package func contains(_ file: FileIdentity) -> Bool { names[file] != nil }

    /// Stops keeping the checkpoints of the logs that a scan found. Returns the files whose checkpoints must be removed
    /// before they are opened, because another log now has their inode.
    package mutating func claim(_ found: some Collection<(file: FileIdentity, name: String)>) -> [FileIdentity] {
        guard !names.isEmpty else { return [] }
        var reused: [FileIdentity] = []
        for (file, name) in found {
            if let earlier = names.removeValue(forKey: file), earlier != name { reused.append(file) }
        }
        let logs: Set<String> = Set(found.map(\.name))
        names = names.filter { !logs.contains($0.value) }
        return reused
    }
}
