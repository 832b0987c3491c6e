// Appends shards that the client has already cut to a scatter job whose input is still open. Each append names the
// numbers of its shards. So several clients can send the same shards, at the same time or later, and the job gets each
// shard only once.
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

/// Appends shards to one job. Confined to the event loop of the job's handle.
package final class ShardAppender {
    package let handle: JobHandle
    /// The number of the job's input segments, and the last segment. A segment is one stored blob of input. Both values
    /// are cached, so an append need not read the job's record unless another client has appended.
    private var tail: (position: Int, last: InputSegment)

    package init(_ handle: JobHandle) {
        self.handle = handle
        tail = (handle.job.input.count, handle.job.input.last ?? InputSegment())
    }

    /// Appends the shards, and returns the job's number of shards once they are committed.
    /// - Parameter first: the number of the first of these shards.
    package func append(_ shards: [ArraySlice<UInt8>], first: Int, isLast: Bool) async throws(CoterieError) -> Int {
        let end = first + shards.count
        guard handle.job.spec.sharder.fixedCount == nil else {
            throw CoterieError(
                .conflict, "gather \(handle.id) has a fixed number of shards", hint: "send its input as a whole")
        }
        guard !handle.job.spec.shardsAreFiles else { throw conflict("it takes a tar archive as its input") }
        guard end <= ScatterGatherSpec.shardLimit else {
            throw CoterieError(
                .tooLarge, "a job has at most \(ScatterGatherSpec.shardLimit) shards", hint: "start another")
        }
        if first != tail.last.endShard { try await refresh(comparing: shards, first: first) }
        while true {
            let (position, last) = tail
            guard first <= last.endShard else { throw conflict("its next shard is \(last.endShard), not \(first)") }
            guard !isLast || end >= last.endShard else { throw conflict("it has \(last.endShard) shards already") }
            guard last.cutByte == last.endByte else { throw conflict("it is getting its input as a whole") }
            var feed = ScatterJobCommand.Feed()
            (feed.position, feed.opens, feed.isLast) = (position, true, isLast)
            feed.segments = try await store(shards.dropFirst(last.endShard - first), after: last)
            do {
                if try await handle.send(.feed(feed)) == .done {
                    tail = (position + feed.segments.count, feed.segments.last ?? last)
                    return tail.last.endShard
                }
            } catch {
                // The cluster refuses `position` with `badInput` if another client has appended meanwhile.
                guard error.code == .badInput else { throw error }
            }
            try await refresh(comparing: shards, first: first)
            if tail.last.endShard >= end, !isLast || handle.job.inputEnded { return tail.last.endShard }
            guard !handle.job.inputEnded else { throw conflict("its input has ended") }
            guard tail.position != position else { throw conflict("they do not continue its input") }
        }
    }

    /// Reads the job's record again. Throws if the job already has different shards under these numbers.
    private func refresh(comparing shards: [ArraySlice<UInt8>], first: Int) async throws(CoterieError) {
        try await handle.refresh()
        tail = (handle.job.input.count, handle.job.input.last ?? InputSegment())
        let reader = InputReader(handle)
        for (number, shard) in zip(first..., shards).prefix(max(0, tail.last.endShard - first)) {
            do throws(CoterieError) {
                var (range, rest): (ShardRange, ArraySlice<UInt8>) = (try await reader.range(of: number), shard)
                while range.count > 0, range.count == rest.count {
                    let stored: ArraySlice<UInt8> = try await reader.bytes(in: range)
                    guard rest.starts(with: stored) else { break }
                    (range.start, rest) = (range.start + UInt64(stored.count), rest.dropFirst(stored.count))
                }
                guard range.count == 0, rest.isEmpty else { throw conflict("its shard \(number) has other bytes") }
            } catch {
                // The input of a finished shard may have been deleted to free storage, and then cannot be compared.
                guard error.code == .notFound, handle.job.done.contains(number) else { throw error }
            }
        }
    }

    private func conflict(_ why: String) -> CoterieError {
        CoterieError(.conflict, "gather \(handle.id) cannot take these shards: \(why)")
    }

    /// Stores the shards as blobs, and returns one input segment for each blob. A large shard spans several segments.
    private func store(_ shards: ArraySlice<ArraySlice<UInt8>>, after start: InputSegment) async throws(CoterieError)
        -> [InputSegment]
    {
        var (segments, last) = ([InputSegment](), start)
        var (bytes, ranges) = ([UInt8](), [ShardRange]())
        func seal() async throws(CoterieError) {
            let blob = InputBlob(firstByte: last.endByte, firstShard: last.endShard, bytes: bytes[...], shards: ranges)
            last.blob = try await handle.store(blob.encoded, as: .input)
            (last.endByte, last.endShard) = (last.endByte + bytes.count, last.endShard + ranges.count)
            last.cutByte = ranges.last.map { Int($0.end) } ?? last.cutByte
            segments.append(last)
            bytes = []
            ranges = []
        }
        for var rest in shards {
            let begin = last.endByte + bytes.count
            while case let room = Blob.usualBytes - bytes.count, rest.count > room {
                bytes += rest.prefix(room)
                rest = rest.dropFirst(room)
                try await seal()
            }
            bytes += rest
            ranges.append(ShardRange(UInt64(begin), UInt64(last.endByte + bytes.count)))
            if ranges.count == InputBlob.shardLimit { try await seal() }
        }
        if !ranges.isEmpty { try await seal() }
        return segments
    }
}
