// A leaf pod of a standing service (a scatter-gather service whose shards keep running and answer requests). It runs a
// range of the service's shards, passes each request from a root to them, and returns their answers in batches. A
// request thus costs one frame to and from each leaf pod, and one pipe write and read for each shard.
import Client
import EventLoop
import Model
import PatternKit
import Protocol
import Transport
import Wire

public struct StandingLeafOptions: Sendable {
    public var layout: StandingLayout
    /// The number of this leaf, from 0.
    public var index: Int
    public var command: String
    public var listen: SocketAddress
    /// The address of the readiness probe, on which the leaf listens only while all its shards are serving.
    public var ready: SocketAddress?
    public var setup: String?
    public var warmup: String?
    public var usesFrames = false
    public var usesTags: Bool = false
    public var shardTimeout = TimeSpan.seconds(60)
    /// A directory with files for the working directories.
    public var files: String?
    /// False with `--no-strict`.
    public var isStrict: Bool = true

    public init(layout: StandingLayout, index: Int, command: String, listen: SocketAddress) {
        self.layout = layout
        self.index = index
        self.command = command
        self.listen = listen
    }
}

public final class StandingLeaf: SuppliedContainer, ProgressSource {
    /// How long all shards must have been serving before the pod is ready. A broken command exits within this time, so
    /// its pod never becomes ready.
    static let settling = TimeSpan.milliseconds(250)
    static let rootSilence = TimeSpan.seconds(30)
    static let rootLimit = 2_048

    public var onExit: ((Int32) -> Void)?
    public var activeNotices: ActiveNotices { shards.lazy.compactMap(\.problem).first.map { [.failed: $0] } ?? [:] }
    public var flows: [FlowAccount] { [counter.account] }

    private let loop: EventLoop
    private let options: StandingLeafOptions
    private let report: Report
    private let (readiness, sweeper): (LoopTimer, LoopTimer)
    private let counter: FlowCounter = FlowCounter("shards", unit: "requests", policy: .backlogOnly)
    private var scratch: String?
    private var shards: [StandingShard] = []
    private var (listener, readyListener): (Listener?, Listener?)
    private var roots: [ObjectIdentifier: (link: FrameLink, heard: MonotonicTime)] = [:]

    public init(loop: EventLoop, options: StandingLeafOptions, report: @escaping Report = reportToStandardError) {
        self.loop = loop
        self.options = options
        self.report = report
        (readiness, sweeper) = (LoopTimer(loop: loop), LoopTimer(loop: loop))
    }

    public func start() throws(CoterieError) {
        guard (0..<options.layout.pods).contains(options.index) else {
            throw CoterieError(
                .badInput,
                "leaf \(options.index) has no shards, because the service has \(options.layout.pods) leaves",
                hint: "change parallel or service.replicas in the manifest instead of scaling the StatefulSet")
        }
        let scratch: String = try makeScratch(in: environmentVariable("TMPDIR") ?? "/tmp")
        self.scratch = scratch
        for number in options.layout.shards(ofLeaf: options.index) {
            let directory: String = try makeStandingDirectory(in: scratch, linking: options.files)
            shards.append(StandingShard(number, loop: loop, options: options, directory: directory, report: report))
        }
        listener = try openListener(loop: loop, at: options.listen, environment: .current)
        listener?.onConnection = { [weak self] in self?.accept($0) }
        for shard in shards {
            shard.onChange = { [weak self] in self?.updateReadiness() }
            shard.start()
        }
        sweeper.start(every: StandingLeaf.rootSilence / 3) { [weak self] in
            guard let self else { return }
            for root in roots.values where loop.now - root.heard > StandingLeaf.rootSilence { drop(root.link) }
        }
    }

    public func stop(_ done: @escaping () -> Void) {
        for timer in [readiness, sweeper] { timer.close() }
        for listener in [listener, readyListener] { listener?.close() }
        for root in roots.values { drop(root.link) }
        for shard in shards { shard.stop() }
        if let scratch { removeRecursively(scratch) }
        onExit?(0)
        done()
    }

