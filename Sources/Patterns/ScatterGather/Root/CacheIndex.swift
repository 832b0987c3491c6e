// Finds and reads the results of earlier jobs by their keys, for the root. Jobs are searched newest first, and only as far as needed.
// Whatever cannot be read is not in the cache, and its shard runs.
//
//     a blob of keys:  version u8 | run | first shard | (shard | key)*
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class CacheIndex {
    private struct Location {
        var source: Int
        var batch: Int
        var shard: Int
    }

    private typealias FirstBlob = (
        digest: ContentDigest, bytes: [UInt8], results: [Int: (result: ShardResult, offset: Int)]
    )

    private static let version: UInt8 = 1
    /// No older job is searched once so many results are known.
    private static let keyLimit: Int = 2 * ScatterGatherSpec.shardLimit

    private let handle: JobHandle
    private let backend: any ScatterBackend
    private let scratch: String
    private var query = CacheQuery()
    private var isExhausted: Bool = false
    private var sources: [(id: String, batches: [ResultBatch])] = []
    /// Newest first. An older copy serves if a newer one is lost.
    private var locations: [CacheKey: [Location]] = [:]
    private var recent: [FirstBlob] = []
    private var unreadable: Set<ContentDigest> = []

    init(_ handle: JobHandle, backend: any ScatterBackend, context: ContentDigest, scratch: String) {
        (self.handle, self.backend, self.scratch) = (handle, backend, scratch)
        (query.run, query.context, query.before) = (handle.job.run, context, .max)
    }

    /// The run and the first shard make the blob unique within its job.
    static func encode(_ keys: some Sequence<(shard: Int, key: CacheKey)>, run: Int, firstShard: Int) -> [UInt8] {
        var writer = ByteWriter()
        writer.u8(version)
        writer.natural(run)
        writer.natural(firstShard)
        for (shard, key) in keys {
            writer.natural(shard)
            key.encode(into: &writer)
        }
        return writer.bytes
    }

    static func decode(_ bytes: [UInt8]) throws(WireError) -> [(shard: Int, key: CacheKey)] {
        var (reader, keys): (ByteReader, [(Int, CacheKey)]) = (ByteReader(bytes), [])
        guard try reader.u8() == version else { return [] }
        _ = (try reader.varint(), try reader.varint())
        while !reader.isAtEnd {
            keys.append((try reader.natural(max: ScatterGatherSpec.shardLimit), try CacheKey(decoding: &reader)))
        }
        return keys
    }

    /// The head and body of a successful result with this key, and without a ``ResultDoubt``.
    func result(for key: CacheKey) async throws(CoterieError) -> (head: ShardResult, body: ResultBuffer)? {
        while locations[key] == nil, !isExhausted { try await addNextSource() }
        for location in locations[key] ?? [] {
            if let result = await read(location) { return result }
        }
        return nil
    }

    // MARK: - Earlier jobs

    private func ask(_ query: CacheQuery) async throws(CoterieError) -> CacheSource {
        var request = ContentRequest(.get)
        request.cache = query
        while true {
            try handle.checkOpen()
            do {
                let answer: [UInt8] = try await backend.content(request)
                return (try? CacheSource(encoded: answer)) ?? .absent
            } catch {
                guard error.isTransient else { throw error }
                await handle.loop.sleep(.milliseconds(100))
            }
        }
    }

    private func addNextSource() async throws(CoterieError) {
        let first: CacheSource = try await ask(query)
        isExhausted = first.id.isEmpty || locations.count >= CacheIndex.keyLimit
        guard !isExhausted else { return }
        query.before = first.uid
        var (batches, isPartial, next): ([ResultBatch], Bool, CacheQuery) = (first.batches, first.isPartial, query)
        while isPartial {
            (next.source, next.batch) = (first.id, batches.count)
            let page: CacheSource = try await ask(next)
            // After a retry, the keys of the first page may not describe the later results.
            guard (page.uid, page.run) == (first.uid, first.run) else { break }
            (batches, isPartial) = (batches + page.batches, page.isPartial)
        }
        var batchOfShard: [Int: Int] = [:]
        for (number, batch) in batches.enumerated() where !batch.blobs.contains(where: \.isReleased) {
            for shard in batch.done.ranges.joined() { batchOfShard[shard] = number }
        }
        guard !batchOfShard.isEmpty else { return }
        sources.append((first.id, batches))
        for blob in first.keys {
            guard let bytes = await fetch(blob, of: first.id, batch: 0) else { continue }
            for (shard, key) in (try? CacheIndex.decode(bytes)) ?? [] {
                guard let batch = batchOfShard[shard], locations[key]?.count ?? 0 < 2 else { continue }
                locations[key, default: []].append(Location(source: sources.count - 1, batch: batch, shard: shard))
            }
        }
    }

    // MARK: - Results

    private func fetch(_ blob: Blob, of source: String, batch: Int) async -> [UInt8]? {
        guard !unreadable.contains(blob.digest) else { return nil }
        var request = ContentRequest(.get, blob)
        request.cache = query
        (request.cache.source, request.cache.batch) = (source, batch)
        if let bytes = try? await backend.content(request), bytes.count == blob.size { return bytes }
        unreadable.insert(blob.digest)
        return nil
    }

    private func read(_ location: Location) async -> (head: ShardResult, body: ResultBuffer)? {
        let source: String = sources[location.source].id
        let blobs: [Blob] = sources[location.source].batches[location.batch].blobs
        guard let blob = blobs.first else { return nil }
        if !recent.contains(where: { $0.digest == blob.digest }) {
            guard let bytes = await fetch(blob, of: source, batch: location.batch),
                let results = try? ResultBlob.index(bytes)
            else { return nil }
            recent = recent.suffix(7) + [(blob.digest, bytes, results)]
        }
        guard let first = recent.last(where: { $0.digest == blob.digest }), let found = first.results[location.shard],
            found.result.state == .done
        else { return nil }
        let (size, body): (Int, ResultBuffer) = (found.result.facts.bodyBytes, ResultBuffer(directory: scratch))
        var (piece, rest): (ArraySlice<UInt8>, ArraySlice<Blob>) = (
            first.bytes.dropFirst(found.offset), blobs.dropFirst()
        )
        while (try? body.append(piece.dropFirst(ResultBlob.prefixBytes).prefix(size - Int(body.count)))) != nil {
            if body.count == size {
                let said: [UInt8]? = try? body.read(at: 0, limit: found.result.facts.errorBytes)
                return said.map { ResultDoubt(standardError: $0) == nil } == true ? (found.result, body) : nil
            }
            guard let next = rest.popFirst(), let bytes = await fetch(next, of: source, batch: location.batch) else {
                break
            }
            piece = bytes[...]
        }
        return nil
    }
}
