/// The description of a scatter-gather job. A manifest of kind ScatterGather contains one, and `coterie scatter` builds
/// one from its flags. A root pod splits the input into shards, distributes them to leaf pods, and merges the results.
public struct ScatterGatherSpec: Hashable, Sendable {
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
        /// Decides based on the times of the shards that are done.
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

    /// Name of the object. `coterie scatter` generates one.
    public var name: String
    /// Shell command (`/bin/sh -c`) that runs once for each shard. Reads the shard from standard input and writes the
    /// result to standard output.
    public var leaf: String
    /// Shell command (`/bin/sh -c`) that runs in the root pod and reads all results in the order of shards. Nil
    /// concatenates the results.
    public var merge: String?
    /// Whether the merge command also finds the results as files in `$COTERIE_RESULTS`.
    public var mergeFiles: Bool
    public var sharder: Sharder
    /// Number of leaf pods, from 1 to ``parallelLimit``.
    public var parallel: Int
    /// Time limit of one attempt of a shard. With nil, only ``deadline`` applies.
    public var shardTimeout: TimeSpan?
    /// Time limit of the whole job. After it, the result is partial.
    public var deadline: TimeSpan?
    /// Number of further attempts of a shard after the first.
    public var retries: Int
    public var hedge: Hedge
    /// Exit codes of the leaf command that count as success. 0 always does.
    public var okExit: [Int32] = []
    /// Share of shards (0…1) that must succeed for the job to succeed.
    public var minSuccess: Double
    /// Whether results are returned as they arrive instead of in the order of shards. Cannot be combined
    /// with ``merge``.
    public var unordered: Bool
    /// Whether one leaf process handles many shards, which it receives on its standard input.
    public var streamLeaf: Bool
    public var image: String
    /// Tags that a node must have to run leaf pods.
    public var nodeSelector: [String: String]
    /// Files for the working directory of the leaves: relative path to content.
    public var files: [String: [UInt8]]
    /// Input contained in the manifest. Nil if a client streams the input, or if there is none (``Sharder/index(_:)``).
    public var input: [UInt8]?

    /// Use every core of every node, and share them with other jobs, instead of running ``parallel`` leaves.
    public var sharesSlots = false
    /// How many nodes must have synced the job's data before it counts. 0 means two, or one in a cluster of one node.
    public var copies = 0
    /// How long the job and its data are kept after it has ended.
    public var keep = TimeSpan.seconds(7 * 86_400)
    /// Variables for the leaf, setup and merge commands.
    public var environment: [String: String] = [:]
    /// Shell command that prepares the working directory of a leaf, once.
    public var setup: String?
    /// What one leaf may use. Zero means no limit.
    public var resources = ResourceAmounts()
    /// A stream leaf exchanges length-prefixed frames instead of lines.
    public var streamFrames = false
    /// Each shard is a file: its path, a zero byte, and its content. The sharder is ``Sharder/arguments``.
    public var shardsAreFiles = false
    /// Parameters such as `seed=1..5`, with one shard for each combination. The sharder is ``Sharder/index(_:)``.
    public var grid: [String] = []
    /// The number of lines at the start of each result that the output has only once. Nil if the user has not said.
    public var outputHeader: Int?

    public static let outputHeaderLimit = 10_000
    public static let copyLimit = 7
    public static let parallelLimit = 1_000
    public static let shardLimit = 1_000_000
    public static let retryLimit = 100
    public static let defaultParallel = 3
    public static let defaultRetries = 3

    public init(
        name: String, leaf: String, merge: String? = nil, mergeFiles: Bool = false, sharder: Sharder,
        parallel: Int = ScatterGatherSpec.defaultParallel, shardTimeout: TimeSpan? = nil, deadline: TimeSpan? = nil,
        retries: Int = ScatterGatherSpec.defaultRetries, hedge: Hedge = .off, minSuccess: Double = 1,
        unordered: Bool = false,
        streamLeaf: Bool = false, image: String = ImageReference.host, nodeSelector: [String: String] = [:],
        files: [String: [UInt8]] = [:], input: [UInt8]? = nil
    ) {
        self.name = name
        self.leaf = leaf
        self.merge = merge
        self.mergeFiles = mergeFiles
        self.sharder = sharder
        self.parallel = parallel
        self.shardTimeout = shardTimeout
        self.deadline = deadline
        self.retries = retries
        self.hedge = hedge
        self.minSuccess = minSuccess
        self.unordered = unordered
        self.streamLeaf = streamLeaf
        self.image = image
        self.nodeSelector = nodeSelector
        self.files = files
        self.input = input
    }
}
