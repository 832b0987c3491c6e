// Begins a new history of a cluster in a data directory, for `coterie recover` and `coterie snapshot restore`. The new
// history has one voter, a given state, and an empty log. The old data is renamed, not deleted. There are three steps:
//
//     1. Write a journal, a snapshot and the lineage of the new history into `refounding/`, and sync everything.
//     2. Create `refounding/ready`. From now on the new history is valid.
//     3. Rename `journal` and `snapshots` to `*.before-EPOCH`, move the new ones into their places, and delete
//        `promise`, `fence` and `refounding/`.
//
// A crash leaves the old data (before step 2), or an unfinished step 3, which can be repeated. An agent refuses to
// start until step 3 is finished.
import Consensus
import EventLoop
import Glibc
import Journal
import Model
import NodeCore
import Transport

public enum Refounding {
    private static func staging(_ directory: String) -> String { directory + "/refounding" }
    private static func ready(_ directory: String) -> String { staging(directory) + "/ready" }
    private static let parts = ["journal", "snapshots"]

    public static func isUnfinished(in directory: String) -> Bool { access(ready(directory), F_OK) == 0 }

    /// Whether the path is a directory that contains files.
    public static func holdsFiles(_ path: String) -> Bool {
        guard let names = try? PosixDisk(path: path, create: false).list() else { return false }
        return !names.isEmpty
    }

    public static func refuseUnfinished(in directory: String) throws(CoterieError) {
        guard isUnfinished(in: directory) else { return }
        throw CoterieError(
            .failed, "a recovery of \(directory) was cut short",
            hint: "finish it with: coterie recover --force-new-cluster --data \(directory)")
    }

    /// The contents of the new data directory.
    public struct Contents: Sendable {
        /// The hash of the cluster's name, which all files of a node carry.
        public var cluster: UInt64
        public var lineage: Lineage
        /// The log position of the snapshot with which the history begins.
        public var position: LogPosition
        /// The state, from ``SavedState/beginning(at:)``.
        public var state: [UInt8]

        public init(cluster: UInt64, lineage: Lineage, position: LogPosition, state: [UInt8]) {
            self.cluster = cluster
            self.lineage = lineage
            self.position = position
            self.state = state
        }
    }

    /// Replaces journal and snapshots. Returns the paths of the renamed old data. The caller must hold the directory's
    /// lock.
    public static func begin(_ contents: Contents, in directory: DataDirectory) throws(CoterieError) -> [String] {
        try prepare(contents, in: directory)
        return try finish(in: directory)
    }

    /// Steps 1 and 2.
    static func prepare(_ contents: Contents, in directory: DataDirectory) throws(CoterieError) {
        let staging = staging(directory.path)
        do {
            try removeStaging(directory.path)
            try makeDirectory(staging, mode: 0o700)
            let configuration = RaftConfiguration(voters: [directory.id])
            let metadata = SnapshotMetadata(
                index: contents.position.index, term: contents.position.term, configuration: configuration)
            let snapshots = SnapshotStore(
                disk: try PosixDisk(path: staging + "/snapshots", create: true), cluster: contents.cluster)
            var writer = try snapshots.begin(metadata)
            try writer.append(contents.state)
            _ = try writer.finish()

            let identity = JournalIdentity(cluster: contents.cluster, node: directory.id)
            var journal = try Journal.open(
                disk: try PosixDisk(path: staging + "/journal", create: true),
                options: JournalOptions(identity: identity)
            ).journal
            defer { journal.close() }
            let hardState = HardState(term: contents.position.term, vote: nil, commit: contents.position.index)
            try journal.write([PersistRequest(ticket: 1, hardState: hardState, reset: contents.position)])
            try writeFileDurably(staging + "/lineage", LineageFile.encode(contents.lineage), mode: 0o600)
            // The names of the new directories must be on disk too.
            try PosixDisk(path: staging, create: false).syncDirectory()
            try PosixDisk(path: directory.path, create: false).syncDirectory()
            try writeFileDurably(ready(directory.path), [], mode: 0o600)
        } catch let error as CoterieError {
            throw error
        } catch {
            throw CoterieError(.failed, "cannot write the new history into \(directory.path): \(error)")
        }
    }

    /// Step 3. May be repeated after a crash.
    public static func finish(in directory: DataDirectory) throws(CoterieError) -> [String] {
        let root = directory.path
        let staging = staging(directory.path)
        let lineage = try readFile(staging + "/lineage", limit: 4_096)
        guard let epoch = LineageFile.decode(lineage)?.epoch else {
            throw CoterieError(.failed, "\(staging)/lineage is damaged", hint: "remove \(staging) and begin again")
        }
        var setAside: [String] = []
        for part in parts {
            let new = staging + "/" + part
            let place = root + "/" + part
            let aside = root + "/" + part + ".before-\(epoch)"
            if access(new, F_OK) == 0 {
                if holdsFiles(place), access(aside, F_OK) != 0 { try move(place, to: aside) }
                // `rename` replaces an empty directory.
                try move(new, to: place)
            }
            if access(aside, F_OK) == 0 { setAside.append(aside) }
        }
        try writeFileDurably(LineageFile.path(in: root), lineage, mode: 0o600)
        try writeFileDurably(root + "/journal-made", [], mode: 0o600)
        try removeFileDurably(root + "/promise")
        try removeFileDurably(FenceFile.path(in: root))
        try removeFileDurably(ready(root))
        try removeStaging(root)
        return setAside
    }

    static func move(_ old: String, to new: String) throws(CoterieError) {
        guard rename(old, new) == 0 else {
            throw CoterieError(.failed, "cannot rename \(old) to \(new): \(errnoText())")
        }
    }

    /// Deletes what an attempt left behind that never reached step 2.
    private static func removeStaging(_ directory: String) throws(CoterieError) {
        let staging = staging(directory)
        for part in parts {
            guard let names = try? PosixDisk(path: staging + "/" + part, create: false).list() else { continue }
            for name in names { unlink(staging + "/" + part + "/" + name) }
            rmdir(staging + "/" + part)
        }
        unlink(staging + "/lineage")
        unlink(staging + "/lineage.new")
        unlink(staging + "/ready.new")
        guard rmdir(staging) == 0 || errno == ENOENT else {
            throw CoterieError(.failed, "cannot remove \(staging): \(errnoText())")
        }
    }
}
