// Sends batches of encoded log records to a server. A sink reports which batches have certainly arrived. After a broken
// connection, the pipeline reads the log files again from the last position that has arrived. So the log files are the
// only buffer, apart from the ``ResendWindow`` of a TCP sink.
import PatternKit
import EventLoop
import Glibc
import Model

/// The connection to a log server. All calls are made on the event loop. There are no callbacks after ``close()``.
protocol LogSink: AnyObject {
    /// True while the sink accepts another batch.
    var isReady: Bool { get }
    /// Called when `isReady` has become true.
    var onReady: (() -> Void)? { get set }
    /// Called with the number of batches that have newly arrived, not counting those that the sink resent by itself.
    /// Batches arrive in the order in which they were sent.
    var onArrived: ((Int) -> Void)? { get set }
    /// Called when all batches that have not arrived are lost, and must be sent again.
    var onLost: (() -> Void)? { get set }
    /// The size of the batches that suit the sink.
    var batchBytes: Int { get }
    /// True while a request is open and the server has not failed so far. A stopping sidecar keeps waiting then,
    /// because the request has a deadline of its own.
    var isAwaitingAnswer: Bool { get }
    /// How many of the records that were reported as arrived the server will never have, and why the last of them.
    var dropped: (count: Int, why: String)? { get }
    /// True while the sink must resend batches that it has already reported as arrived, because a connection broke.
    var owesBatches: Bool { get }
    /// Why batches do not arrive at present; nil if they do.
    var failure: String? { get }
    /// Call this only while `isReady` is true.
    func send(_ batch: [UInt8])
    func close()
}

extension LogSink {
    /// The default batch size. With one batch in flight, throughput is the batch size divided by the round trip, so
    /// batches should be large. Servers commonly accept up to 1 MiB.
    var batchBytes: Int { 512 << 10 }
    var isAwaitingAnswer: Bool { false }
    var dropped: (count: Int, why: String)? { nil }
    var owesBatches: Bool { false }
}

