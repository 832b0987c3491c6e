// An event loop on top of libuv: one loop, one thread. Sockets, timers and processes of this module work with
// callbacks. `async` code can run on the same thread through the loop's executors.
import CPlatform
import CUV
import Glibc
import Model

/// A loop that waits for events and calls back.
///
///     let loop = try EventLoop()
///     let timer = LoopTimer(loop: loop)
///     timer.start(after: .seconds(1)) { loop.stop() }
///     loop.run()
///     loop.close()
///
/// Each turn of the loop has three parts. The last part sends, in one batch, the output that the callbacks have queued:
///
///     ┌─▶ wait for events ──▶ callbacks: sockets, timers, posted work ──▶ closures from beforeWaiting ──┐
///     └─────────────────────────────────────────────────────────────────────────────────────────────────┘
///
/// Everything created on a loop belongs to the thread that calls ``run()``. Only ``post(_:)`` and the executors may be
/// used from other threads. A loop must be closed to free its memory.
public final class EventLoop {
    let raw: UnsafeMutablePointer<uv_loop_t>
    private let prepare: HandleBox<uv_prepare_t, EventLoop>
    private let check: HandleBox<uv_check_t, EventLoop>
    /// Active while the loop should check its sockets without waiting.
    private let idle: HandleBox<uv_idle_t, EventLoop>
    private let wake: HandleBox<uv_async_t, EventLoop>
    private let meter = TurnMeter()
    let inbox: LoopInbox
    /// Buffer into which all streams read. libuv delivers the bytes before it reads again.
    let slab: UnsafeMutableRawBufferPointer
    var readingTurns = ReadingTurns()
    private var beforeWait: [() -> Void] = []
    /// How often this turn has polled for more input (see `prepareToWait`), and the total number of callbacks at the
    /// last poll.
    private var looks = 0
    private var seenCalls: UInt64 = 0
    /// Maximum number of such checks in one turn. Without a limit, endless input could delay the gathered
    /// output forever.
    private static let looksLimit = 3
    private var isRunning = false
    private(set) var isShut = false
    private var isFree = false
    /// Whether a timer's callback is running. `LoopTimer.arm` then delays new timers by at least a millisecond.
    var isInTimer = false

    /// Runs actors on this loop's thread. Return it as the `unownedExecutor` of an actor.
    public let serialExecutor: LoopSerialExecutor
    /// Runs tasks on this loop's thread. Use it with `Task(executorPreference:)`.
    public let taskExecutor: LoopTaskExecutor

    /// Creates a loop. Fails if the process has no descriptors left (`EMFILE`). From now on the process
    /// ignores SIGPIPE.
    public init() throws(UVError) {
        // libuv writes without MSG_NOSIGNAL, so SIGPIPE must be ignored.
        coterie_ignore_broken_pipes()
        let loop = UnsafeMutablePointer<uv_loop_t>.allocate(capacity: 1)
        let status = uv_loop_init(loop)
        guard status >= 0 else {
            loop.deallocate()
            throw UVError(code: status)
        }
        do throws(UVError) {
            wake = try HandleBox(raw: loop) { loop, pointer in
                uv_async_init(loop, pointer) { handle in HandleBox<uv_async_t, EventLoop>.owner(handle)?.drainInbox() }
            }
        } catch {
            uv_loop_close(loop)
            loop.deallocate()
            throw error
        }
        // The next three calls cannot fail.
        prepare = try HandleBox(raw: loop) { uv_prepare_init($0, $1) }
        check = try HandleBox(raw: loop) { uv_check_init($0, $1) }
        idle = try HandleBox(raw: loop) { uv_idle_init($0, $1) }
        raw = loop
        slab = .allocate(byteCount: 256 << 10, alignment: 16)
        inbox = LoopInbox(wake: wake.raw)
        serialExecutor = LoopSerialExecutor(inbox)
        taskExecutor = LoopTaskExecutor(inbox)
        loop.pointee.data = Unmanaged.passUnretained(meter).toOpaque()
        prepare.attach(self)
        check.attach(self)
        idle.attach(self)
        wake.attach(self)
        uv_prepare_start(prepare.raw) { HandleBox<uv_prepare_t, EventLoop>.owner($0)?.prepareToWait() }
        // `HandleBox.owner` counts every callback as input for the turn meter. This hook is not input, so undo the
        // count.
        uv_check_start(check.raw) { HandleBox<uv_check_t, EventLoop>.owner($0)?.meter.uncount() }
        // Unreference the other handles, so that only `wake` keeps the loop running. Thanks to `wake`, the loop waits
        // for posted work even when nothing else is open.
        for handle in [prepare.handle, check.handle, idle.handle] { uv_unref(handle) }
    }

