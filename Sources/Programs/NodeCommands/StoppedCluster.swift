// Decides whether the directory of a local cluster stays after its nodes have ended, and deletes it.
//
// The decision comes from the nodes' journals, and not from a running node. So it counts a job that was acknowledged
// while the nodes stopped, and works without a leader and after a crash.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Pods
import Transport

package struct StoppedCluster {
    package enum Fate: Equatable, Sendable {
        case deleted
        /// The user has chosen the directory, so only `--delete-data` touches it.
        case untouched
        /// - Parameter because: a clause, such as `it has 1 queue job`.
        case kept(because: String)
    }

    private struct NodePaths: DataPaths { let path: String }

    private let data: String

    package init(in data: String) { self.data = data }

    /// Deletes a directory that `up` has chosen, unless the user would lose something with it. Blocks.
    package func settle() -> Fate {
        guard ClusterFolders.isOwn(data) else { return isGone ? .deleted : .untouched }
        do {
            return try whileLocked {
                // Another command may have deleted it meanwhile.
                if isGone { return .deleted }
                guard let cluster = LocalCluster.read(data) else { throw noDescription }
                guard cluster.isTemporary else { return .untouched }
                if let held = try holdings().text { return .kept(because: "it has \(held)") }
                try remove(cluster.made)
                return .deleted
            }
        } catch {
            let problem: String = (error as? CoterieError)?.message ?? "\(error)"
            return .kept(because: "it may have jobs or results (\(problem))")
        }
    }

    /// Deletes what `up` has made, whatever it holds. Blocks.
    package func delete() throws {
        try whileLocked {
            if isGone { return }
            if let cluster = LocalCluster.read(data) { return try remove(cluster.made) }
            guard ClusterFolders.isOwn(data) else { throw noDescription }
            try remove(
                [".", "cluster.key"] + NodeProcess.directories(of: data).compactMap { $0.pathComponents().last })
        }
    }

    private var isGone: Bool { access(data, F_OK) != 0 && errno == ENOENT }

    private var noDescription: CoterieError {
        CoterieError(.failed, "\(data)/cluster.json is missing or damaged, so it is unknown what `up` has made")
    }

    /// Tells the user how to get a kept cluster back, and how to get rid of it.
    package func report(_ fate: Fate, name: String) {
        guard case .kept(let reason) = fate else { return }
        let path: String = shellQuoted(data)
        writeError("coterie: the data of \(name) is kept, because \(reason)")
        writeError("  resume it with: coterie up --detach --data \(path)")
        writeError("  delete it with: coterie down --delete-data --data \(path)")
        if ClusterFolders.isInTmp(data) {
            ClusterFolders.link(data)
            writeError(
                "coterie: the system may clean that folder; to keep the data for long, move it and resume it there")
        }
    }

    /// Keeps agents out of the nodes' directories meanwhile. That also detects a cluster that runs on another host with
    /// the same home.
    private func whileLocked<Value>(_ body: () throws -> Value) throws -> Value {
        // `down` and an `up` in the foreground arrive here together, and the second must wait for the first.
        var locks: [Int32] = [open(data, O_RDONLY | O_DIRECTORY | O_CLOEXEC)]
        defer { for lock in locks.reversed() where lock >= 0 { close(lock) } }
        while flock(locks[0], LOCK_EX) != 0, errno == EINTR {}
        for node in NodeProcess.directories(of: data) where access(node + "/lock", F_OK) == 0 {
            locks.append(try DataDirectory.acquireLock(node))
        }
        return try body()
    }

    /// The most advanced log has every acknowledged command.
    private func holdings() throws -> Holdings {
        var best: Survivor?
        for path in NodeProcess.directories(of: data) {
            let node: NodePaths = NodePaths(path: path)
            // Skip a node only if it has never had a journal.
            if access(path + "/journal-made", F_OK) != 0, errno == ENOENT, !Refounding.holdsFiles(node.journalPath) {
                continue
            }
            try Refounding.refuseUnfinished(in: path)
            guard let id = DataDirectory.nodeID(in: path) else {
                throw CoterieError(.failed, "\(path)/identity cannot be read")
            }
            let found: Survivor = try Survivor(node, of: id)
            if let damage = found.damage.first { throw CoterieError(.failed, "\(path) is damaged: \(damage)") }
            if best.map({ $0.last < found.last }) ?? true { best = found }
        }
        return try best.map { Holdings(of: try $0.replay()) } ?? Holdings()
    }

    /// - Parameter made: see ``LocalCluster/made``.
    private func remove(_ made: [String]) throws(CoterieError) {
        // The description goes last, so that an interrupted deletion can be repeated.
        for name in made.filter({ $0 != "." }) + ["cluster.json"] where !removeTree(data + "/" + name) {
            throw CoterieError(.failed, "cannot remove all of \(data)/\(name)")
        }
        if made.contains(".") { rmdir(data) }
        ClusterFolders.removeDeadLinks()
        if case let left = directoryEntries(data), !left.isEmpty {
            let names: [String] = left.prefix(3).map(\.debugDescription) + (left.count > 3 ? ["…"] : [])
            writeError("coterie: \(data) stays, with what `up` has not made: \(names.joined(separator: ", "))")
        }
    }
}
