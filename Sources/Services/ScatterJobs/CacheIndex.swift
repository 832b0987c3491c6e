// The index of one credential's cached results: it maps a cache key to the shards that had that key. A node fills the
// index from the blobs (stored files) in which each job lists the keys of its shards, and reads each blob once. An
// entry is only a hint: at each lookup, the jobs' records decide whether the result may be reused. The *peers* of a
// lookup are the jobs whose results it may reuse.
//
//     a blob of keys:  version u8 | run | first shard | (shard | key)*
import Model
import Wire

/// A cache key: a SHA-256 hash that takes less memory than a ``ContentDigest``.
public struct CacheKey: Hashable, Sendable {
    private var words = SIMD4<UInt64>()

    public init(_ digest: ContentDigest) {
        for (index, digit) in digest.digits.utf8.enumerated() {
            words[index / 16] = words[index / 16] << 4 | UInt64(digit > 57 ? digit - 87 : digit - 48)
        }
    }

    /// The key for a repeated shard, where `number` is how many earlier shards of the same job have an equal key.
    public func replicate(_ number: Int) -> CacheKey {
        var key: CacheKey = self
        key.words[0] &+= UInt64(number)
        return key
    }
}

extension CacheKey: TaggedValue {
    public static var absent: CacheKey { CacheKey(.absent) }
    public init(reading reader: inout ByteReader) throws(WireError) {
        for index in 0..<4 { words[index] = try reader.u64() }
    }
    public func write(to writer: inout ByteWriter) { for index in 0..<4 { writer.u64(words[index]) } }
}

public struct CacheIndex: Sendable {
    /// Where a result is stored.
    public struct Place: Equatable, Sendable {
        /// The index in `peers` of the job that has the result.
        public let peer: Int
        public let batch: Int
        public let shard: Int
    }

    /// Identifies one blob of keys. A job never has two such blobs with the same digest.
    private struct List: Hashable {
        let job: UInt64
        let digest: ContentDigest
    }

    private struct Entry {
        let list: Int32
        let shard: Int32
        /// The index of the previous entry with the same key, or -1.
        let previous: Int32
    }

    private static let version: UInt8 = 1
    /// Older jobs are not indexed once the newer jobs have this many keys in total.
    private static let keyLimit: Int = 2 * ScatterGatherSpec.shardLimit
    /// The most locations that a lookup returns for one key. A second, older result serves as a fallback in case the
    /// newest one is lost.
    private static let placeLimit: Int = 2

    private var lists: [List: Int32] = [:]
    /// The job of each list, by the list's number.
    private var jobOfList: [UInt64] = []
    /// The ``CachedJob/lastKeys`` of the jobs whose keys have all been read.
    private var complete: [UInt64: Int] = [:]
    private var entries: [Entry] = []
    private var latest: [CacheKey: Int32] = [:]

    public init() {}

    /// An estimate of the memory that the index uses.
    public var bytes: Int {
        2 * latest.count * MemoryLayout<CacheKey>.stride + entries.count * MemoryLayout<Entry>.stride
    }
    /// Whether the index must be rebuilt from scratch. That is the only way to shrink it, because entries are never
    /// removed.
    public var isFull: Bool {
        entries.count > 2 * CacheIndex.keyLimit || complete.count > 4 * ScatterJobMachine.jobLimit
    }

    /// Encodes a blob of keys. `run` (the job's number of retries) and `firstShard` are included so that no two blobs
    /// of a job are equal.
    public static func encode(_ keys: some Sequence<(shard: Int, key: CacheKey)>, run: Int, firstShard: Int) -> [UInt8]
    {
        var writer = ByteWriter()
        writer.u8(version)
        writer.natural(run)
        writer.natural(firstShard)
        for (shard, key) in keys {
            writer.natural(shard)
            key.write(to: &writer)
        }
        return writer.bytes
    }

