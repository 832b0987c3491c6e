// Stores in `DIR/fence` that the node's committed Raft log differs from its cluster's. The file is JSON, so that people
// can read it: `{"entry":63,"leader":"n1"}`. As long as the file exists, the node is fenced: it takes no part in the
// cluster.
import Glibc
import Model
import NodeCore
import Transport
import Wire

public enum FenceFile {
    public static func path(in directory: String) -> String { directory + "/fence" }

    /// Nil if the file does not exist. A damaged file still fences the node: its existence is what counts, and its
    /// content only gives the reason.
    public static func read(_ directory: String) -> HistoryFence? {
        let path = path(in: directory)
        guard access(path, F_OK) == 0 else { return nil }
        let document = (try? readFile(path, limit: 4_096)).flatMap { try? JSONValue(parsing: $0) }
        return HistoryFence(
            entry: document?["entry"]?.intValue.flatMap { UInt64(exactly: $0) } ?? 0,
            leader: document?["leader"]?.stringValue ?? "an unknown node")
    }

    package static func encode(_ fence: HistoryFence) -> [UInt8] {
        (["entry": JSONValue(fence.entry), "leader": .string(fence.leader)] as JSONValue).utf8
    }
}
