// The empty file `DIR/worker` says that the node has been a worker node since its first start, or since it handed over its logs and
// images. The node can then announce its role before the log reaches it, also to a cluster that has forgotten it.
import EventLoop
import Glibc
import Model
import Transport

enum WorkerFile {
    private static func path(in directory: String) -> String { directory + "/worker" }

    static func exists(in directory: String) -> Bool { access(path(in: directory), F_OK) == 0 }

    static func write(in directory: String) throws(CoterieError) {
        guard !exists(in: directory) else { return }
        try writeFileDurably(path(in: directory), [], mode: 0o600)
    }

    /// A full member must do this before it takes any copy.
    static func remove(in directory: String) throws(CoterieError) {
        guard exists(in: directory) else { return }
        guard unlink(path(in: directory)) == 0 else {
            throw CoterieError(.failed, "cannot remove \(path(in: directory)): \(errnoText())")
        }
        do { try PosixDisk(path: directory, create: false).syncDirectory() } catch {
            throw CoterieError(.failed, "cannot sync \(directory): \(error)")
        }
    }
}