    public static func decode(_ bytes: [UInt8]) throws(WireError) -> [(shard: Int, key: CacheKey)] {
        var reader = ByteReader(bytes)
        var keys: [(Int, CacheKey)] = []
        guard try reader.u8() == version else { throw .invalid(at: 0, what: "version of keys") }
        _ = (try reader.varint(), try reader.varint())
        while !reader.isAtEnd {
            keys.append((try reader.natural(max: ScatterGatherSpec.shardLimit), try CacheKey(reading: &reader)))
        }
        return keys
    }

    /// The blobs of keys that the index lacks, those of the newest job first.
    /// - Parameter peers: the jobs whose results may be reused, oldest first.
    public func missing(of peers: [ScatterJob]) -> [(peer: Int, blob: Blob)] {
        var missing: [(peer: Int, blob: Blob)] = []
        var keys: Int = 0
        for peer in peers.indices.reversed() where keys < CacheIndex.keyLimit {
            keys += peers[peer].runnableCount
            for blob in peers[peer].cacheKeys.map(\.blob)
            where !blob.isReleased && lists[List(job: peers[peer].key, digest: blob.digest)] == nil {
                missing.append((peer, blob))
            }
        }
        return missing
    }

    public mutating func add(_ keys: [(shard: Int, key: CacheKey)], from blob: Blob, of job: UInt64) {
        let list = List(job: job, digest: blob.digest)
        guard lists[list] == nil else { return }
        let number = Int32(lists.count)
        lists[list] = number
        jobOfList.append(job)
        for (shard, key) in keys {
            let previous: Int32 = latest.updateValue(Int32(entries.count), forKey: key) ?? -1
            entries.append(Entry(list: number, shard: Int32(shard), previous: previous))
        }
    }

    /// Remembers the peers that have no missing blob, so that ``unread(among:)`` passes them over.
    public mutating func noteComplete(_ peers: [ScatterJob]) {
        for peer in peers where missing(of: [peer]).isEmpty {
            complete[peer.key] = peer.cacheKeys.last?.blob.digest.hashValue
        }
    }

    /// The candidates whose keys the index may lack. Both lists have the oldest first.
    public func unread(among candidates: [CachedJob]) -> [CachedJob] {
        var unread: [CachedJob] = []
        var keys: Int = 0
        for job in candidates.reversed() where keys < CacheIndex.keyLimit {
            keys += job.runnableCount
            if complete[job.key] != job.lastKeys { unread.append(job) }
        }
        return unread.reversed()
    }

    /// The candidates that had a shard with one of the keys, in their order.
    public func holders(of keys: [CacheKey], among candidates: [CachedJob]) -> [CachedJob] {
        let numbers: [Int] = Array(jobOfList.indices)
        var isHit: [Bool] = Array(repeating: false, count: numbers.count)
        for key in keys { visit(key, owners: numbers) { list, _ in isHit[list] = true } }
        let jobs: Set<UInt64> = Set(numbers.filter { isHit[$0] }.map { jobOfList[$0] })
        // Usually one job has the keys, and the range spares the others a hash.
        guard let low = jobs.min(), let high = jobs.max() else { return [] }
        return candidates.filter { low <= $0.key && $0.key <= high && jobs.contains($0.key) }
    }

    /// For each indexed blob of keys, the position in `peers` of the job that it belongs to. The value is -1 if no peer
    /// still has the blob.
    private func owners(among peers: [ScatterJob]) -> [Int] {
        var owners: [Int] = Array(repeating: -1, count: lists.count)
        for peer in peers.indices {
            for keys in peers[peer].cacheKeys where !keys.blob.isReleased {
                if let number = lists[List(job: peers[peer].key, digest: keys.blob.digest)] {
                    owners[Int(number)] = peer
                }
            }
        }
        return owners
    }

    private func visit(_ key: CacheKey, owners: [Int], _ body: (_ peer: Int, _ shard: Int) -> Void) {
        var next: Int32 = latest[key] ?? -1
        while next >= 0 {
            let entry: Entry = entries[Int(next)]
            if case let peer = owners[Int(entry.list)], peer >= 0 { body(peer, Int(entry.shard)) }
            next = entry.previous
        }
    }

