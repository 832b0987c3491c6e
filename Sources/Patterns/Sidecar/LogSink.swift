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
    /// Called when more batches have arrived, with their number, in which owed ones do not count.
    /// Batches arrive in the order in which they were sent.
    var onArrived: ((Int) -> Void)? { get set }
    /// Called when all batches that have not arrived are lost, and must be sent again.
    var onLost: (() -> Void)? { get set }
    /// The size of the batches that suit the sink.
    var batchBytes: Int { get }
    /// True while a server that has not failed works on a request, which has a deadline of its own.
    var isAwaitingAnswer: Bool { get }
    /// True if the server has refused records for good.
    var hasDropped: Bool { get }
    /// True while the sink has batches to send again that it has reported as arrived.
    var owesBatches: Bool { get }
    /// Why batches do not arrive at present; nil if they do.
    var failure: String? { get }
    /// Call this only while `isReady` is true.
    func send(_ batch: [UInt8])
    func close()
}

extension LogSink {
    /// With one batch in flight, its size and the round trip limit the throughput. Servers commonly accept 1 MiB.
    var batchBytes: Int { 512 << 10 }
    var isAwaitingAnswer: Bool { false }
    var hasDropped: Bool { false }
    var owesBatches: Bool { false }
}

/// Sends syslog messages or JSON lines over TCP. Neither protocol has replies, so the sink must rely on what TCP knows:
/// a batch has arrived when the server's kernel has acknowledged its bytes (SIOCOUTQ), and the server's receive window
/// is wide again. That does not prove that its process has read them, so the last batches are sent again after a break.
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
    /// Bytes written to this connection, bytes that have arrived, and the end of each batch that has not arrived. The batch is
    /// nil for one that `resend` owes.
    private var written: UInt64 = 0
    private var arrivedBytes: UInt64 = 0
    private var ends = FIFO<(end: UInt64, batch: ResendWindow.Batch?)>()
    private var resend = ResendWindow()
    private var connectedAt: MonotonicTime = .zero
    private(set) var hasDropped: Bool = false
    private var lastWrite: MonotonicTime
    private var widestWindow = 0

    let batchBytes: Int = 128 << 10
    private static let queueLimit = 1 << 20
    private static let pendingLimit: UInt64 = 16 << 20

    var onReady: (() -> Void)?
    var onArrived: ((Int) -> Void)?
    var onLost: (() -> Void)?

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
        downReason ?? (!ends.isEmpty && loop.now - lastWrite > .seconds(30) ? "it does not read" : nil)
    }

    func send(_ batch: [UInt8]) {
        // The copy lacks the spare capacity of the pipeline's buffer.
        write(batch, keeping: ResendWindow.Batch(bytes: batch.withUnsafeBufferPointer { Array($0) }, sent: loop.now))
        poll()
    }

    private func write(_ bytes: [UInt8], keeping batch: ResendWindow.Batch?) {
        guard let stream else { return }
        written += UInt64(bytes.count)
        ends.append((written, batch))
        lastWrite = loop.now
        stream.write(bytes)
    }

    func close() {
        closed = true
        onReady = nil
        onArrived = nil
        onLost = nil
        timer.close()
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

    private func broke(_ why: String, wasReset: Bool) {
        guard stream != nil else { return }
        stream?.close()
        stream = nil
        ends = FIFO()
        let givenUp: Int = resend.broke(wasReset: wasReset, life: loop.now - connectedAt, now: loop.now)
        if givenUp > 0 {
            hasDropped = true
            report("sidecar: \(givenUp) bytes of logs may be lost for \(target): it resets each connection at once")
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
        // The server may also have other reasons for a smaller window. So bytes that were acknowledged two seconds ago
        // count as read.
        if loop.now - lastWrite > .seconds(2) { unread = 0 }
        let open = UInt64(stream.queuedBytes + Int(unacknowledged) + unread)
        arrivedBytes = max(arrivedBytes, written > open ? written - open : 0)
        var arrived = 0
        let awaited: Int = ends.count
        while let (end, batch) = ends.first, end <= arrivedBytes {
            ends.popFirst()
            if let batch {
                resend.arrived(batch, window: widestWindow)
                arrived += 1
            } else {
                resend.owedArrived(sent: connectedAt, window: widestWindow)
            }
        }
        if arrived > 0 { backOff.reset() }
        if ends.count < awaited { onArrived?(arrived) }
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
