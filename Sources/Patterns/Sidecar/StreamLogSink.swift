// Sends syslog messages or JSON lines over TCP. Neither protocol has replies, so ``StreamDelivery`` decides what has
// arrived. This class carries out its actions.
import EventLoop
import Glibc
import Model
import PatternKit

final class StreamLogSink: LogSink {
    private static let connectTimeout: TimeSpan = .seconds(5)
    /// How long a host may leave bytes unacknowledged although it has room for them.
    private static let silenceMilliseconds: UInt32 = 60_000

    private let loop: EventLoop
    private let target: LogTarget
    private let report: Report
    private let store: (([LogRecord]) -> Void)?
    private let timer: LoopTimer
    private var delivery: StreamDelivery
    private var attempt: ConnectAttempt?
    private var stream: ByteStream?
    private var abandoned: ByteStream?
    private var probe: ServerProbe?
    private var prompt: ConnectAttempt?
    /// The batch for which a connection is being opened.
    private var firstBatch: [UInt8]?
    /// The batches of the last attempt.
    private var kept: [[UInt8]] = []
    private var isClosed: Bool = false
    private(set) var dropped: (count: Int, why: String)?

    let batchBytes: Int = 128 << 10
    var onReady: (() -> Void)?
    var onArrived: ((Int) -> Void)?
    var onLost: (() -> Void)?

    /// - Parameter store: takes the records that are given up; nil where there is no log store.
    init(
        loop: EventLoop, target: LogTarget, grace: TimeSpan, seed: UInt64, store: (([LogRecord]) -> Void)?,
        report: @escaping Report
    ) {
        self.loop = loop
        self.target = target
        self.store = store
        self.report = report
        timer = LoopTimer(loop: loop)
        delivery = StreamDelivery(hasStore: store != nil, grace: grace, seed: seed)
        connect()
    }

    var isReady: Bool { !isClosed && delivery.isReady && stream?.isCongested != true }
    var failure: String? { delivery.failure(now: loop.now) }

    func send(_ batch: [UInt8]) {
        // The copy has the exact size, because the pipeline's buffer has much spare capacity.
        if delivery.isLastAttempt { kept.append(batch.withUnsafeBufferPointer { Array($0) }) }
        if let stream { stream.write(batch) } else { firstBatch = batch }
        for action in delivery.sent(bytes: batch.count, now: loop.now) { perform(action) }
    }

    func flush() { delivery.sentAll() }

    func close() {
        isClosed = true
        onReady = nil
        onArrived = nil
        onLost = nil
        timer.close()
        probe.take()?.close()
        disconnect()
    }

    private func handle(_ event: (inout StreamDelivery, MonotonicTime) -> [StreamDelivery.Action]) {
        let wasReady: Bool = isReady
        for action in event(&delivery, loop.now) where !isClosed { perform(action) }
        if delivery.isIdle, !isClosed { timer.stop() }
        if isReady, !wasReady { onReady?() }
    }

    private func perform(_ action: StreamDelivery.Action) {
        switch action {
        case .connect: connect()
        case .halfClose: stream?.shutdown()
        case .close: disconnect()
        case .probe:
            probe?.close()
            probe = ServerProbe(loop: loop, endpoint: target.endpoint) { [weak self] in self?.delivery.probed($0) }
        case .prompt:
            prompt = ConnectAttempt(loop: loop, to: target.endpoint, timeout: Self.connectTimeout) {
                if case .success(let stream) = $0 { stream.close() }
            }
        case .abandon:
            abandoned = stream.take()
            abandoned?.onEnd = nil
            abandoned?.onClose = { [weak self] _ in self?.handle { $0.abandonedConnectionEnded(now: $1) } }
        case .delivered(let count):
            kept = []
            onArrived?(count)
        case .resend: onLost?()
        case .giveUp(let count): giveUp(batches: count)
        case .report(let text): report("sidecar: \(target) \(text)")
        }
    }

    private func connect() {
        timer.start(every: .milliseconds(100)) { [weak self] in self?.tick() }
        attempt = ConnectAttempt(loop: loop, to: target.endpoint, timeout: Self.connectTimeout) { [weak self] result in
            switch result {
            case .success(let stream): self?.connected(stream)
            case .failure(let error): self?.handle { $0.couldNotConnect(error.message, now: $1) }
            }
        }
    }

    private func connected(_ stream: ByteStream) {
        self.stream = stream
        stream.onEnd = { [weak self] in
            self?.observe()
            self?.ended(error: nil)
        }
        stream.onClose = { [weak self] error in self?.ended(error: error.map { "\($0)" } ?? "closed") }
        stream.onDrain = { [weak self] in if self?.isReady == true { self?.onReady?() } }
        stream.resumeReading()
        if let batch = firstBatch.take() { stream.write(batch) }
        handle { $0.connected(now: $1) }
    }

    private func ended(error: String?) { handle { $0.ended(error: error, now: $1) } }

    private func disconnect() {
        attempt.take()?.cancel()
        prompt.take()?.cancel()
        stream.take()?.close()
        abandoned.take()?.close()
        firstBatch = nil
        kept = []
    }

    private func tick() {
        // A close that has already come must not pass for the answer to a half-close.
        guard stream?.hasUnreadInput != true else { return }
        if isHostSilent { return ended(error: "its host does not answer") }
        let before: Int = delivery.acknowledged
        observe()
        // A stopping sidecar keeps waiting while the server takes bytes.
        if delivery.acknowledged > before { onArrived?(0) }
        handle { $0.tick(now: $1) }
    }

    private func observe() {
        var inKernel: Int32 = 0
        guard let stream, let descriptor = stream.descriptor, ioctl(descriptor, UInt(TIOCOUTQ), &inKernel) == 0 else {
            return
        }
        delivery.observe(unacknowledged: stream.queuedBytes + Int(inKernel))
    }

    /// Ends the connections that are never half-closed, on which the kernel would retransmit for a quarter of an hour.
    private var isHostSilent: Bool {
        var info = tcp_info()
        var size = socklen_t(MemoryLayout<tcp_info>.size)
        guard let descriptor = stream?.descriptor,
            getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &size) == 0
        else { return false }
        return info.tcpi_retransmits >= 5 && info.tcpi_last_ack_recv >= Self.silenceMilliseconds
    }

    private func giveUp(batches: Int) {
        let records: [LogRecord] = kept.prefix(batches).flatMap {
            LogRecord.records(in: $0, isSyslog: target.kind == .syslog)
        }
        let place: String = store == nil ? "" : "; read them with coterie logs --stored"
        let why: String = "it did not confirm them in three attempts" + place
        dropped = ((dropped?.count ?? 0) + records.count, why)
        report("sidecar: \(records.count) lines may be lost for \(target): \(why)")
        store?(records)
        onArrived?(batches)
    }
}