    deinit {
        // Work on the thread pool that ``close()`` did not wait for may still write to the loop's memory. In that case,
        // do not free it.
        if isFree { raw.deallocate() }
        slab.deallocate()
    }

    /// Nanoseconds since the system started, including time in suspension (CLOCK_BOOTTIME).
    public var now: MonotonicTime { EventLoop.clock() }

    public static func clock() -> MonotonicTime {
        var time = timespec()
        clock_gettime(CLOCK_BOOTTIME, &time)
        return MonotonicTime(nanoseconds: UInt64(time.tv_sec) &* 1_000_000_000 &+ UInt64(time.tv_nsec))
    }

    /// Whether the caller is on the thread that is running the loop.
    public var isOnLoop: Bool { inbox.isOnLoop }

    /// Runs the loop until ``stop()``. May be called again afterwards, but not from within itself. Does nothing on a
    /// closed loop.
    public func run() {
        precondition(!isRunning, "the loop runs already")
        guard !isShut else { return }
        isRunning = true
        inbox.enter()
        meter.begin()
        // The inbox may contain work from before the start.
        drainInbox()
        uv_run(raw, UV_RUN_DEFAULT)
        // Send the output that the last turn has queued.
        endTurn()
        uv_run(raw, UV_RUN_NOWAIT)
        meter.end()
        inbox.leave()
        isRunning = false
    }

    /// Makes ``run()`` return after the current turn. If the loop is not running, the next ``run()`` returns after one
    /// turn without waiting. Call it on the loop's thread.
    public func stop() { uv_stop(raw) }

    /// Runs `body` on the loop's thread soon. May be called from any thread. After the loop is closed,
    /// `body` is dropped.
    public func post(_ body: @escaping @Sendable () -> Void) { inbox.post(body) }

    /// Runs `body` once, after all callbacks of this turn and before the loop waits again. Use it to send a turn's
    /// output in one batch.
    public func beforeWaiting(_ body: @escaping () -> Void) {
        guard !isShut else { return }
        beforeWait.append(body)
    }

    /// The longest time for which callbacks have blocked the loop in the last one to two minutes.
    public var longestTurn: TimeSpan { meter.longestTurn(now: now) }

    /// A histogram of how long callbacks have blocked the loop in each turn since the loop was created.
    public var turns: Histogram { meter.turns }

    private func drainInbox() { inbox.drain() }

    /// Runs before the loop waits. If output is queued and input has just arrived, it polls for more input first,
    /// instead of ending the turn. So on a busy machine, many small turns become a few large ones that share messages,
    /// disk syncs and wake-ups. Each poll costs one system call.
    private func prepareToWait() {
        meter.uncount()
        if !beforeWait.isEmpty, meter.calls != seenCalls, looks < EventLoop.looksLimit {
            looks += 1
            seenCalls = meter.calls
            uv_idle_start(idle.raw) { _ in }
            return
        }
        uv_idle_stop(idle.raw)
        looks = 0
        endTurn()
        seenCalls = meter.calls
    }

