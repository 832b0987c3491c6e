// The queue of news that gossip still has to spread.
import Model

/// Statements waiting to be sent, each a limited number of times, least-sent first. A newer statement about a member
/// replaces the older one; accusations by different members are kept side by side, because each counts as a
/// confirmation. (SWIM 4.1; memberlist's transmit-limited queue.)
struct Broadcasts: Sendable {
    struct Entry: Sendable {
        var subject: UInt64
        var incarnation: UInt64
        var rank: UInt8
        /// The accuser of a suspicion, otherwise 0. Each accuser's statement is kept separately.
        var accuser: UInt64
        var bytes: [UInt8]
        var transmissions: Int
        var serial: UInt64
        /// Order among statements that were sent equally often, lowest first: 0 for statements about this node itself,
        /// 1 for failures, 2 for other news.
        var priority: UInt8
    }

    private(set) var entries: [Entry] = []
    private var serial: UInt64 = 0

    var isEmpty: Bool { entries.isEmpty }
    var count: Int { entries.count }

    /// Queues a statement, and drops those about the same member that it supersedes. Statements are compared by
    /// incarnation, then by `rank` (alive, suspect, dead, left). Does nothing if a superseding one is queued.
    mutating func add(
        subject: UInt64, incarnation: UInt64, rank: UInt8, accuser: UInt64, priority: UInt8, record: Record
    ) {
        for entry in entries where entry.subject == subject {
            if (entry.incarnation, entry.rank) > (incarnation, rank) { return }
            if entry.incarnation == incarnation && entry.rank == rank && entry.accuser == accuser && rank != 0 {
                return
            }
        }
        entries.removeAll {
            $0.subject == subject && ($0.rank != rank || $0.incarnation != incarnation || $0.accuser == accuser)
        }
        serial += 1
        entries.append(
            Entry(
                subject: subject, incarnation: incarnation, rank: rank, accuser: accuser, bytes: Codec.encode(record),
                transmissions: 0, serial: serial, priority: priority))
    }

    mutating func remove(subject: UInt64) { entries.removeAll { $0.subject == subject } }

    func contains(subject: UInt64) -> Bool { entries.contains { $0.subject == subject } }

    /// Appends as many statements as fit into `budget` bytes, and counts them as sent. A statement that was sent
    /// `limit` times is dropped. A member does not receive news about itself, except accusations.
    mutating func fill(_ budget: Int, limit: Int, records most: Int, to receiver: UInt64, append: ([UInt8]) -> Void) {
        guard !entries.isEmpty else { return }
        entries.sort { ($0.transmissions, $0.priority, $0.serial) < ($1.transmissions, $1.priority, $1.serial) }
        var left = budget
        var taken = 0
        var spent = false
        for index in entries.indices {
            guard taken < most, left >= 12 else { break }
            guard entries[index].bytes.count <= left else { continue }
            if entries[index].subject == receiver && entries[index].rank == 0 {
                // Count the skipped statement as sent. With a single peer the statement would otherwise stay in the
                // queue forever.
                entries[index].transmissions += 1
                if entries[index].transmissions >= limit { spent = true }
                continue
            }
            append(entries[index].bytes)
            left -= entries[index].bytes.count
            taken += 1
            entries[index].transmissions += 1
            if entries[index].transmissions >= limit { spent = true }
        }
        if spent { entries.removeAll { $0.transmissions >= limit } }
    }

    /// Whether a statement is waiting that has never been sent.
    var hasFresh: Bool { entries.contains { $0.transmissions == 0 } }
}
