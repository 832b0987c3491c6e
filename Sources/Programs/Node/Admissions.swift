// Holds clients whose credential this node does not know. The credential may be so new that its Raft log entry has not
// arrived here yet, so the node makes a linearizable read before it decides. Only one such read runs at a time, however
// many clients wait, so that the holder of a revoked credential cannot keep the leader busy.
import Model

struct Admissions {
    /// The first id of this type's linearizable reads. Queues and snapshots start such reads too, and the ids must not
    /// collide.
    static let firstRead: UInt64 = 1 << 62

    typealias Client = (CredentialID, (CoterieError?) -> Void)

    /// `served` holds the clients that arrived before the current read began. Those in `later` need the next read.
    private var served: [Client] = []
    private var later: [Client] = []
    private var read: UInt64?
    private var next = Admissions.firstRead

    /// Adds a client. Returns the number of a read that the caller must start, if there is none under way.
    mutating func add(_ client: Client) -> UInt64? {
        later.append(client)
        return read == nil ? begin() : nil
    }

    /// Ends a read. Returns the clients that waited for it, and the id of the next read to start, if one is needed.
    /// Returns nil if `id` is not the current read for admissions.
    mutating func done(_ id: UInt64) -> (clients: [Client], next: UInt64?)? {
        guard id == read else { return nil }
        let clients = served
        served = []
        read = nil
        return (clients, later.isEmpty ? nil : begin())
    }

    private mutating func begin() -> UInt64 {
        served = later
        later = []
        defer { next += 1 }
        read = next
        return next
    }
}
