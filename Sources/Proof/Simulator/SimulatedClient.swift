// A simulated client program. Follows the client library (`Client/RequestEngine`): one connection at a time, sessions
// and sequences, and the same command again after a break.
import Model
import Protocol
import Wire

/// One request, from the call to its end.
final class SimulatedOperation {
    enum Kind {
        case command(StateCommand, lane: Int, sequence: UInt64)
        case query(String)
    }

    let number: UInt64
    let kind: Kind
    let askedAt: MonotonicTime
    let waitUntil: MonotonicTime?
    let deadline: MonotonicTime
    /// The commit index when the client asked. A read must see at least this index, and a command must be executed
    /// after it.
    let seenIndex: UInt64
    var channel: UInt32?
    var sentAt = MonotonicTime.zero
    var unresolvedSends = 0
    /// Index in the recorded history.
    var recorded: Int?
    /// Called once, when the operation ends.
    let then: (Ending) throws -> Void

    init(
        number: UInt64, kind: Kind, askedAt: MonotonicTime, waitUntil: MonotonicTime?, deadline: MonotonicTime,
        seenIndex: UInt64,
        then: @escaping (Ending) throws -> Void
    ) {
        self.number = number
        self.kind = kind
        self.askedAt = askedAt
        self.waitUntil = waitUntil
        self.deadline = deadline
        self.seenIndex = seenIndex
        self.then = then
    }
}

/// The outcome of an operation.
enum Ending {
    case result(StateResult)
    case document(JSONValue)
    case refused(CoterieError)
    /// No answer in time. If the operation was sent, it may have been executed.
    case unknown(wasSent: Bool)
}

final class SimulatedClient {
    enum Role: String, CaseIterable {
        case producer, worker, elector, observer, controller, porter, probe, submitter, root
    }

    struct Lane {
        let id: SessionID
        let waits: Bool
        var next: UInt64 = 1
        var outstanding: Set<UInt64> = []
        var firstOutstanding: UInt64 { outstanding.min() ?? next }
    }

    struct Connection {
        let id: UInt64
        let host: Int
        let life: Int
    }

    static let silenceLimit = TimeSpan.milliseconds(1_500)

    let index: Int
    let role: Role
    var generator: SeededGenerator
    var lanes: [Lane] = []
    var connection: Connection?
    /// The node of a client that runs in a pod. It always reaches that node, and no other.
    var home: Int?
    var nextChannel: UInt32 = 1
    /// Operations without an end yet, by number.
    var operations: [UInt64: SimulatedOperation] = [:]
    var isSearching = false
    var isDone = false
    var isEnding = false

    // MARK: Program

    /// Number of the program's operations under way.
    var active = 0
    /// The lease that this elector holds.
    var held: (key: String, token: UInt64)?
    /// Number of jobs that this worker has reserved.
    var jobsInHand = 0
    /// Names of the pods that this controller client has created.
    var podNames: [String] = []
    var nextPod = 0

    init(index: Int, role: Role, generator: SeededGenerator) {
        self.index = index
        self.role = role
        self.generator = generator
        lanes = [Lane(id: SessionID(using: &self.generator), waits: false)]
    }

    func random(_ range: Range<Int64>) -> TimeSpan {
        .microseconds(range.lowerBound + Int64(generator.next() % UInt64(range.upperBound - range.lowerBound)))
    }

    /// Chooses a session (lane) and a sequence number for a command. A command that may block, such as a reserve, gets
    /// a session with no other outstanding command. The cluster keeps all replies of a session from its oldest
    /// outstanding command on, so in a shared session they would pile up during the wait.
    func openLane(waits: Bool) -> (lane: Int, sequence: UInt64) {
        let lane: Int
        if let free = lanes.firstIndex(where: { $0.waits == waits && (!waits || $0.outstanding.isEmpty) }) {
            lane = free
        } else {
            lane = lanes.count
            lanes.append(Lane(id: SessionID(using: &generator), waits: waits))
        }
        let sequence = lanes[lane].next
        lanes[lane].next += 1
        lanes[lane].outstanding.insert(sequence)
        return (lane, sequence)
    }

    func request(_ operation: SimulatedOperation, now: MonotonicTime) -> ClientRequest {
        switch operation.kind {
        case .query(let path): return .query(path: path)
        case .command(let command, let lane, let sequence):
            let wait = operation.waitUntil.map { max(.zero, $0 - now) }
            return .command(
                ClientCommand(
                    session: lanes[lane].id, sequence: sequence, firstOutstanding: lanes[lane].firstOutstanding,
                    wait: wait,
                    command: command))
        }
    }

    func close(_ operation: SimulatedOperation) {
        operations[operation.number] = nil
        if case .command(_, let lane, let sequence) = operation.kind { lanes[lane].outstanding.remove(sequence) }
    }
}
