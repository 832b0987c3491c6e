// Numbers a client's commands, so that the cluster can apply each of them once however often it is sent. Every command
// has a session and a sequence number. It also carries the session's first outstanding sequence: the lowest one whose
// reply the client still needs. The cluster keeps only a limited number of replies from that sequence on.
//
// A command that waits for minutes, such as a reserve on an empty queue, would keep the first outstanding sequence from
// advancing, and later commands would reach that limit. So commands that wait use separate sessions, with one command
// at a time in each.
import Protocol

/// The sessions of one client. Pure: the caller passes in the generator for new ids.
struct ClientSessions {
    /// Maximum distance between the next sequence and the first outstanding one. Must stay below the 4,096 replies that
    /// a node keeps.
    static let window: UInt64 = 2_048

    struct Session {
        let id: SessionID
        /// The sequence of the next command. Starts at 1.
        var next: UInt64 = 1
        /// No command below this sequence needs its reply any more.
        var firstOutstanding: UInt64 = 1
        var outstanding: Set<UInt64> = []
        /// Whether the session is for commands that wait.
        let waits: Bool
        /// Whether the cluster was told to end the session, so no command may follow.
        var hasEnded = false

        var isFull: Bool {
            hasEnded ? true : waits ? !outstanding.isEmpty : next - firstOutstanding >= ClientSessions.window
        }
    }

    /// The permanent identity of a command, however often it is sent.
    struct Ticket: Hashable {
        /// The position of the session in ``ClientSessions/all``.
        let session: Int
        let sequence: UInt64
    }

    private(set) var all: [Session] = []

    /// Assigns a sequence in the first suitable session with room, or in a new one.
    mutating func open(waits: Bool, using generator: inout some RandomNumberGenerator) -> Ticket {
        let session: Int
        if let free = all.firstIndex(where: { $0.waits == waits && !$0.isFull }) {
            session = free
        } else {
            session = all.count
            all.append(Session(id: SessionID(using: &generator), waits: waits))
        }
        return take(session)
    }

    /// Assigns the last sequence of a session, for the command that ends it.
    mutating func end(_ session: Int) -> Ticket {
        all[session].hasEnded = true
        return take(session)
    }

    private mutating func take(_ session: Int) -> Ticket {
        let sequence = all[session].next
        all[session].next += 1
        all[session].outstanding.insert(sequence)
        return Ticket(session: session, sequence: sequence)
    }

    /// Marks a command as done: its reply is no longer needed.
    mutating func close(_ ticket: Ticket) {
        guard all[ticket.session].outstanding.remove(ticket.sequence) != nil else { return }
        while all[ticket.session].firstOutstanding < all[ticket.session].next,
            !all[ticket.session].outstanding.contains(all[ticket.session].firstOutstanding)
        {
            all[ticket.session].firstOutstanding += 1
        }
    }
}
