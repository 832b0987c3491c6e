// The input of a new scatter job, and the types of its options.
import Model

/// The input of a scatter job, and how it is cut into shards.
public enum ScatterInput: Hashable, Sendable {
    /// How the input is split into shards. A record is never split.
    public enum Split: Hashable, Sendable {
        /// At most this many records in a shard.
        case lines(Int)
        /// This many shards of nearly equal size.
        case shards(Int)
        /// At most this many bytes in a shard.
        case bytes(Int)
    }

    /// The format of the records. ``ScatterOptions`` has further kinds of records.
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
    /// Like `data`, but for a local file, which is streamed. See ``ScatterOptions/decompress`` for compressed files.
    case file(String, Split, format: Format = .lines)
    /// A shard for each local file or folder, whose path the leaf gets as `$1`.
    case files([String])

    public static func text(_ text: String, _ split: Split, format: Format = .lines) -> ScatterInput {
        .data(Array(text.utf8), split, format: format)
    }

    /// Sets the job options that correspond to this input.
    func add(to options: inout JobOptions) {
        switch self {
        case .arguments: options.args = true
        case .files: options.hasShardFiles = true
        case .count(let count): options.index = count
        case .data(_, let split, let format), .file(_, let split, let format):
            (options.hasInput, options.csv) = (true, format == .csv)
            switch split {
            case .lines(let count): options.lines = count
            case .shards(let count): options.shards = count
            case .bytes(let count): options.bytes = UInt64(clamping: count)
            }
        }
    }
}

extension ScatterOptions {
    /// When a slow shard is started a second time, on another node.
    public enum Hedge: Hashable, Sendable {
        /// Chooses the delay from the run times of the finished shards.
        case automatic
        case off
        case after(Duration)

        var stored: ScatterGatherSpec.Hedge {
            switch self {
            case .automatic: .automatic
            case .off: .off
            case .after(let time): .after(TimeSpan(time))
            }
        }
    }
}
