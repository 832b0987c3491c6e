// Fetches the blobs of shipped files, which all nodes of a job want at the same time. A holder's link should carry them
// about once. Where too few holders share them for that, a node that has fetched a blob serves it to others from
// memory. A reader whose source fails turns to a holder. Confined to the content store's event loop.
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

/// How the shipped files and the values of one job lie on the nodes.
struct ShippedLayout {
    private let digests: Set<ContentDigest>
    private let totalBytes: Int
    private var heldBytes: [NodeID: Int] = [:]

    init(of job: ScatterJob) {
        let blobs: [Blob] = job.fileArchives.joined() + job.valueBlobs
        digests = Set(blobs.map(\.digest))
        totalBytes = blobs.bytes
        for blob in blobs { for node in blob.holders { heldBytes[node, default: 0] += blob.size } }
    }

    func contains(_ blob: Blob) -> Bool { digests.contains(blob.digest) }

    /// How many readers of each blob this holder serves itself.
    func readers(servedBy holder: NodeID) -> Int {
        let held: Int = max(heldBytes[holder] ?? 0, 1)
        return max(2, (totalBytes + held - 1) / held)
    }
}

struct ShippedBlobs {
    struct Name: Hashable {
        let job: UInt64
        let digest: ContentDigest
    }

    /// A referral is a node's id in place of the blob, so a blob must be larger. A small one is not worth the detour.
    static let smallestBlob: Int = 64 << 10
    static let memory: TimeSpan = .seconds(15)
    private static let byteLimit: Int = 48 << 20

    var trees: ReaderTrees<Name, NodeID> = ReaderTrees(memory: ShippedBlobs.memory)
    /// The blobs that this node is fetching or has fetched last, the oldest first.
    private var fetches: [(name: Name, size: Int, at: MonotonicTime, bytes: LoopFuture<Payload>)] = []

    subscript(name: Name) -> LoopFuture<Payload>? { fetches.last { $0.name == name }?.bytes }

    mutating func keep(_ bytes: LoopFuture<Payload>, as name: Name, size: Int, now: MonotonicTime) {
        fetches.append((name, size, now, bytes))
        while fetches.reduce(0, { $0 + $1.size }) > ShippedBlobs.byteLimit { fetches.removeFirst() }
    }

    mutating func expire(now: MonotonicTime) { fetches.removeAll { now - $0.at > ShippedBlobs.memory } }
}

extension ContentCopies {
    func fetch(shipped blob: Blob, layout: ShippedLayout, for job: Job) async throws(CoterieError) -> Payload {
        let get: ContentRequest = ContentRequest(.get, blob)
        let living: [NodeID] = peers.candidates(by: <)
        let holders: [NodeID] = living.filter { blob.holders.contains($0) && !peers.isAvoided($0) }
        let readers: [NodeID] = ([node] + living).filter { !blob.holders.contains($0) }.sorted()
        guard !holders.isEmpty, let place = readers.firstIndex(of: node) else { return try await fetch(get, for: job) }
        let holder: NodeID = holders[place % holders.count]
        let served: Int = layout.readers(servedBy: holder)
        let isShared: Bool = blob.size >= ShippedBlobs.smallestBlob && readers.count > served * holders.count
        let bytes: LoopFuture<Payload> = LoopFuture(on: loop) { [self] () throws(CoterieError) in
            var request: ContentRequest = get
            request.staysCached = true
            if isShared { (request.kind, request.count, request.relay) = (.share, served, [node]) }
            var answer: Payload? = try? await exchange(request, with: holder, for: job)
            if answer?.bytes.count != blob.size, let reader = answer.flatMap({ try? NodeID(encoded: $0.bytes) }) {
                let fetched: ContentRequest = ContentRequest(.passOn, blob)
                answer = relays.isAvoided(reader) ? nil : try? await exchange(fetched, with: reader, for: job)
            }
            if let answer, answer.bytes.count == blob.size { return answer }
            return try await fetch(get, for: job)
        }
        if isShared {
            shipped.keep(bytes, as: .init(job: job.key, digest: blob.digest), size: blob.size, now: loop.now)
        }
        return try await bytes.value()
    }

    /// Answers another node's `share`.
    func share(_ request: ContentRequest) async throws(CoterieError) -> Payload {
        let name: ShippedBlobs.Name = ShippedBlobs.Name(job: request.key, digest: request.blob.digest)
        if let reader = request.relay.first,
            let source = shipped.trees.source(of: name, for: reader, served: request.count, now: loop.now)
        {
            return Payload(source.encoded)
        }
        var get: ContentRequest = request
        (get.kind, get.count) = (.get, 0)
        return try await serveLocally(get)
    }

    /// Answers another node's `passOn`.
    func passOn(fetched request: ContentRequest) async throws(CoterieError) -> Payload {
        guard let bytes = shipped[.init(job: request.key, digest: request.blob.digest)],
            let blob = try? await bytes.value()
        else { throw CoterieError(.notFound, "\(name) does not have this data any more") }
        return blob
    }
}
