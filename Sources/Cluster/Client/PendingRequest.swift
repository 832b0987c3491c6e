// One request of a client, from the call to its answer, over any number of connections.
import EventLoop
import Model
import Protocol
import Wire

/// A request that can be cancelled. Confined to the client's loop.
public final class PendingRequest {
    enum Kind {
        case query(String)
        case command(StateCommand, ClientSessions.Ticket)
        case admin(JSONValue)
        case watch(String, onItem: ([UInt8]) -> Bool)
    }

    enum Answer {
        case document(JSONValue)
        case state(StateResult)
        case end
    }

    /// A serial number that rises with each request of the client.
    let number: UInt64
    let askedAt: MonotonicTime
    let kind: Kind
    /// When the request times out. A watch has no deadline once it was sent.
    var deadline: MonotonicTime
    /// The timeout that the caller gave, for error messages.
    let timeout: TimeSpan
    /// The end of the wait for a job or lease; nil if the request does not wait.
    var waitUntil: MonotonicTime?
    /// The request's channel while it is in flight.
    var channel: UInt32?
    /// When the request was sent, or was last known to be on its way.
    var sentAt = MonotonicTime.zero
    /// How many bytes of its connection the node must receive to have the whole request.
    var endByte: Int = 0
    /// Number of sends after which the request may have been executed.
    var unresolvedSends = 0
    /// The last answer that asked the client to try again.
    var lastRefusal: CoterieError?
    /// A caller-chosen idempotency key. It replaces the identity that the client's own session gives a command.
    var key: CommandKey?
    var hasDelivered = false
    var onMissed: ((String) -> Void)?
    /// Whether the task that waits for the answer was cancelled.
    var isAbandoned = false
    /// See ``NetworkWatch``.
    var waitsForNetwork: Bool = false
    private var then: ((Result<Answer, CoterieError>) -> Void)?

    init(
        number: UInt64, askedAt: MonotonicTime, kind: Kind, deadline: MonotonicTime, timeout: TimeSpan,
        waitUntil: MonotonicTime?,
        then: @escaping (Result<Answer, CoterieError>) -> Void
    ) {
        self.number = number
        self.askedAt = askedAt
        self.kind = kind
        self.deadline = deadline
        self.timeout = timeout
        self.waitUntil = waitUntil
        self.then = then
    }

    var isOpen: Bool { then != nil }
    func restartTimeout(at now: MonotonicTime) { deadline = max(deadline, now + timeout) }

    func forget() { then = nil }

    /// Calls the call-back. Only the first call has an effect.
    func complete(_ result: Result<Answer, CoterieError>) {
        let then = self.then
        self.then = nil
        then?(result)
    }

    var isWatch: Bool { if case .watch = kind { true } else { false } }
    var isAdmin: Bool { if case .admin = kind { true } else { false } }
    /// Whether no other node can continue the request.
    var isBoundToNode: Bool {
        if case .query(let path) = kind { path.hasPrefix(Query.snapshot.path) } else { isWatch && hasDelivered }
    }
    var isCommand: Bool { if case .command = kind { true } else { false } }
    /// Whether the request may change something, so that the caller must learn of an unknown outcome.
    var changesSomething: Bool { isCommand || isAdmin }

    /// Whether the same request may be sent again after this error. For a command that is safe even if it may have been
    /// applied, because its session prevents a second execution.
    func mayRetry(after error: CoterieError) -> Bool {
        switch error.code {
        case .noLeader: !isWatch || !hasDelivered
        case .unavailable, .outcomeUnknown: isCommand
        default: false
        }
    }
}
