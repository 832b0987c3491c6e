// The table of all other members, sorted by short id.
import Model

extension Membership {
    /// Another member, and what this node has observed of it.
    struct Peer: Sendable {
        var member: GossipMember
        var changed: MonotonicTime
        var suspicion: Suspicion?
        var proof: Proof?
        /// When the last datagram from this peer arrived.
        var heard: MonotonicTime
        /// When the peer last came back after this node had it as dead or gone.
        var returned: MonotonicTime?
        /// Datagrams between the peer and this node get lost, while streams work: see Membership+Streams.swift.
        var needsStream = false
        /// When this node last pinged the peer on behalf of another node without getting an answer.
        var relayFailed: MonotonicTime?
        /// The last incarnation whose record was sent to the peer at another address than the record names.
        var shownIncarnation: UInt64?

        var short: UInt64 { member.id.short }
    }

    /// An array of peers that holds a reference to each. Inserting a peer moves 8 bytes for each later peer instead of
    /// several hundred, and copies of the table share every peer that was not changed since. A simulation of 10 000
    /// members has 10⁸ peers, which fit into memory only if they are shared.
    struct Peers: RandomAccessCollection, MutableCollection, RangeReplaceableCollection, Sendable {
        /// `@unchecked Sendable`: the peer is only changed in `Peers.subscript`, and only while no other table refers to
        /// the box, so that nobody else can read it then.
        private final class Box: @unchecked Sendable {
            var peer: Peer
            init(_ peer: Peer) { self.peer = peer }
        }

        private var boxes: [Box] = []

        var startIndex: Int { 0 }
        var endIndex: Int { boxes.count }

        subscript(index: Int) -> Peer {
            // Do not use a `_read` accessor here: with it, Swift 6.3 lets a constant that was read before a change see
            // the change.
            get { boxes[index].peer }
            _modify {
                if !isKnownUniquelyReferenced(&boxes[index]) { boxes[index] = Box(boxes[index].peer) }
                yield &boxes[index].peer
            }
        }

        /// Binary search, see `Array.partitioningIndex(where:)`.
        func partitioningIndex(where belongsInSecond: (Peer) -> Bool) -> Int {
            boxes.partitioningIndex { belongsInSecond($0.peer) }
        }

        mutating func replaceSubrange(_ range: Range<Int>, with peers: some Collection<Peer>) {
            boxes.replaceSubrange(range, with: peers.map(Box.init))
        }
    }
}
