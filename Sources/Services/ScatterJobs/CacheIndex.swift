// The index of one credential's cached results: from a key to the shards that had it. A node fills it from the jobs' blobs of keys, each
// of which it reads once. An entry proves nothing: the records decide at each lookup whether its result may be reused.
//
//     a blob of keys:  version u8 | run | first shard | (shard | key)*
import Model
import Wire

/// A SHA-256 hash, in less memory than a ``ContentDigest``.
public struct CacheKey: Hashable, Sendable {
    private var words = SIMD4<UInt64>()

    public init(_ digest: ContentDigest) {
        for (index, digit) in digest.digits.utf8.enumerated() {
            words[index / 16] = words[index / 16] << 4 | UInt64(digit > 57 ? digit - 87 : digit - 48)
        }
    }

    /// The key of a shard that has so many equal ones before it in its job.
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
        /// The position of its job among the peers.
        public let peer: Int
        public let batch: Int
        public let shard: Int
    }

    /// One blob of keys. No job has two equal ones.
    private struct List: Hashable {
        let job: UInt64
        let digest: ContentDigest
    }

    private struct Entry {
        let list: Int32
        let shard: Int32
        /// The entry before it with the same key, or -1.
        let previous: Int32
    }

    private static let version: UInt8 = 1
    /// No older job is searched once the newer ones have so many keys.
    private static let keyLimit: Int = 2 * ScatterGatherSpec.shardLimit
    /// An older copy serves if a newer one is lost.
    private static let placeLimit: Int = 2

    private var lists: [List: Int32] = [:]
    private var entries: [Entry] = []
    private var latest: [CacheKey: Int32] = [:]

    public init() {}

    /// An estimate of its memory.
    public var bytes: Int {
        2 * latest.count * MemoryLayout<CacheKey>.stride + entries.count * MemoryLayout<Entry>.stride
    }
    /// Entries are never removed, so the index is begun again then.
    public var isFull: Bool { entries.count > 2 * CacheIndex.keyLimit }

    /// The run and the first shard make the blob unique within its job.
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
        var reader: ByteReader = ByteReader(bytes)
        var keys: [(Int, CacheKey)] = []
        guard try reader.u8() == version else { throw .invalid(at: 0, what: "version of keys") }
        _ = (try reader.varint(), try reader.varint())
        while !reader.isAtEnd {
            keys.append((try reader.natural(max: ScatterGatherSpec.shardLimit), try CacheKey(reading: &reader)))
        }
        return keys
    }

    /// The blobs of keys that the index lacks, those of the newest job first.
    /// - Parameter peers: oldest first, as for all lookups.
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
        let list: List = List(job: job, digest: blob.digest)
        guard lists[list] == nil else { return }
        let number: Int32 = Int32(lists.count)
        lists[list] = number
        for (shard, key) in keys {
            let previous: Int32 = latest.updateValue(Int32(entries.count), forKey: key) ?? -1
            entries.append(Entry(list: number, shard: Int32(shard), previous: previous))
        }
    }

    /// For each list, the peer that has it at present, or -1.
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

    /// Whether one of the peers had a shard with one of the keys, whatever became of it.
    public func knowsAny(of keys: [CacheKey], among peers: [ScatterJob]) -> Bool {
        let owners: [Int] = owners(among: peers)
        var isKnown: Bool = false
        for key in keys where !isKnown { visit(key, owners: owners) { _, _ in isKnown = true } }
        return isKnown
    }

    /// The shards of the peers that have one of the keys, or whose keys the index lacks.
    public func superseded(by keys: [CacheKey], among peers: [ScatterJob]) -> [SupersededResults] {
        let owners: [Int] = owners(among: peers)
        var shards: [[Int]] = Array(repeating: [], count: peers.count)
        for key in keys { visit(key, owners: owners) { shards[$0].append($1) } }
        // A command has room for only so many ranges.
        var room: Int = ScatterGatherSpec.shardLimit / 10
        return zip(peers, shards).reversed().map { peer, shards in
            var found: SupersededResults = SupersededResults()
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
    /// The successful shards whose results are there and can be trusted, in their order.
    fileprivate var storedResults: [(shards: Range<Int>, batch: Int)] {
        guard hasTrustedAnswers else { return [] }
        return results.indices.filter { !results[$0].blobs.contains(where: \.isReleased) }
            .flatMap { batch in results[batch].done.ranges.map { ($0, batch) } }
            .sorted { $0.shards.lowerBound < $1.shards.lowerBound }
    }
}
