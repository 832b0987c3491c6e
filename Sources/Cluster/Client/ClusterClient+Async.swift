// The `async` form of a client's requests. A task that is cancelled stops waiting. A read then ends at once. A request
// that may change something ends within a second, and returns its answer if the answer arrives in that time.
import EventLoop
import Leases
import Model
import Protocol
import Queues
import Wire

extension ClusterClient {
    nonisolated(nonsending) public func query(_ query: Query, deadline: TimeSpan? = nil) async throws(CoterieError)
        -> JSONValue
    {
        try await answer { self.query(query, deadline: deadline, then: $0) }
    }

    @discardableResult
    nonisolated(nonsending) package func awaitJob(_ id: String) async throws(CoterieError) -> JSONValue {
        try await answer { self.awaitJob(id, then: $0) }
    }

    /// Sends a command. If the cluster grants a job or lease while the task is being cancelled, the grant is given
    /// back. A command with an idempotency `key` is the exception: if the caller repeats it, it gets the same answer,
    /// so the grant must still be valid.
    nonisolated(nonsending) public func command(
        _ command: StateCommand, wait: TimeSpan? = nil, deadline: TimeSpan? = nil, key: CommandKey? = nil
    ) async throws(CoterieError) -> StateResult {
        let result: StateResult = try await answer {
            self.command(command, wait: wait, deadline: deadline, key: key, then: $0)
        }
        guard Task.isCancelled, key == nil else { return result }
        let returns = command.returns(of: result)
        guard !returns.isEmpty else { return result }
        for command in returns {
            await waitFor { done in
                self.command(command, deadline: RequestEngine.cancellationTimeout) { _ in done(()) }
            }
        }
        throw RequestEngine.cancelledError
    }

    nonisolated(nonsending) public func admin(_ order: JSONValue, deadline: TimeSpan? = nil) async throws(CoterieError)
        -> JSONValue
    {
        try await answer { admin(order, deadline: deadline, then: $0) }
    }

    /// Sends an admin request that removes a node, and repeats it while its outcome is unknown, as after a change of
    /// leader. A repeat is harmless if the request names the node by its id, or is `leave`.
    nonisolated(nonsending) public func removeNode(_ order: JSONValue, within limit: TimeSpan)
        async throws(CoterieError)
    {
        let end: MonotonicTime = loop.now + limit
        var unknown: CoterieError?
        while true {
            do throws(CoterieError) {
                _ = try await admin(order, deadline: min(timeout, end - loop.now))
                return
            } catch {
                // A repeat that reaches nobody says nothing about the earlier attempt.
                if let unknown, error.code == .noLeader || error.code == .unavailable { throw unknown }
                guard error.code == .outcomeUnknown, loop.now + .seconds(1) < end else { throw error }
                unknown = error
            }
            await loop.sleep(.milliseconds(200))
        }
    }

    /// Returns when the watch ends.
    nonisolated(nonsending) public func watch(
        _ query: Query, onMissed: ((String) -> Void)? = nil, onItem: @escaping (JSONValue) -> Void
    )
        async throws(CoterieError)
    {
        try await answer { (done: @escaping (Result<Void, CoterieError>) -> Void) in
            let watch = startWatch(query, onItem: onItem, onEnd: { done($0.map { .failure($0) } ?? .success(())) })
            watch.onMissed(onMissed)
            return watch.request
        }
    }

    /// Tells the cluster to forget this client's sessions, if it is connected. Call this when no command is
    /// outstanding.
    nonisolated(nonsending) public func endSession() async {
        guard engine.isOpen else { return }
        for session in engine.endableSessions {
            await waitFor { done in _ = engine.ask(.endSession(session), timeout: .seconds(1)) { _ in done(()) } }
        }
    }

    /// Suspends until the request has its answer. Takes the caller's isolation as a parameter, because the closure
    /// below would otherwise run on another thread than the loop's.
    func answer<Value>(
        isolation: isolated (any Actor)? = #isolation,
        _ ask: (@escaping (Result<Value, CoterieError>) -> Void) -> PendingRequest
    ) async throws(CoterieError) -> Value {
        let awaited = AwaitedRequest(loop: loop, engine: engine)
        let result = await withTaskCancellationHandler {
            _ = isolation
            return await waitFor { done in awaited.request = ask(done) }
        } onCancel: {
            awaited.abandon()
        }
        return try result.get()
    }
}

extension StateCommand {
    /// The commands that give back what this command was granted.
    fileprivate func returns(of result: StateResult) -> [StateCommand] {
        switch (self, result) {
        case (_, .queue(.reserved(let jobs))):
            jobs.map {
                .queue(.release(id: $0.id, lease: $0.lease, priority: $0.priority, delayMilliseconds: 0))
            }
        case (.lease(.acquire(let key, _, _, _)), .lease(.granted(let token, _))):
            [.lease(.release(key: key, token: token))]
        default: []
        }
    }
}

/// A request for which a task waits. Sendable, because only the loop's thread uses what it holds; other threads only pass
/// on that the task was cancelled.
private final class AwaitedRequest: @unchecked Sendable {
    private let loop: EventLoop
    private let engine: RequestEngine
    var request: PendingRequest?

    init(loop: EventLoop, engine: RequestEngine) {
        self.loop = loop
        self.engine = engine
    }

    func abandon() {
        loop.post { [self] in
            if let request { engine.abandon(request) }
        }
    }
}

/// Suspends until the call-back is called. Both sides run on the loop's thread, so the value need not be `Sendable`.
nonisolated(nonsending) func waitFor<Value>(_ start: (@escaping (Value) -> Void) -> Void) async -> Value {
    var value: Value?
    await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
        start {
            value = $0
            continuation.resume()
        }
    }
    guard let value else { preconditionFailure("resumed without a value") }
    return value
}
