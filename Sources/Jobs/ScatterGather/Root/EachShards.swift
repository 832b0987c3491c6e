// Makes the shards of a job with the option `each`. Shard N gets the row and the output of shard N of the first source,
// and the files that shard N has returned in all sources. A *row* is a shard's argument and variables.
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

final class EachShards {
    let count: Int
    /// The names of the variables in the rows that have been read.
    private(set) var variables: Set<String> = []
    private let listing: SourceListing
    private let rows: [SourceRows]

    init(_ listing: SourceListing) throws(CoterieError) {
        self.listing = listing
        let first: JobHandle = listing.sources[0]
        count = first.job.shardCount
        for source in listing.sources where !source.job.inputEnded || source.job.shardCount != first.job.shardCount {
            throw CoterieError(
                .conflict, "its source, gather \(source.id), has ended before it had all its shards",
                hint: "submit both jobs again")
        }
        rows = try listing.sources.map { source throws(CoterieError) in try SourceRows(of: source) }
    }

    func shard(_ number: Int) async throws(CoterieError) -> ShardReferences {
        var shard: ShardReferences = try await rows[0].row(of: number)
        variables.formUnion(shard.head.variables.keys)
        let first: SourceListing.Result? = listing.shards[0][number]
        if let label = first?.label, !label.isEmpty { shard.head.label = label }
        shard.failure = try await failure(of: number) ?? shard.failure
        guard shard.failure.isEmpty else { return shard }
        do { shard.files = try listing.files(ofShard: number) } catch { shard.failure = error.message }
        shard.standardInput = first?.output ?? DataReference()
        return shard
    }

    /// Why a source has no result for this shard; nil if all have one. If that source has only passed on a failure, this
    /// is the original one.
    private func failure(of shard: Int) async throws(CoterieError) -> String? {
        for (number, source) in listing.sources.enumerated() where !source.job.done.contains(shard) {
            if source.job.chain.isEach, case let inherited = try await rows[number].row(of: shard).failure,
                !inherited.isEmpty
            {
                return inherited
            }
            let error: String = listing.shards[number][shard]?.failure ?? "it did not finish"
            let lastLine: Substring? = source.job.failures.first { $0.shard == shard }?.standardError
                .split(separator: "\n").last
            return "it failed in gather \(source.id): \(error)" + (lastLine.map { ": \($0)" } ?? "")
        }
        return nil
    }
}

/// Reads the rows of a source's shards, from the list that its client has stored or else from its input.
private final class SourceRows {
    private let source: JobHandle
    private let input: InputReader
    private let grid: Grid?
    private let shardsPerInput: Int
    private var listed: [ShardBundle] = []

    init(of source: JobHandle) throws(CoterieError) {
        self.source = source
        input = InputReader(source)
        grid = source.job.spec.grid.isEmpty ? nil : try Grid(source.job.spec.grid)
        shardsPerInput = source.job.spec.shardsPerInput
    }

    /// A shard with this row and no data.
    func row(of shard: Int) async throws(CoterieError) -> ShardReferences {
        var row: ShardReferences = try await inputRow(of: shard)
        for variable in grid?.repeatingVariables(ofShard: shard) ?? [] {
            row.head.variables[variable.name] = variable.value
        }
        return row
    }

    private func inputRow(of shard: Int) async throws(CoterieError) -> ShardReferences {
        let job: ScatterJob = source.job
        guard job.spec.sharder == .arguments else {
            return ShardReferences(ShardBundle(label: ""), form: .withoutArgument)
        }
        if job.hasReferenceShards {
            let whole = try ShardReferences(decoding: await input.allBytes(in: input.range(of: shard)))
            var row = ShardReferences(whole.head, form: whole.form == .file ? .withArgument : whole.form)
            row.failure = whole.failure
            return row
        }
        guard job.spec.shardsAreFiles else {
            let range: ShardRange = try await input.range(of: shard)
            let bytes: [UInt8]? = range.count < GatherLimits.argumentBytes ? try await input.allBytes(in: range) : nil
            let text: String? = bytes.flatMap { $0.contains(0) ? nil : String(validating: $0, as: UTF8.self) }
            var row = ShardReferences(ShardBundle(label: "", argument: text ?? ""), form: .withArgument)
            if text == nil { row.failure = "--each cannot pass on an argument that is not UTF-8" }
            return row
        }
        let head: ShardBundle = job.rows.isEmpty ? try await head(inInputOf: shard) : try await listedHead(of: shard)
        return ShardReferences(head, form: head.argument.isEmpty ? .withoutArgument : .withArgument)
    }

    private var damaged: CoterieError { CoterieError(.failed, "the rows of gather \(source.id) cannot be read") }

    private func head(inInputOf shard: Int) async throws(CoterieError) -> ShardBundle {
        let range: ShardRange = try await input.range(of: shard)
        for limit in [FileShardHead.byteLimit, ShardBundle.byteLimit] {
            let beginning = ShardRange(range.start, min(range.end, range.start + UInt64(limit)))
            if let head = RowList.row(beginning: try await input.allBytes(in: beginning)[...]) { return head }
        }
        throw damaged
    }

    private func listedHead(of shard: Int) async throws(CoterieError) -> ShardBundle {
        if listed.isEmpty {
            for blob in source.job.rows {
                var rest: ArraySlice<UInt8> = try await source.fetch(blob, keeps: false)[...]
                while let (head, count) = ShardBundle.decode(rest) {
                    listed.append(head)
                    rest = rest.dropFirst(count)
                }
            }
        }
        guard listed.count * shardsPerInput == source.job.shardCount else { throw damaged }
        return listed[shard / shardsPerInput]
    }
}
