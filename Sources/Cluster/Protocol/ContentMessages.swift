// Requests to the content store of a node, on a stream of ``StoreProtocol``. The bytes of a `put` are its attachment.
//
// A client dials the store of one job, which is where its permission is checked: a digest alone opens nothing. The node
// then makes the copies, or finds one, through streams to the replica service of other nodes.
import Model
import ScatterJobs
import Wire

public enum ContentService {
    public static let jobPrefix = "@content/"
    public static let replicas = "@replicas"
    /// Where a leaf waits for a free core of its node: see ``SlotMessage``.
    public static let slots = "@slots"
    public static let streams = StoreProtocol(
        name: "content store", frameBytes: Blob.largestBytes + 4_096, concurrency: 6)
    /// The most digests in one `locate` request.
    public static let locateLimit = 20_000
}

/// One byte each, between a leaf and its node.
public enum SlotMessage: UInt8, Sendable {
    case want = 1
    case granted = 2
    case release = 3
    /// From the leaf: its setup is done, and it understands `dismissed`.
    case ready = 50
    /// From the node: another pod needs the leaf's room, so it must hand its shards back and end.
    case dismissed = 51
}

/// How much of a node's budget a write may fill. Input stops first, so that there is always room for its results.
public enum ContentClass: String, TaggedName, Sendable {
    case input
    case result
    /// The result that all later ones wait for.
    case next

    public static var absent: ContentClass { .input }

    public var percent: Int {
        switch self {
        case .input: StorageShares.Percent.input
        case .result: StorageShares.Percent.result
        case .next: StorageShares.Percent.nextResult
        }
    }
}

public struct ContentRequest: TaggedRecord, Sendable {
    public enum Kind: String, TaggedName, Sendable {
        /// Stores `bytes`, and answers with the blob. Without bytes it only asks whether there is room.
        case put
        /// Stores `blob` if another job of the same owner has it; otherwise answers with nothing.
        case reuse
        /// Like `reuse`, but the ``OfferAnswer`` also says which of `pieces` the owner's jobs have.
        case offer
        /// Answers with the bytes of `pieces`, from any jobs of the same owner.
        case recall
        /// Answers with the bytes of `blob`, or with `count` of them from `offset`.
        case get
        /// Removes `blob`, which will not be committed. A client can only remove results that it stored on the same stream.
        case discard
        /// Looks for the blobs whose digests are in `bytes`, without reading them. A node answers another with one byte for
        /// each. A client gets nothing if all exist, `notFound` if one is lost, and `unavailable` if that cannot be told.
        case locate
        /// Only between nodes, from feature level 3: a `put` of the size of `blob` has found too few nodes with room.
        /// Answers with the reason, if that write can never fit.
        case makeRoom
        /// Only from a root: `bytes` has a ``CacheQuestion``.
        case lookUp
        /// Only from a root: answers with the ``ScatterJobUpdate`` of `source` behind `count` segments and `offset` batches.
        case record
        /// Only between nodes, from feature level 4: gives the job the blobs of `source` whose digests are in `bytes`. Answers with
        /// one byte for each.
        case link
        /// Only between nodes, from feature level 4: answers with the stretches that `bytes` lists, as far as they are sound.
        case slices

        public static var absent: Kind { .put }
    }

    public var kind: Kind
    public var blob: Blob
    public var contentClass: ContentClass
    /// Only between nodes: the job's key and owner, and the node that is meant.
    public var node = NodeID.absent
    public var key: UInt64 = 0
    public var owner = ""
    public var cache: LegacyCacheQuery = .absent
    /// The key of another job. It makes a root's `get` or `locate` one for that source of its job.
    public var source: UInt64 = 0
    public var offset = 0
    /// 0 for the whole blob.
    public var count = 0
    /// The blob will soon be read again.
    public var staysCached = false
    public var bytes: [UInt8]
    /// The pieces of the blob. If a `put` omits some, `blob` has the digest of the whole.
    public var pieces: [ContentPiece] = []
    /// Above 0, the copies go to the nodes whose turn this number is, instead of this node and one more.
    public var stripe = 0
    /// Only between nodes: further nodes, to which the receiver passes the `put` on.
    public var relay: [NodeID] = []
    /// If not empty, a `get` of the only blob of a result batch may leave out the results of other shards.
    public var shards = ShardSet()

    public init(_ kind: Kind, _ blob: Blob = .absent, bytes: [UInt8] = [], as contentClass: ContentClass = .input) {
        (self.kind, self.blob, self.bytes, self.contentClass) = (kind, blob, bytes, contentClass)
    }

    public static var absent: ContentRequest { ContentRequest(.put) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &kind)
        field(2, &blob)
        field(3, &contentClass)
        field(4, &key)
        field(5, &owner)
        field(6, &node)
        field(7, &offset)
        field(8, &count)
        field(9, &staysCached)
        field(70, &pieces)
        field(71, &stripe)
        field(72, &relay)
        field(73, &shards)
        field(110, &cache)
        field(120, &source)
    }

    public var omitsPieces: Bool { kind == .put && pieces.contains(where: \.isOmitted) }

    /// A request with the same effect that a node below feature level 3 can read, if it differs. Nil if there is none.
    public var withoutHints: ContentRequest? {
        guard kind == .put || kind == .get, !omitsPieces, !pieces.isEmpty || stripe > 0 || !shards.isEmpty else {
            return nil
        }
        var plain: ContentRequest = self
        (plain.pieces, plain.stripe, plain.shards) = ([], 0, ShardSet())
        return plain
    }

    /// Reads a request as it has arrived at a store.
    public init(received payload: [UInt8], attachment: [UInt8]) throws(CoterieError) {
        guard let request = try? ContentRequest(encoded: payload), attachment.count <= Blob.largestBytes,
            request.pieces.count <= ContentPiece.limit
        else {
            throw CoterieError(.badInput, "malformed request for job data")
        }
        self = request
        bytes = attachment
    }

    /// The blobs that a `locate` request names.
    public func digests() throws(CoterieError) -> [ContentDigest] {
        guard let digests = try? [ContentDigest](encoded: bytes) else {
            throw CoterieError(.badInput, "malformed list of digests")
        }
        return digests
    }

    /// Asks for a part of a blob.
    public init(_ part: BlobPart) {
        self.init(.get, part.blob)
        (offset, count, staysCached) = (part.offset, part.count, true)
    }

    /// What a `get` answers, given the whole blob.
    public func part(of whole: [UInt8]) -> [UInt8] { count == 0 ? whole : Array(whole.dropFirst(offset).prefix(count)) }
}