    /// For each key, results that may be reused, the newest first.
    public func places(of keys: [CacheKey], among peers: [ScatterJob]) -> [[Place]] {
        let owners: [Int] = owners(among: peers)
        var reusable: [Int: [(shards: Range<Int>, batch: Int)]] = [:]
        return keys.map { key in
            var holders: [(peer: Int, shard: Int)] = []
            visit(key, owners: owners) { holders.append(($0, $1)) }
            if zip(holders, holders.dropFirst()).contains(where: { $0.peer < $1.peer }) {
                holders.sort { $0.peer > $1.peer }
            }
            var places: [Place] = []
            for (peer, shard) in holders {
                guard places.count < CacheIndex.placeLimit else { break }
                guard !peers[peer].superseded.contains(shard) else { continue }
                let stored: [(shards: Range<Int>, batch: Int)] = reusable[peer] ?? peers[peer].storedResults
                reusable[peer] = stored
                let at: Int = stored.partitioningIndex { $0.shards.upperBound > shard }
                guard at < stored.count, stored[at].shards.contains(shard) else { continue }
                places.append(Place(peer: peer, batch: stored[at].batch, shard: shard))
            }
            return places
        }
    }

    /// For each key, the newest checkpoint that a later job may continue.
    public func checkpoints(of keys: [CacheKey], among peers: [ScatterJob]) -> [CheckpointOffer?] {
        let owners: [Int] = owners(among: peers)
        return keys.map { key in
            var holders: [(peer: Int, shard: Int)] = []
            visit(key, owners: owners) { holders.append(($0, $1)) }
            return holders.sorted(by: >).lazy.compactMap { CheckpointOffer(of: $0.shard, in: peers[$0.peer]) }.first
        }
    }

    /// For each key, whether one of the peers had a shard with it, whether or not that shard has a usable result.
    public func knows(_ keys: [CacheKey], among peers: [ScatterJob]) -> [Bool] {
        let owners: [Int] = owners(among: peers)
        return keys.map { key in
            var isKnown: Bool = false
            visit(key, owners: owners) { _, _ in isKnown = true }
            return isKnown
        }
    }

    /// For each peer, the shards whose results a job with `refresh` replaces: those that have one of `keys`. Shards
    /// whose keys are not in the index are included too, because they might have one.
    public func superseded(by keys: [CacheKey], among peers: [ScatterJob]) -> [SupersededResults] {
        let owners: [Int] = owners(among: peers)
        var shards: [[Int]] = Array(repeating: [], count: peers.count)
        for key in keys { visit(key, owners: owners) { shards[$0].append($1) } }
        // Limit the number of ranges so that they fit into one command. If a job has too many ranges, they are replaced
        // by one range that covers them all.
        var room: Int = ScatterGatherSpec.shardLimit / 10
        return zip(peers, shards).reversed().map { peer, shards in
            var found = SupersededResults()
            found.job = peer.key
            found.run = peer.run
            found.shards = ShardSet(shards)
            for keys in peer.cacheKeys {
                if lists[List(job: peer.key, digest: keys.blob.digest)] == nil {
                    found.shards.insert(found.endShard..<keys.endShard)
                }
                found.endShard = keys.endShard
            }
            if found.shards.ranges.count > room { found.shards.insert(0..<found.shards.end) }
            room = max(0, room - found.shards.ranges.count)
            return found
        }
    }
}

extension ScatterJob {
    /// The ranges of successful shards whose results are still stored and can be trusted, in ascending order, each with
    /// the index of its result batch.
    fileprivate var storedResults: [(shards: Range<Int>, batch: Int)] {
        // The leaves of release 0.7.0 turned off the buffers of a command with a checkpoint, which could corrupt its output.
        guard hasTrustedAnswers, spec.checkpoint == nil || createdAtLevel >= FeatureLevel.bufferedCheckpoints else {
            return []
        }
        return results.indices.filter { !results[$0].blobs.contains(where: \.isReleased) }
            .flatMap { batch in results[batch].done.ranges.map { ($0, batch) } }
            .sorted { $0.shards.lowerBound < $1.shards.lowerBound }
    }
}
