// Requests to the content store of a node, on a stream of ``StoreProtocol``. The store keeps the input, files and
// results of scatter jobs as blobs, each named by its digest. The bytes of a `put` travel as an attachment, in a
// separate frame.
//
// A client dials the store of one job, and its permission is checked for that job: knowing a digest gives no access to
// a blob. The node then writes the blob's copies, or finds an existing copy, through streams to the replica service of
// other nodes. A client may dial several nodes: see ``ContentRoutes``.
import Model
import ScatterJobs
import Wire

public enum ContentService {
    public static let jobPrefix = "@content/"
    public static let replicas = "@replicas"
    /// The service at which a leaf waits for a slot, that is, a free core of its node: see ``SlotMessage``.
    public static let slots = "@slots"
    public static let streams = StoreProtocol(
        name: "content store", frameBytes: Blob.largestBytes + 4_096, concurrency: 12)
    /// The most digests in one `locate` request.
    public static let locateLimit = 20_000
}

/// The messages with which a leaf (a pod that processes shards) obtains and releases a slot of its node. Each message
/// is one byte.
public enum SlotMessage: UInt8, Sendable {
    case want = 1
    case granted = 2
    case release = 3
    /// Sent by the leaf: its setup is done, and it understands the message `dismissed`.
    case ready = 50
    /// Sent by the node: another pod needs the leaf's resources, so the leaf must hand its shards back and exit.
    case dismissed = 51
    /// Sent by the node to a leaf that runs without slots: it counts as holding one, and must ask from now on.
    case takeTurns = 52
    /// Answers a request of ``wantApart(crowdLimit:)``.
    case grantedApart = 53

    private static let firstApart: UInt8 = 64

    /// The byte that asks for a slot on a node that runs at most so many shards meanwhile, rounded down to a power of two.
    public static func wantApart(crowdLimit: Int) -> UInt8 {
        firstApart + UInt8(min(Int.bitWidth - 1 - max(crowdLimit, 1).leadingZeroBitCount, 15))
    }

    /// Nil if the byte is not one of ``wantApart(crowdLimit:)``.
    public static func crowdLimit(wantedBy byte: UInt8) -> Int? {
        (firstApart...firstApart + 15).contains(byte) ? 1 << Int(byte - firstApart) : nil
    }
}

/// The class of a write, which decides how much of a node's storage budget the write may fill. Input has the lowest
/// limit, so that there is always room for results.
public enum ContentClass: String, TaggedName, Sendable {
    case input
    case result
    /// The result that is next in the job's order. All later results wait for it.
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
        /// Stores `bytes`, and answers with the blob. Without bytes, the request only asks whether there is room.
        case put
        /// Gives this job `blob` without an upload, if another job of the same owner has it. The ``OfferAnswer`` also
        /// says which of `pieces` (byte ranges of the blob, each with its own digest) the owner's jobs have.
        case offer
        /// Answers with the bytes of `pieces`, from any jobs of the same owner.
        case recall
        /// Answers with the bytes of `blob`, or with `count` of them from `offset`.
        case get
        /// Removes `blob`, which will not be committed. A client can only remove results that it has stored on the same
        /// stream.
        case discard
        /// Looks for the blobs whose digests are in `bytes`, without reading them. A node gets one byte for each
        /// digest. A client gets nothing if all blobs exist, `notFound` if a blob is lost, and `unavailable` if that
        /// cannot be told. An empty list from a client stands for the blobs that its job has borrowed.
        case locate
        /// Only between nodes: reports that a `put` of the size of `blob` has found too few nodes
        /// with room. If that write can never fit, the answer says why.
        case makeRoom
        /// From a job's root pod or owner: looks up results in the cache. `bytes` contains a ``CacheRequest``.
        case lookUp
        /// Only from a root: answers with the record of the job `source` as a ``ScatterJobUpdate``. The answer leaves
        /// out the first `count` parts of the job's input and its first `offset` batches of results.
        case record
        /// Between nodes: adds blobs of the job `source` to this job, without transferring them.
        /// `bytes` lists their digests. Answers with one byte for each digest. A root may send it too, and
        /// gets the blobs with their holders. So does the job's owner, whose request has no `source` and
        /// takes the blobs from any of its jobs.
        case link
        /// Between nodes: answers with the byte ranges of blobs that `bytes` lists, as far as
        /// their data is intact. A client may send it too, and gets all the bytes or an error.
        case slices
        /// Describes the results in `blob`, which is the first of a batch. A root sends it about
        /// the job `source`.
        case outline
        /// Between nodes: answers with the node's ``StoreRoom``.
        case room
        /// Between nodes: succeeds if the node has an intact copy of `blob` that it is not about
        /// to remove.
        case confirm
        /// Between nodes: answers with the states of the host's files that `bytes` lists.
        case hostFiles
        /// Answers with the job's ``ContentRoutes``.
        case routes
        /// Between nodes: like `get`, for a blob of shipped files. The holder serves `count` readers, and answers each
        /// later one with the id of an earlier one. `relay` names the reader.
        case share
        /// Between nodes: answers with a blob that this node has asked for with `share`, once that has arrived.
        case passOn

        public static var absent: Kind { .put }
    }

    public var kind: Kind
    public var blob: Blob
    public var contentClass: ContentClass
    /// Between nodes: the job's key and owner, and the node to which the request is addressed. A client may name the key.
    public var node = NodeID.absent
    public var key: UInt64 = 0
    public var owner = ""
    /// The key of an earlier job whose results are the input of this job. If set, a root's `get` or `locate` refers to
    /// the blobs of that earlier job.
    public var source: UInt64 = 0
    public var offset = 0
    /// The number of bytes that a `get` reads; 0 for the whole blob.
    public var count = 0
    /// Whether the blob will soon be read again, so that it should stay cached.
    public var staysCached = false
    public var attachment: Payload
    public var bytes: [UInt8] {
        get { attachment.bytes }
        set { attachment = Payload(newValue) }
    }
    /// Only between nodes: the CRC32C of the bytes of a `put`, whose digest the sender has computed.
    public var checksum: UInt64?
    /// The byte ranges of the blob that can be deduplicated. If a `put` omits the bytes of some ranges, `blob` still
    /// carries the digest of the complete blob.
    public var pieces: [ContentPiece] = []
    /// If above 0, this number selects the nodes that store the copies, so that successive blobs rotate among the
    /// nodes. If 0, the copies go to this node and one more.
    public var stripe = 0
    /// Between nodes: further nodes, to which the receiver passes the `put` on. From a client: the holders that it
    /// proposes for a stripe.
    public var relay: [NodeID] = []
    /// If not empty, the caller needs only the results of these shards. A `get` may then leave out the results of other
    /// shards, provided that the blob holds a whole batch of results.
    public var shards = ShardSet()

    public init(_ kind: Kind, _ blob: Blob = .absent, bytes: [UInt8] = [], as contentClass: ContentClass = .input) {
        self.kind = kind
        self.blob = blob
        attachment = Payload(bytes)
        self.contentClass = contentClass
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
        field(120, &source)
        field(130, &checksum)
    }

    public var omitsPieces: Bool { kind == .put && pieces.contains(where: \.isOmitted) }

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
