// A lease term is the time during which a program may work as the leader of an election, or on a reserved job.
import Client
import EventLoop
import Model
import Synchronization

/// The time at which a term ends. The event loop's thread writes it, and any thread may read it.
final class SharedDeadline: Sendable {
    private let nanoseconds: Atomic<UInt64>

    init(_ time: MonotonicTime) { nanoseconds = Atomic(time.nanoseconds) }

    var time: MonotonicTime {
        get { MonotonicTime(nanoseconds: nanoseconds.load(ordering: .relaxed)) }
        set { nanoseconds.store(newValue.nanoseconds, ordering: .relaxed) }
    }
}

/// Keeps renewing a lease until the lease is lost or `end()` is called. Confined to the connection's event loop.
final class LeaseTerm {
    let deadline: SharedDeadline
    /// The lock to release when the term is resigned. Nil for a job's reservation, because the program deletes or
    /// releases the job itself.
    let lock: (name: String, token: UInt64)?
    private let loop: EventLoop
    private let renewer: LeaseRenewer
    private var hasEnded = false
    private var waiters: [Int: CheckedContinuation<Void, Never>] = [:]
    private var nextWaiter = 0

    var ttl: TimeSpan { renewer.ttl }

    init(loop: EventLoop, renewer: LeaseRenewer, lock: (name: String, token: UInt64)?) {
        self.loop = loop
        self.renewer = renewer
        self.lock = lock
        deadline = SharedDeadline(renewer.deadline)
        renewer.start { [weak self] event in
            guard let self else { return }
            if event == .extended { deadline.time = self.renewer.deadline } else { end() }
        }
    }

    func end() {
        hasEnded = true
        deadline.time = .zero
        renewer.close()
        for waiter in waiters.keys.sorted() { wake(waiter) }
    }

    // MARK: - Waiting for the end

    func newWaiter() -> Int {
        nextWaiter += 1
        return nextWaiter
    }

    func wait(_ waiter: Int, _ continuation: CheckedContinuation<Void, Never>) {
        precondition(loop.isOnLoop, "a term belongs to the loop of its cluster")
        if hasEnded { return continuation.resume() }
        waiters[waiter] = continuation
    }

    func wake(_ waiter: Int) { waiters.removeValue(forKey: waiter)?.resume() }
}

/// Runs `work`, and cancels it if `ended` returns first. Throws `loss` in that case, after the work has stopped.
func runUntilLoss<Value: Sendable>(
    _ loss: CoterieError, ended: @escaping @Sendable () async -> Void,
    work: @escaping @Sendable () async throws -> Value
) async throws -> Value {
    try await withThrowingTaskGroup(of: Value?.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await work() }
        group.addTask {
            await ended()
            return nil
        }
        guard let value = try await group.next() ?? nil else {
            try Task.checkCancellation()
            throw loss
        }
        return value
    }
}