    private func updateReadiness() {
        guard let address = options.ready, shards.allSatisfy({ $0.blocker == nil }) else {
            readiness.stop()
            readyListener?.close()
            readyListener = nil
            return
        }
        readiness.start(after: StandingLeaf.settling) { [weak self] in
            guard let self else { return }
            do throws(CoterieError) {
                readyListener = try openListener(loop: loop, at: address, environment: .current)
                readyListener?.onConnection = { $0.close() }
            } catch { report("\(error)") }
        }
    }

    private func accept(_ stream: ByteStream) {
        guard roots.count < StandingLeaf.rootLimit else { return stream.close() }
        let link = FrameLink(
            SecureStream(loop: loop, stream: stream, tls: nil),
            frameLimit: StandingLimits.requestBytes + 64 + 4 * shards.count)
        roots[ObjectIdentifier(link)] = (link, loop.now)
        link.onFrame = { [weak self, weak link] frame in if let link { self?.received(frame, from: link) } }
        link.onClose = { [weak self, weak link] _ in if let link { self?.drop(link) } }
        link.start()
        link.send(.welcome(total: options.layout.shards, shards: options.layout.shards(ofLeaf: options.index)))
    }

    private func drop(_ link: FrameLink) {
        link.close()
        roots[ObjectIdentifier(link)] = nil
    }

    private func received(_ frame: Frame, from link: FrameLink) {
        roots[ObjectIdentifier(link)]?.heard = loop.now
        switch try? StandingMessage(frame) {
        case .ping?: link.send(.ping)
        case .request(let id, let time, let routing, let body)?:
            let own: Range<Int> = options.layout.shards(ofLeaf: options.index)
            let numbers: [Int] = routing?.shards ?? Array(own)
            guard numbers.allSatisfy(own.contains) else { return drop(link) }
            let batch = AnswerBatch(id, shards: numbers.count, time: time, link: link, loop: loop)
            let now: MonotonicTime = loop.now
            for number in numbers {
                let request = StandingShard.Request(
                    body: body, deadline: now + time, time: time + (routing?.age ?? .zero),
                    returnAt: routing?.maxWait.map { now + $0 }
                ) { [counter] outcome in
                    switch outcome {
                    case .answered: counter.account.delivered += 1
                    case .failed(let reason), .returned(_, let reason): counter.account.fail(reason)
                    }
                    var answer = ShardAnswer(shard: number, outcome: outcome)
                    if routing == nil, case .returned(_, let reason) = outcome { answer.outcome = .failed(reason) }
                    batch.add(answer)
                }
                shards[number - own.lowerBound].submit(request)
            }
        case .welcome?, .answers?, nil: drop(link)
        }
    }
}

/// Collects the shards' answers to one request, so that they share a frame. It sends them when the last one has come,
/// or after a few milliseconds, so that a slow shard does not delay the others.
private final class AnswerBatch {
    private let id: UInt32
    private let linger: TimeSpan
    private let timer: LoopTimer
    private weak var link: FrameLink?
    private var missing: Int
    private var answers: [ShardAnswer] = []
    private var bytes = 0

    init(_ id: UInt32, shards: Int, time: TimeSpan, link: FrameLink, loop: EventLoop) {
        (self.id, self.link, missing) = (id, link, shards)
        (linger, timer) = (min(time / 10, .milliseconds(5)), LoopTimer(loop: loop))
    }

    func add(_ answer: ShardAnswer) {
        answers.append(answer)
        missing -= 1
        switch answer.outcome {
        case .answered(let body): bytes += body.count
        case .failed(let reason), .returned(_, let reason): bytes += reason.utf8.count
        }
        if missing == 0 || bytes >= 1 << 20 { return flush() }
        if answers.count == 1 { timer.start(after: linger) { self.flush() } }
    }

    private func flush() {
        timer.stop()
        link?.send(.answers(id, answers))
        answers = []
        bytes = 0
    }
}
