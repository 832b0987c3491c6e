// Types and constants of a scatter job's specification. Its stored properties are in generated code.

extension ScatterGatherSpec {
    /// After the job's deadline, the merge of a partial result may still run for this long.
    public static let mergeGrace: TimeSpan = .seconds(10)

    /// The memory that Coterie's own process in a leaf needs, including the results that it buffers. This is added to
    /// the job's memory limit.
    public static let leafOverheadBytes: UInt64 = 48 << 20
    /// How long a shard with a checkpoint has to stop, unless its pod template says otherwise.
    public static let checkpointStopWait: TimeSpan = .seconds(60)
    /// The leaf pod of such a shard has this much longer, to store the last version.
    public static let checkpointStoreTime: TimeSpan = .seconds(30)

    public static func isCheckpointPath(_ path: String) -> Bool {
        path.utf8.count <= 1_024 && !path.utf8.contains(0) && path.isPlainRelativePath
            && path.pathComponents().allSatisfy { $0.utf8.count <= 255 }
    }

    /// How many of `total` shards must succeed for the share `minSuccess`.
    public static func required(_ minSuccess: Double, of total: Int) -> Int {
        min(total, max(0, Int((minSuccess * Double(total) - 1e-9).rounded(.up))))
    }

    /// How the input is split into shards.
    public enum Sharder: Hashable, Sendable {
        /// Shards of at most this many lines.
        case lines(Int)
        /// The given number of shards, of nearly equal size. Records are never split.
        case shards(Int)
        /// Shards of at most this many bytes. Records are never split.
        case bytes(UInt64)
        /// The given number of shards, without input. The leaf reads its shard number from `COTERIE_SHARD`.
        case index(Int)
        /// A shard for each input line, which the leaf receives as `$1`.
        case arguments
    }

    /// When to start a second attempt of a slow shard on another node.
    public enum Hedge: Hashable, Sendable, CustomStringConvertible {
        /// Chooses the delay from the run times of the finished shards.
        case automatic
        case off
        case after(TimeSpan)

        /// Reads `auto`, `off` or a positive duration. Nil for anything else.
        public init?(text: some StringProtocol) {
            switch text {
            case "auto": self = .automatic
            case "off": self = .off
            default:
                guard let span = TimeSpan(text: text), span > .zero else { return nil }
                self = .after(span)
            }
        }

        public var description: String {
            switch self {
            case .automatic: "auto"
            case .off: "off"
            case .after(let span): span.description
            }
        }
    }
}
