// Resets a data directory, so that it starts as a new node, without touching what belongs to its pods. The node's state
// moves into `resetting/`, which is then renamed. An agent refuses to start while `resetting/` exists, because it could
// vote with half of its state.
import EventLoop
import Glibc
import Model
import Transport

public enum NodeReset {
    /// The entries of the data directory that a reset moves away: the node's identity, and all state that belongs to
    /// that identity, such as its Raft log and votes.
    private static let parts = [
        "journal", "snapshots", "journal-made", "promise", "fence", "left", "lineage", "refounding", "worker",
        "identity",
    ]

    private static func staging(_ directory: String) -> String { directory + "/resetting" }

    static func refuseUnfinished(in directory: String) throws(CoterieError) {
        guard access(staging(directory), F_OK) == 0 else { return }
        throw CoterieError(
            .failed, "a reset of \(directory) was interrupted",
            hint: "finish it with: coterie reset --force --data \(directory)")
    }

    /// Whether the directory contains a `before-reset-*` directory with the state that an earlier reset moved away.
    package static func hasRun(in directory: String) -> Bool {
        directoryEntries(directory).contains { $0.hasPrefix("before-reset-") }
    }

    /// Returns the directory that holds the previous state. Can be repeated after a crash.
    public static func run(in directory: String) throws(CoterieError) -> String {
        guard ["identity", "journal", "resetting"].contains(where: { access(directory + "/" + $0, F_OK) == 0 }) else {
            throw CoterieError(
                .notFound, "there is no node to reset in \(directory)", hint: "name the data directory with --data")
        }
        let lock = try DataDirectory.acquireLock(directory)
        defer { close(lock) }
        let staging = staging(directory)
        try makeDirectory(staging, mode: 0o700)
        try sync(directory)
        for part in parts where access(directory + "/" + part, F_OK) == 0 {
            try Refounding.move(directory + "/" + part, to: staging + "/" + part)
        }
        try sync(staging)
        try sync(directory)
        var number = 1
        while access("\(directory)/before-reset-\(number)", F_OK) == 0 { number += 1 }
        let previous = "\(directory)/before-reset-\(number)"
        try Refounding.move(staging, to: previous)
        try sync(directory)
        return previous
    }

    private static func sync(_ directory: String) throws(CoterieError) {
        do { try PosixDisk(path: directory, create: false).syncDirectory() } catch {
            throw CoterieError(.failed, "cannot sync \(directory): \(error)")
        }
    }
}
