// A leaf of a pool: waits at the root for a job, is a ``GatherLeaf`` of that job until it is over, and waits for the next.
import PatternKit
import Client
import EventLoop
import Model
import ScatterCore
import Scheduling
import Wire

public final class GatherPoolLeaf: SuppliedContainer {
    /// An idle leaf that hears nothing for this long connects again. The root says something each second.
    static let silence = TimeSpan.seconds(10)

    private let loop: EventLoop
    private let client: ClusterClient
    /// Reads the words of a leaf's container, as `Expansion.gather` writes them.
    private let options: ([String]) throws(CoterieError) -> GatherLeafOptions
    private let report: Report
    private let timer: LoopTimer
    private var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
    private var waiting: RawStream?
    private var leaf: GatherLeaf?
    private var outage = Outage()
    private var isStopping = false

    public var onExit: ((Int32) -> Void)?

    public init(
        loop: EventLoop, client: ClusterClient, report: @escaping Report = reportToStandardError,
        options: @escaping ([String]) throws(CoterieError) -> GatherLeafOptions
    ) {
        self.loop = loop
        self.client = client
        self.options = options
        self.report = report
        timer = LoopTimer(loop: loop)
    }

    public func start() throws(CoterieError) { dial() }

    public func stop(_ done: @escaping () -> Void) {
        isStopping = true
        timer.close()
        waiting?.close()
        waiting = nil
        leaf?.stop {}
        let exit = onExit
        onExit = nil
        exit?(0)
        done()
    }

    private func dial() {
        guard !isStopping else { return }
        leaf = nil
        client.dial(GatherPoolOptions.leafService, timeout: .seconds(30)) { [weak self] result in
            guard let self, !isStopping else { return }
            switch result {
            case .success(let stream): connected(stream)
            case .failure(let error):
                if outage.add(error) { report("leaf: cannot reach the pool: \(error.message); tried again") }
                timer.start(after: .milliseconds(500)) { [weak self] in self?.dial() }
            }
        }
    }

    private func connected(_ stream: RawStream) {
        if outage.end() { report("leaf: the pool answers") }
        waiting = stream
        decoder = FrameDecoder(limit: GatherLimits.messageBytes)
        let lost = { [weak self] in self?.lost(stream) ?? () }
        stream.start(onBytes: { [weak self] in self?.received($0, stream) }, onEnd: lost, onClose: { _ in lost() })
        timer.start(after: GatherPoolLeaf.silence, lost)
    }

    private func lost(_ stream: RawStream) {
        guard waiting === stream else { return }
        waiting = nil
        stream.close()
        timer.start(after: .milliseconds(100)) { [weak self] in self?.dial() }
    }

    private func received(_ bytes: ArraySlice<UInt8>, _ stream: RawStream) {
        guard waiting === stream else { return }
        timer.start(after: GatherPoolLeaf.silence) { [weak self] in self?.lost(stream) }
        decoder.feed(bytes)
        while let frame = try? decoder.next(), let message = try? GatherMessage(frame) {
            guard case .employ(let words) = message else { continue }
            // The root says nothing more until this leaf has greeted it.
            return work(words, stream)
        }
    }

    private func work(_ words: [String], _ stream: RawStream) {
        waiting = nil
        timer.stop()
        let transport = OneStreamTransport(stream, loop: loop)
        do throws(CoterieError) {
            let leaf = GatherLeaf(loop: loop, options: try options(words), transport: transport, report: report)
            self.leaf = leaf
            // A second call means that the connection is lost, and the job with it.
            transport.onSecondDial = { [weak leaf] in leaf?.stop {} }
            leaf.onExit = { [weak self] _ in self?.loop.beforeWaiting { self?.dial() } }
            try leaf.start()
        } catch {
            report("leaf: \(error)")
            stream.close()
            timer.start(after: .seconds(1)) { [weak self] in self?.dial() }
        }
    }
}

/// Gives a leaf the connection that it has already.
private final class OneStreamTransport: GatherTransport {
    private var stream: RawStream?
    private let loop: EventLoop
    var onSecondDial: (() -> Void)?

    init(_ stream: RawStream, loop: EventLoop) {
        self.stream = stream
        self.loop = loop
    }

    func dial(_ service: String, timeout: TimeSpan, then: @escaping (Result<any GatherStream, CoterieError>) -> Void) {
        loop.beforeWaiting { [self] in
            if let stream {
                self.stream = nil
                then(.success(stream))
            } else {
                onSecondDial?()
            }
        }
    }

    func listen(
        _ service: String, onConnection: @escaping (any GatherStream) -> Void, then: @escaping (CoterieError?) -> Void
    ) {
        loop.beforeWaiting { then(CoterieError(.badInput, "a leaf offers no service")) }
    }

    func command(_ command: SchedulingCommand, then: @escaping (Result<SchedulingResult, CoterieError>) -> Void) {
        loop.beforeWaiting { then(.failure(CoterieError(.badInput, "a leaf gives no commands"))) }
    }

    func record(_ lines: String, gather: String, then: @escaping (CoterieError?) -> Void) {
        loop.beforeWaiting { then(CoterieError(.notFound, "no node keeps records of attempts")) }
    }

    func gather(_ id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) {
        loop.beforeWaiting { then(.failure(CoterieError(.badInput, "a leaf asks nothing"))) }
    }

    func close() {
        stream?.close()
        stream = nil
    }
}
