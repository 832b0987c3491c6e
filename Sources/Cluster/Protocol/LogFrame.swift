// What a reader of a container's log and the node of the pod say to each other, as frames on a raw stream:
//
//     client ──start──▶ node ──lines, packedLines, missed…──▶ client
//                            ──end──▶
import Model
import Wire

public enum LogFrame: UInt8, Sendable {
    /// The path of a ``Query/podLog(_:)``. Channel 1 asks for compression.
    case start = 1
    /// ``Wire/LogLines``. While it has none, the node sends an empty frame every ``heartbeat``.
    case lines = 2
    /// The same in zstd.
    case packedLines = 3
    /// Says in words which lines are missing here.
    case missed = 4
    /// An error, or nothing if the log is complete.
    case end = 5

    public static let largestBytes: Int = 1 << 20
    public static let heartbeat: TimeSpan = .seconds(2)

    public func encoded(_ payload: [UInt8] = [], channel: UInt32 = 0) -> [UInt8] {
        Frame(kind: rawValue, channel: channel, payload: payload).encoded
    }
}
