// Tasks that run on a loop's thread, and two ways for them to wait for each other. With them, a sequence of
// asynchronous steps can be written as straight-line code instead of callbacks, while its state stays confined to the
// loop's thread.
import Model

extension EventLoop {
    /// Runs `body` as a task on this loop. Call it on the loop's thread.
    public func spawn(_ body: @escaping () async -> Void) {
        let confined = LoopBound(body)
        Task(executorPreference: taskExecutor) { await confined.take()?() }
    }

    /// Runs blocking work on the thread pool.
    nonisolated(nonsending) public func blocking<T: Sendable>(_ work: @escaping @Sendable () -> T) async -> T {
        await withCheckedContinuation { continuation in blocking(work) { continuation.resume(returning: $0) } }
    }

    /// Runs work that passes over `bytes` bytes, such as hashing: on the thread pool, unless that would cost more than the work.
    nonisolated(nonsending) public func computing<T: Sendable>(over bytes: Int, _ work: @escaping @Sendable () -> T)
        async -> T
    {
        bytes < 32 << 10 ? work() : await blocking(work)
    }
}

/// A condition variable for the tasks of one loop: check the condition, ``wait()``, and check again.
public final class LoopCondition {
    /// The continuations are unchecked, because tasks may still wait when their loop closes.
    private var waiting: [UnsafeContinuation<Void, Never>] = []

    public init() {}

    nonisolated(nonsending) public func wait() async { await withUnsafeContinuation { waiting.append($0) } }

    /// Like ``wait()``, but returns after `span` at the latest.
    nonisolated(nonsending) public func wait(atMost span: TimeSpan, on loop: EventLoop) async {
        let timer = LoopTimer(loop: loop)
        timer.start(after: span) { self.signal() }
        await wait()
        timer.close()
    }

    public func signal() {
        guard !waiting.isEmpty else { return }
        let all = waiting
        waiting = []
        for continuation in all { continuation.resume() }
    }
}

/// The result of a running task. Any number of other tasks on the same loop can wait for it.
public final class LoopFuture<Value> {
    private var result: Result<Value, CoterieError>?
    private let isDone = LoopCondition()

    public init(on loop: EventLoop, _ body: @escaping () async throws(CoterieError) -> Value) {
        loop.spawn {
            do throws(CoterieError) { self.result = .success(try await body()) } catch { self.result = .failure(error) }
            self.isDone.signal()
        }
    }

    /// Whether ``value()`` would return or throw at once.
    public var isReady: Bool { result != nil }

    nonisolated(nonsending) public func value() async throws(CoterieError) -> Value {
        while true {
            if let result { return try result.get() }
            await isDone.wait()
        }
    }
}
