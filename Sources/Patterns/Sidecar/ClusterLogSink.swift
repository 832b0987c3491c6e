// Sends log entries to the log store of the pod's node: `--to coterie:`. The store discards duplicate lines, so a batch
// is simply repeated until it is confirmed.
import CentralLogs
import Client
import EventLoop
import Model
import PatternKit
import Wire

final class ClusterLogSink: LogSink {
    private let loop: EventLoop
    private let store: StoreClient
    private let report: Report
    private var isSending = false
    private var isClosed = false
    private(set) var failure: String?

    var onReady: (() -> Void)?
    var onArrived: ((Int) -> Void)?
    var onLost: (() -> Void)?
    var isReady: Bool { !isSending && !isClosed }

    init(loop: EventLoop, client: ClusterClient, report: @escaping Report) {
        self.loop = loop
        self.report = report
        store = StoreClient(
            loop: loop, client: client, service: LogService.write, speaking: LogService.streams,
            timeout: LogService.timeout)
    }

    func send(_ batch: [UInt8]) {
        isSending = true
        loop.spawn { [self] in
            for part in StoredLogLine.batches(of: batch) { await deliver(part) }
            isSending = false
            onArrived?(1)
            onReady?()
        }
    }

    private func deliver(_ entries: [UInt8]) async {
        var isDown = false
        while !isClosed {
            do {
                _ = try await store.send(LogService.Verb.store.request(entries))
                if isDown { report("sidecar: coterie: is there again") }
                failure = nil
                return
            } catch {
                if !isDown, !isClosed { report("sidecar: coterie: is down: \(error); reading waits for it") }
                (isDown, failure) = (true, "\(error)")
                await loop.sleep(.milliseconds(500))
            }
        }
    }

    func close() {
        isClosed = true
        onReady = nil
        onArrived = nil
        store.close()
    }
}

extension LogRecord {
    /// Appends the record as a ``CentralLogs/StoredLogLine``. `offset` is the position of the record's first part in its
    /// file.
    func appendEntry(offset: UInt64, to out: inout [UInt8]) {
        let parsed: UInt64? = LogTime.nanoseconds(time) ?? LogTime.nanoseconds(LogRecord.now())
        var writer = ByteWriter(capacity: message.count + 64)
        StoredLogLine(
            time: min(parsed ?? 0, UInt64(Int64.max)), offset: offset,
            stream: stream == "stdout" ? .stdout : stream == "stderr" ? .stderr : .file, container: container,
            text: message[...]
        ).encode(into: &writer)
        out += writer.bytes
    }
}
