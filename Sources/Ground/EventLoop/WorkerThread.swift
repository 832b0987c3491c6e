// A thread for blocking work, such as writing to the disk.
import CPlatform
import Glibc

/// A thread that executes blocking work in order. The results are delivered on the loop. The thread lives
/// until ``stop()``.
///
/// Sendable, because the lock protects the queue, and the rest never changes after `init`.
public final class WorkerThread: @unchecked Sendable {
    private let lock: UnsafeMutablePointer<pthread_mutex_t>
    private let condition: UnsafeMutablePointer<pthread_cond_t>
    private let inbox: LoopInbox
    private var queue: [@Sendable () -> Void] = []
    private var isStopping = false
    /// Whether the thread is waiting for `condition`. Only then is it worth a system call to wake it.
    private var isIdle = false
    private var thread: pthread_t = 0
    private var isJoined = false

    /// Starts the thread. `name` appears in the system's tools and is cut to 15 bytes.
    public init(loop: EventLoop, name: String) throws(UVError) {
        inbox = loop.inbox
        lock = .allocate(capacity: 1)
        condition = .allocate(capacity: 1)
        pthread_mutex_init(lock, nil)
        pthread_cond_init(condition, nil)
        let context = Unmanaged.passRetained(self).toOpaque()
        let status = pthread_create(
            &thread, nil,
            { context in
                guard let context else { return nil }
                Unmanaged<WorkerThread>.fromOpaque(context).takeRetainedValue().work()
                return nil
            }, context)
        guard status == 0 else {
            Unmanaged<WorkerThread>.fromOpaque(context).release()
            throw UVError(errno: status)
        }
        coterie_name_thread(thread, String(name.prefix(15)))
    }

    deinit {
        pthread_cond_destroy(condition)
        pthread_mutex_destroy(lock)
        condition.deallocate()
        lock.deallocate()
    }

    private func work() {
        while true {
            pthread_mutex_lock(lock)
            while queue.isEmpty && !isStopping {
                isIdle = true
                pthread_cond_wait(condition, lock)
            }
            isIdle = false
            let batch = queue
            queue = []
            pthread_mutex_unlock(lock)
            if batch.isEmpty { return }
            for item in batch { item() }
        }
    }

    /// Executes `work` on the thread, then `then` on the loop. Call it on the loop's thread. Does nothing after
    /// ``stop()``. If the loop is not running, the result waits until it runs again, or is dropped with it.
    public func submit<T: Sendable>(_ work: @escaping @Sendable () -> T, then: @escaping (T) -> Void) {
        let answer = LoopBound(then)
        let inbox = self.inbox
        pthread_mutex_lock(lock)
        if isStopping {
            pthread_mutex_unlock(lock)
            return
        }
        queue.append {
            let value = work()
            inbox.post { answer.take()?(value) }
        }
        let wake = isIdle
        isIdle = false
        pthread_mutex_unlock(lock)
        // Signal after unlocking. Otherwise the thread would wake up only to wait for the lock.
        if wake { pthread_cond_signal(condition) }
    }

    /// Finishes the submitted work and ends the thread. Blocks until then, so do not call it from the work itself.
    public func stop() {
        pthread_mutex_lock(lock)
        isStopping = true
        pthread_cond_signal(condition)
        let join = !isJoined
        isJoined = true
        pthread_mutex_unlock(lock)
        if join { pthread_join(thread, nil) }
    }
}

/// Lets a non-Sendable value that belongs to the loop pass through other threads and back. The value is stored and
/// taken out on the loop's thread, so it is normally not freed on another thread. That can happen only after the loop
/// is closed, which is safe, because all the loop's handles are closed by then.
final class LoopBound<Value>: @unchecked Sendable {
    private var value: Value?
    init(_ value: Value) { self.value = value }

    /// Returns the value, and nil the second time. Call it on the loop's thread.
    func take() -> Value? {
        defer { value = nil }
        return value
    }
}
