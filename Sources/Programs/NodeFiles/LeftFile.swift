// Stores in `DIR/left` that the node has left its cluster, so that it stays out even if no member can tell it so. The
// file holds the node's lineage (the id of its Raft history). A restore or a recovery starts a new lineage, so the file
// then no longer applies and the node may start again.
import Glibc
import Model
import Transport
import Wire

public enum LeftFile {
    private static func path(in directory: String) -> String { directory + "/left" }

    private static func content(for directory: String) throws(CoterieError) -> [UInt8] {
        Array((hexadecimal(try LineageFile.read(directory)?.rawValue ?? 0) + "\n").utf8)
    }

    package static func write(in directory: String) throws(CoterieError) {
        try writeFileDurably(path(in: directory), try content(for: directory), mode: 0o600)
    }

    /// The error that keeps the node from starting; nil unless the node has left.
    public static func refusal(in directory: String) -> CoterieError? {
        guard let stored = try? readFile(path(in: directory), limit: 64), stored == (try? content(for: directory)),
            !Refounding.isUnfinished(in: directory)
        else { return nil }
        return CoterieError(
            .notAllowed, "this node was removed from the cluster by coterie leave",
            hint: "to join as a new node, first run: coterie reset --force --data \(directory), which keeps its volumes"
        )
    }
}
