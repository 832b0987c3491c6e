// What describes a new scatter job.
import Model

/// The input of a scatter job, and how it is cut into shards.
public enum ScatterInput: Hashable, Sendable {
    /// No shard splits a record.
    public enum Split: Hashable, Sendable {
        /// At most this many records in a shard.
        case lines(Int)
        /// This many shards of nearly equal size.
        case shards(Int)
        /// At most this many bytes in a shard.
        case bytes(Int)
    }

    public enum Format: Hashable, Sendable {
        case lines
        /// CSV or TSV. Every shard begins with the header row.
        case csv
    }

    /// A shard for each string, which the leaf gets as `$1`.
    case arguments([String])
    /// This many shards without input. The leaf finds its number in `$COTERIE_SHARD`.
    case count(Int)
    /// The leaf reads its shard from standard input.
    case data([UInt8], Split, format: Format = .lines)
    /// The same for a local file, which is streamed. See ``ScatterOptions/decompress`` for compressed files.
    case file(String, Split, format: Format = .lines)
    /// A shard for each local file, whose path the leaf gets as `$1`.
    case files([String])

    public static func text(_ text: String, _ split: Split, format: Format = .lines) -> ScatterInput {
        .data(Array(text.utf8), split, format: format)
    }

    func sharder() throws(CoterieError) -> ScatterGatherSpec.Sharder {
        switch self {
        case .arguments, .files: return .arguments
        case .count(let count): return .index(count)
        case .data(_, let split, _), .file(_, let split, _):
            switch split {
            case .lines(let count) where count > 0: return .lines(count)
            case .shards(let count) where count > 0: return .shards(count)
            case .bytes(let count) where count > 0: return .bytes(UInt64(count))
            default: throw CoterieError(.badInput, "cannot split by \(split): the number must be positive")
            }
        }
    }
}

/// The options of `coterie scatter`, with the same defaults.
public struct ScatterOptions: Hashable, Sendable {
    /// The job's id; a random one if nil.
    public var name: String?
    /// A shell command that reads all results, in the order of the shards.
    public var merge: String?
    /// A shell command that prepares each leaf's directory, once.
    public var setup: String?
    public var environment: [String: String]
    /// A local project to ship as the working directory. Honours `.gitignore`.
    public var workdir: String?
    /// Further local files and folders for the working directory.
    public var files: [String]
    /// The root file system of the leaves; the node's own if nil.
    public var image: String?
    /// Shards at a time. If nil, one for each core, shared with other jobs.
    public var parallel: Int?
    /// Attempts after the first.
    public var retries: Int
    /// Tags that a node must have to run leaves.
    public var nodeSelector: [String: String] = [:]
    /// Time limits of one attempt, and of the whole job.
    public var shardTimeout: Duration?
    public var deadline: Duration?
    /// Exit codes of the leaf that count as success, beside 0.
    public var okExit: Set<UInt8> = []
    /// The share of shards that must succeed, from 0 to 1.
    public var minSuccess: Double = 1
    /// The number of lines at the start of each result that the output has only once; 0 keeps all lines. If nil, only a
    /// header that repeats the input's column names is recognised.
    public var outputHeader: Int?
    /// Results come as they are finished, instead of in the order of the shards.
    public var unordered = false
    /// What one leaf reserves and may use: thousandths of a core, and bytes. 0 means no limit.
    public var milliCPUs: UInt32 = 0
    public var memory: UInt64 = 0
    /// How long the job is kept after its end; seven days if nil.
    public var keep: Duration?
    /// Whether input in gzip, zstd, xz or bzip2 is decompressed. If nil, a file is, and so is CSV in memory. But with
    /// `.shards(1)`, only a file in gzip or zstd is.
    public var decompress: Bool?

    public init(
        name: String? = nil, merge: String? = nil, setup: String? = nil, environment: [String: String] = [:],
        workdir: String? = nil, files: [String] = [], image: String? = nil, parallel: Int? = nil, retries: Int = 3
    ) {
        (self.name, self.merge, self.setup, self.environment) = (name, merge, setup, environment)
        (self.workdir, self.files, self.image) = (workdir, files, image)
        (self.parallel, self.retries) = (parallel, retries)
    }

    /// Options that have no effect on this input.
    func warnings(for input: ScatterInput) -> [String] {
        switch input {
        case .data, .file: []
        case .arguments, .count, .files: decompress == true ? ["decompress has an effect only on .data and .file"] : []
        }
    }

    func spec(leaf: String, input: ScatterInput) throws(CoterieError) -> ScatterGatherSpec {
        guard [shardTimeout, deadline, keep].allSatisfy({ $0 ?? .seconds(1) > .zero }) else {
            throw CoterieError(.badInput, "shardTimeout, deadline and keep must be positive")
        }
        var spec = ScatterGatherSpec(
            name: name ?? String(hexadecimal(UInt64.random(in: 0 ... .max)).prefix(10)), leaf: leaf, merge: merge,
            sharder: try input.sharder(), shardTimeout: shardTimeout.map { TimeSpan($0) },
            deadline: deadline.map { TimeSpan($0) }, retries: retries, minSuccess: minSuccess, unordered: unordered,
            image: image ?? ImageReference.host, nodeSelector: nodeSelector)
        (spec.parallel, spec.sharesSlots) = (parallel ?? spec.parallel, parallel == nil)
        (spec.setup, spec.environment, spec.okExit) = (setup, environment, okExit.sorted().map { Int32($0) })
        spec.resources = ResourceAmounts(memoryBytes: min(memory, 1 << 50), cpuMilli: UInt64(milliCPUs))
        spec.outputHeader = outputHeader
        spec.keep = keep.map { TimeSpan($0) } ?? spec.keep
        if case .files = input { spec.shardsAreFiles = true }
        return spec
    }
}
