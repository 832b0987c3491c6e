// Asks the master for its replication offset after the application's writes. A replica that has reached that offset has
// those writes. All clients of an ambassador count as one application, because they are in the same pod.
import EventLoop
import Model

final class RedisOffsetProbe {
    /// The minimum time between two offset requests caused by writes, and separately between two caused by reads. While
    /// the offset is unknown, reads go to the master.
    private static let gap: TimeSpan = .milliseconds(10)

    private let loop: EventLoop
    private let timer: LoopTimer
    var clock: ReplicationClock
    /// The control connection to the master; nil while the master does not answer.
    private(set) var master: RedisControl?
    /// The value of `clock.writes` at the latest request that is still open.
    private var askedAfter: UInt64?
    private var nextForWrite: MonotonicTime = .zero
    private var nextForRead: MonotonicTime = .zero
    private var waiters: [() -> Void] = []
    /// Sessions that want to go back to reading from a replica. Each needs a master offset that was measured after its
    /// last read, so that the replica cannot show it older data. Only one request is open for these sessions at a time,
    /// and its reply serves every session whose last read preceded the request.
    private var returning = FIFO<(read: UInt64, resume: () -> Void)>()

    init(loop: EventLoop, maxLag: TimeSpan) {
        self.loop = loop
        timer = LoopTimer(loop: loop)
        clock = ReplicationClock(maxLag: maxLag)
    }

    func close() {
        timer.close()
        master = nil
        waiters = []
        returning = FIFO()
    }

    func use(master control: RedisControl?) {
        guard control !== master else { return }
        master = control
        askedAfter = nil
        let resumed: [(read: UInt64, resume: () -> Void)] = returning.takeAll()
        wake()
        for session in resumed { session.resume() }
    }

    /// Requests the offset after a write, without waiting for a read to need it. If the master fails afterwards, the
    /// offset is then already known, and replicas can keep serving reads.
    func askSoon() {
        guard master != nil, !timer.isActive, clock.required == nil, askedAfter != clock.writes else { return }
        guard loop.now >= nextForWrite else {
            return timer.start(at: nextForWrite) { [weak self] in self?.askAfterWrite() }
        }
        askAfterWrite()
    }

    /// Requests the master's offset for a read that needs it. If this returns true, `resume` is called when the master
    /// has answered or failed. False means that the master is down or was asked too recently.
    func waitForOffset(_ resume: @escaping () -> Void) -> Bool {
        guard master != nil else { return false }
        if askedAfter != clock.writes {
            guard loop.now >= nextForRead else { return false }
            nextForRead = loop.now + RedisOffsetProbe.gap
            ask()
        }
        waiters.append(resume)
        return true
    }

    /// Like ``waitForOffset(_:)``, but waits for an offset that was measured after the session's last read.
    func waitForOffset(afterRead read: UInt64, _ resume: @escaping () -> Void) -> Bool {
        guard master != nil else { return false }
        returning.append((read, resume))
        if returning.count == 1 { ask(forReturning: true) }
        return true
    }

    private func resumeReturning(upTo reads: UInt64) {
        let all: [(read: UInt64, resume: () -> Void)] = returning.takeAll()
        for session in all where session.read > reads { returning.append(session) }
        if !returning.isEmpty { ask(forReturning: true) }
        for session in all where session.read <= reads { session.resume() }
    }

    private func askAfterWrite() {
        nextForWrite = loop.now + RedisOffsetProbe.gap
        if clock.required == nil, askedAfter != clock.writes { ask() }
    }

    private func ask(forReturning: Bool = false) {
        guard let control = master else { return }
        let writes = clock.writes
        let reads: UInt64 = clock.reads
        askedAfter = writes
        control.ask(RedisReplicationInfo.request) { [weak self, weak control] result in
            guard let self, let control, control === master else { return }
            guard let info = (try? result.get())?.text.flatMap({ RedisReplicationInfo($0) }), info.role == .master
            else {
                return use(master: nil)
            }
            if askedAfter == writes { askedAfter = nil }
            clock.master(at: info.position, afterWrites: writes, afterReads: reads)
            if forReturning { resumeReturning(upTo: reads) }
            wake()
        }
    }

    private func wake() {
        let resumed = waiters
        waiters = []
        for resume in resumed { resume() }
    }
}