    private func endTurn() {
        // The closures may add more closures. Run those now too, but limit the rounds, so that input is not
        // delayed forever.
        var rounds = 0
        while !beforeWait.isEmpty, rounds < 16 {
            let bodies = beforeWait
            beforeWait = []
            for body in bodies { body() }
            rounds += 1
        }
        let readers = readingTurns.next()
        for stream in readers.streams { stream.endRest() }
        // Wake the loop again, so that the remaining closures and paused streams run after the next poll of the
        // sockets.
        if !beforeWait.isEmpty || readers.hasMore { uv_async_send(wake.raw) }
        meter.end()
        // Refresh libuv's cached time, from which it computes how long to wait. The cache dates from the start of the
        // turn, so after a long turn timers would be late.
        uv_update_time(raw)
    }

    /// Runs `work` on libuv's thread pool, and then `then` on the loop. Does nothing on a closed loop.
    public func blocking<T: Sendable>(_ work: @escaping @Sendable () -> T, then: @escaping (T) -> Void) {
        guard !isShut else { return }
        let request = WorkRequest(work, then)
        let pointer = UnsafeMutablePointer<uv_work_t>.allocate(capacity: 1)
        pointer.pointee.data = Unmanaged.passRetained(request as PoolRequest).toOpaque()
        let status = uv_queue_work(raw, pointer) { pointer in
            guard let data = pointer?.pointee.data else { return }
            Unmanaged<PoolRequest>.fromOpaque(data).takeUnretainedValue().perform()
        } _: { pointer, _ in
            guard let pointer, let data = pointer.pointee.data else { return }
            TurnMeter.of(pointer.pointee.loop)?.begin()
            let request = Unmanaged<PoolRequest>.fromOpaque(data).takeRetainedValue()
            pointer.deallocate()
            request.finish()
        }
        // libuv refuses only invalid arguments.
        precondition(status == 0, "uv_queue_work")
    }

    /// Suspends the caller for `span`. Call it on the loop's thread. Cancellation does not shorten the wait, and it
    /// never ends if the loop is closed before.
    nonisolated(nonsending) public func sleep(_ span: TimeSpan) async {
        precondition(isOnLoop, "this runs on the loop's thread only")
        // The continuation is unchecked, because a loop may close while tasks sleep, and the runtime would print a
        // warning for each.
        await withUnsafeContinuation { continuation in
            let timer = LoopTimer(loop: self)
            timer.start(after: span) {
                timer.close()
                continuation.resume()
            }
        }
    }

    /// Closes the loop and everything that is still open on it, without callbacks; only a pending connection attempt
    /// fails with `ECANCELED`. Waits up to a second for work on the thread pool, and still delivers its results. Posted
    /// work that has not run is dropped. Call it after ``run()`` has returned, on the same thread.
    public func close() {
        precondition(!isRunning, "the loop runs")
        guard !isShut else { return }
        isShut = true
        inbox.enter()
        inbox.shut()
        beforeWait = []
        readingTurns = ReadingTurns()
        prepare.close()
        check.close()
        idle.close()
        wake.close()
        uv_walk(raw, { handle, _ in if let handle { HandleContext.closeLeftOver(handle) } }, nil)
        let deadline = now + .seconds(1)
        while uv_run(raw, UV_RUN_NOWAIT) != 0, now < deadline {
            var descriptor = pollfd(fd: uv_backend_fd(raw), events: Int16(POLLIN), revents: 0)
            poll(&descriptor, 1, 10)
        }
        isFree = uv_loop_close(raw) == 0
        inbox.leave()
    }
}

/// A piece of work for the thread pool. Only one thread uses it at a time: first the loop's thread, then a pool thread,
/// then the loop's thread again.
private class PoolRequest {
    func perform() {}
    func finish() {}
}

private final class WorkRequest<T: Sendable>: PoolRequest {
    private let work: @Sendable () -> T
    private let then: (T) -> Void
    private var result: T?

    init(_ work: @escaping @Sendable () -> T, _ then: @escaping (T) -> Void) {
        self.work = work
        self.then = then
    }

    override func perform() { result = work() }
    override func finish() { if let result { then(result) } }
}
