// Feeds a job with the option `cache`. The client first looks its shards up, and commits the results that it finds. It then
// leaves out the data of those shards, and gives the root their keys instead. Any doubt leads to the plain upload, after
// which the root looks the shards up.
import EventLoop
import JobFiles
import Model
import Protocol
import ScatterCore
import ScatterJobs

extension CacheRequest {
    /// The limit of one request, and the estimated bytes of a shard besides its label.
    package static let byteLimit: Int = 2 << 20
    package static let shardBytes: Int = 48

    /// Asks for as many of the leading shards as fit.
    package init(leading shards: ArraySlice<CacheRequest.Shard>, in context: ContentDigest) {
        self.init()
        var room: Int = CacheRequest.byteLimit
        self.context = context
        self.shards = Array(
            shards.prefix { shard in
                defer { room -= CacheRequest.shardBytes + shard.label.utf8.count }
                return room > 0
            })
    }
}

extension JobFeeder {
    /// Writes the whole input, and finishes.
    /// - Parameter writeAll: writes the input without regard to the cache.
    package func feed(
        _ input: LocalInput, beside archive: ShippedArchive, otherwise writeAll: () async throws(CoterieError) -> Void
    ) async throws(CoterieError) {
        defer { input.abandon() }
        let hasHashed = LoopCondition()
        let isKnown: Bool = input.isComplete
        let isWorthwhile: Bool = input.isWorthSkipping
        let hashing = LoopFuture(on: handle.loop) { [loop = handle.loop] () throws(CoterieError) -> ContentDigest? in
            defer { hasHashed.signal() }
            guard isWorthwhile else { return nil }
            return await loop.blocking {
                guard (try? input.complete()) != nil, input.isWorthSkipping else { return nil }
                return try? input.context(with: archive)
            }
        }
        func context() async throws(CoterieError) -> ContentDigest? {
            while !hashing.isReady {
                try handle.checkOpen()
                await hasHashed.wait(atMost: .milliseconds(200), on: handle.loop)
            }
            return try await hashing.value()
        }
        // If no earlier job can have a result, the upload does not wait for the digests, which only serve the next job.
        var mayHit: Bool = isWorthwhile
        if isWorthwhile, !isKnown { mayHit = await ask(CacheRequest())?.hasPeers == true }
        if mayHit, let context = try await context() { try await holdResults(of: input, in: context) }
        if heldKeys.isEmpty {
            try await writeAll()
        } else if let source = input.source {
            try await write(input.outline, from: source)
        } else {
            try await write(withoutHeldData(input.files), for: handle.job.spec, on: handle.loop)
        }
        try await finish()
        _ = try? await context()
    }

    /// Nil if the node gives no answer, as to a client that is not the job's owner.
    private func ask(_ question: CacheRequest) async -> CacheAnswer? {
        var question: CacheRequest = question
        question.isFromClient = true
        let request = ContentRequest(.lookUp, bytes: question.encoded)
        let answer: [UInt8]? = try? await handle.repeating(within: JobHandle.quietWait) { () throws(CoterieError) in
            try await handle.content(request)
        }
        return answer.flatMap { try? CacheAnswer(encoded: $0) }
    }

    private func holdResults(of input: LocalInput, in context: ContentDigest) async throws(CoterieError) {
        let lookups: [(shard: CacheRequest.Shard, first: CacheKey)] = try await handle.loop.blocking {
            Result { () throws(CoterieError) in try input.lookups(in: context) }
        }.get()
        var unasked: ArraySlice<CacheRequest.Shard> = lookups.map(\.shard)[...]
        var held = ShardSet()
        while !unasked.isEmpty, let answer = await ask(CacheRequest(leading: unasked, in: context)), answer.count > 0 {
            unasked = unasked.dropFirst(answer.count)
            guard !answer.batches.isEmpty else { continue }
            var feed = ScatterJobCommand.Feed()
            (feed.opens, feed.files, feed.header) = (true, files, try await store(givenHeader: input.header))
            (feed.held, feed.referred) = (answer.batches, answer.referred)
            try await handle.send(.feed(feed))
            for batch in answer.batches { held.formUnion(batch.done) }
        }
        for (shard, first) in lookups where held.contains(shard.number) { heldKeys[shard.number] = first }
    }

    /// A shard keeps its row for later stages. With a grid, the data stays unless every combination has its result.
    private func withoutHeldData(_ shards: [LocalShard]) -> [LocalShard] {
        let step: Int = handle.job.spec.shardsPerInput
        return shards.enumerated().map { number, shard in
            guard (number * step..<(number + 1) * step).allSatisfy({ heldKeys[$0] != nil }) else { return shard }
            return switch shard {
            case .file(let file): .bundle(ShardBundle(folder: file.head.path), [])
            case .bundle(let head, _): .bundle(head, [])
            case .rows: shard
            }
        }
    }

    /// A shard is cut only if it has the digest of the outline, because its range might otherwise split a record.
    private func write(_ outline: InputOutline, from source: InputSource) async throws(CoterieError) {
        var position: UInt64 = 0
        for (number, shard) in outline.shards.enumerated() {
            if heldKeys[number] == nil {
                let hasher = try DataHasher()
                repeat {
                    let start: UInt64 = max(position, shard.range.start)
                    let (gap, count): (Int, Int) = (Int(start - position), Int(min(shard.range.end - start, 1 << 20)))
                    let piece: [UInt8] = try await handle.loop.blocking {
                        Result { () throws(CoterieError) in
                            try source.skip(gap)
                            let piece: [UInt8] = count == 0 ? [] : try source.read(limit: count)
                            try hasher.add(piece[...])
                            return piece
                        }
                    }.get()
                    guard !piece.isEmpty || count == 0 else { throw InputOutline.changed }
                    try await write(piece)
                    position = start + UInt64(piece.count)
                } while position < shard.range.end
                guard try hasher.finish() == shard.digest else { throw InputOutline.changed }
            }
            try await cut()
        }
        source.leaveAtEnd()
    }
}