/// Sends syslog messages or JSON lines over TCP. Neither protocol has replies, so the sink must rely on what TCP knows.
/// A batch has arrived when the server's kernel has acknowledged its bytes (SIOCOUTQ), and the server's receive window
/// has returned to its full size. That does not prove that the server's process has read the bytes, so the last batches
/// are sent again after a broken connection.
final class StreamLogSink: LogSink {
    private let loop: EventLoop
    private let target: LogTarget
    private let report: Report
    private var attempt: ConnectAttempt?
    private var stream: ByteStream?
    private let timer: LoopTimer
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(10))
    private var generator: SeededGenerator
    private var closed = false
    /// Why there is no connection; nil before the first failure, and while there is one.
    private var downReason: String?
    /// The bytes written to this connection, and the bytes that have arrived. `ends` has an element for each batch in
    /// flight: the byte count at which the batch ends, and a copy for resending. The copy is nil for a batch that is
    /// already being resent, because `resend` still holds that batch.
    private var written: UInt64 = 0
    private var arrivedBytes: UInt64 = 0
    private var ends = FIFO<(end: UInt64, batch: ResendWindow.Batch?)>()
    private var resend = ResendWindow()
    private var connectedAt: MonotonicTime = .zero
    private(set) var dropped: (count: Int, why: String)?
    private var readCheck: ReadCheck?
    /// Since when a batch has been in flight while none has arrived.
    private var awaitedSince: MonotonicTime = .zero
    private var lastWrite: MonotonicTime
    private var widestWindow = 0

    let batchBytes: Int = 128 << 10
    private static let queueLimit = 1 << 20
    private static let pendingLimit: UInt64 = 16 << 20

    var onReady: (() -> Void)?
    var onArrived: ((Int) -> Void)?
    var onLost: (() -> Void)?
    /// Called with the records that are given up.
    var onGivenUp: (([LogRecord]) -> Void)?
    /// Whether to open test connections to the server. See ``ReadCheck``.
    var checksReading: Bool = false

    init(loop: EventLoop, target: LogTarget, seed: UInt64, report: @escaping Report) {
        self.loop = loop
        self.target = target
        self.report = report
        timer = LoopTimer(loop: loop)
        generator = SeededGenerator(seed: seed)
        lastWrite = loop.now
        connect()
    }

    var isReady: Bool {
        guard let stream else { return false }
        return stream.queuedBytes < StreamLogSink.queueLimit && written - arrivedBytes < StreamLogSink.pendingLimit
    }

    var owesBatches: Bool { !resend.owed.isEmpty }

    var failure: String? {
        if let downReason { return downReason }
        if !ends.isEmpty, loop.now - awaitedSince > .seconds(30) { return "it does not read" }
        return readCheck?.hasFailed == true ? "it does not read, and leaves empty test connections open" : nil
    }

    func send(_ batch: [UInt8]) {
        // Keep an exact-size copy for resending, because the pipeline's buffer has spare capacity that would waste
        // memory.
        write(batch, keeping: ResendWindow.Batch(bytes: batch.withUnsafeBufferPointer { Array($0) }, sent: loop.now))
        poll()
    }

    private func write(_ bytes: [UInt8], keeping batch: ResendWindow.Batch?) {
        guard let stream else { return }
        written += UInt64(bytes.count)
        if ends.isEmpty { awaitedSince = loop.now }
        ends.append((written, batch))
        readCheck?.request()
        lastWrite = loop.now
        stream.write(bytes)
    }

    func close() {
        closed = true
        onReady = nil
        onArrived = nil
        onLost = nil
        timer.close()
        readCheck.take()?.close()
        attempt?.cancel()
        attempt = nil
        stream?.close()
        stream = nil
    }

    private func connect() {
        attempt = ConnectAttempt(loop: loop, to: target.endpoint, timeout: .seconds(5)) { [weak self] result in
            guard let self else { return }
            attempt = nil
            switch result {
            case .success(let stream): connected(stream)
            case .failure(let error): retry(error.message)
            }
        }
    }

    private func connected(_ stream: ByteStream) {
        if downReason != nil { report("sidecar: \(target) is there again") }
        downReason = nil
        self.stream = stream
        written = 0
        arrivedBytes = 0
        ends = FIFO()
        widestWindow = 0
        connectedAt = loop.now
        if checksReading, readCheck == nil {
            readCheck = ReadCheck(loop: loop, server: target.endpoint) { [weak self] in self?.renew() ?? false }
        }
        stream.onBytes = { _ in }
        stream.onEnd = { [weak self] in
            self?.poll()
            self?.broke("it closed the connection", wasReset: false)
        }
        stream.onClose = { [weak self] error in self?.broke(error.map { "\($0)" } ?? "closed", wasReset: error != nil) }
        stream.onDrain = { [weak self] in
            self?.poll()
            if self?.isReady == true { self?.onReady?() }
        }
        stream.resumeReading()
        let owed: FIFO<ResendWindow.Batch> = resend.owed
        if !owed.isEmpty { report("sidecar: the last lines go to \(target) again, because it may not have read them") }
        for index in 0..<owed.count { write(owed[index].bytes, keeping: nil) }
        poll()
        onReady?()
    }

    /// Closes the connection in order, and opens another. The server can still read what it has not, so nothing is
    /// resent that has arrived.
    private func renew() -> Bool {
        guard stream?.queuedBytes == 0 else { return false }
        stream.take()?.close()
        ends = FIFO()
        onLost?()
        connect()
        return true
    }

    private func broke(_ why: String, wasReset: Bool) {
        guard stream != nil else { return }
        stream?.close()
        stream = nil
        ends = FIFO()
        readCheck.take()?.close()
        let givenUp: [UInt8] = resend.broke(wasReset: wasReset, life: loop.now - connectedAt, now: loop.now)
            .flatMap(\.bytes)
        if !givenUp.isEmpty {
            let records: [LogRecord] = LogRecord.records(in: givenUp, isSyslog: target.kind == .syslog)
            let cause: String = "it resets each connection at once"
            let place: String = onGivenUp == nil ? "" : "; read them with coterie logs --stored"
            dropped = ((dropped?.count ?? 0) + records.count, cause + place)
            report("sidecar: \(givenUp.count) bytes of logs may be lost for \(target): \(cause)\(place)")
            onGivenUp?(records)
        }
        let spent: [UInt8] = resend.takeSpent().flatMap(\.bytes)
        if !spent.isEmpty {
            let place: String = onGivenUp == nil ? "" : "; if it lacks them, read them with coterie logs --stored"
            report("sidecar: \(spent.count) bytes of logs are not repeated again for \(target)\(place)")
            onGivenUp?(LogRecord.records(in: spent, isSyslog: target.kind == .syslog))
        }
        onLost?()
        retry(why)
    }

    private func retry(_ why: String) {
        guard !closed else { return }
        if downReason == nil { report("sidecar: \(target) is down: \(why); reading waits for it") }
        downReason = why
        timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.connect() }
    }

    /// Checks how many bytes have arrived.
    private func poll() {
        guard let stream, !ends.isEmpty, let descriptor = stream.descriptor else { return }
        let before = isReady
        var unacknowledged: Int32 = 0
        guard ioctl(descriptor, UInt(0x5411), &unacknowledged) == 0 else { return }  // SIOCOUTQ
        var unread = 0
        if let window = peerWindow(descriptor) {
            widestWindow = max(widestWindow, window)
            unread = widestWindow - window
        }
        // A shrunken receive window suggests unread bytes, but the server may also shrink it for other reasons. So half
        // a second after the last write, all acknowledged bytes count as read. That must be well before a load balancer
        // resets an idle connection, because only the repeats of batches that have arrived are limited.
        if loop.now - lastWrite > .milliseconds(500) { unread = 0 }
        let open = UInt64(stream.queuedBytes + Int(unacknowledged) + unread)
        arrivedBytes = max(arrivedBytes, written > open ? written - open : 0)
        var arrived = 0
        let awaited: Int = ends.count
        while let (end, batch) = ends.first, end <= arrivedBytes {
            ends.popFirst()
            if var batch {
                batch.sent = loop.now
                resend.arrived(batch, window: widestWindow)
                arrived += 1
            } else {
                resend.owedArrived(sent: loop.now, window: widestWindow)
            }
        }
        if arrived > 0 { backOff.reset() }
        if ends.count < awaited {
            awaitedSince = loop.now
            onArrived?(arrived)
        }
        if !ends.isEmpty { timer.start(after: .milliseconds(20)) { [weak self] in self?.poll() } }
        if !before && isReady { onReady?() }
    }

    /// The server's receive window: `tcpi_snd_wnd`, in Linux 5.4 and later. The kernel never changes its offset in
    /// `struct tcp_info`.
    private func peerWindow(_ descriptor: Int32) -> Int? {
        var info = [UInt32](repeating: 0, count: 64)
        var length = socklen_t(256)
        guard
            info.withUnsafeMutableBytes({ getsockopt(descriptor, Int32(IPPROTO_TCP), 11, $0.baseAddress, &length) })
                == 0, length >= 232
        else { return nil }
        return Int(info[228 / 4])
    }
}
