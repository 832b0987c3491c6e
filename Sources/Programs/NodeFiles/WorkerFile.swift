// The empty file `DIR/worker` records that this is a worker node (one without a vote) that holds no replicas of data.
// Either it has always been a worker, or it has handed its logs and images over to other nodes. With the file, the node
// can announce its role before it receives the Raft log, even to a cluster that has forgotten it.
import EventLoop
import Glibc
import Model
import Transport

package enum WorkerFile {
    private static func path(in directory: String) -> String { directory + "/worker" }

    package static func exists(in directory: String) -> Bool { access(path(in: directory), F_OK) == 0 }

    package static func write(in directory: String) throws(CoterieError) {
        guard !exists(in: directory) else { return }
        try writeFileDurably(path(in: directory), [], mode: 0o600)
    }

    /// Removes the file. A node that becomes a full member must do this before it accepts replicas of any data.
    package static func remove(in directory: String) throws(CoterieError) {
        guard exists(in: directory) else { return }
        guard unlink(path(in: directory)) == 0 else {
            throw CoterieError(.failed, "cannot remove \(path(in: directory)): \(errnoText())")
        }
        do { try PosixDisk(path: directory, create: false).syncDirectory() } catch {
            throw CoterieError(.failed, "cannot sync \(directory): \(error)")
        }
    }
}
