// The root of a scatter-gather job. Splits the input, gives shards to the leaves that ask, keeps one result for each
// shard, merges the results, and serves the output. ``GatherMachine`` makes the decisions; this class drives
// connections, files and timers. Leaves are handled in GatherRootLeaves.swift, clients in GatherRootClients.swift,
// results and the merge in ``GatherResults``.
import PatternKit
import EventLoop
import Glibc
import Model
import ScatterCore
import Scheduling
import Wire

public final class GatherRoot: SuppliedContainer {
    /// The stages of the job.
    enum Phase: Equatable {
        /// Shards are cut, given out and run.
        case running
        /// All shards are final, and their results are being merged.
        case merging
        /// The result is complete, and the client is taking it.
        case delivering(GatherEnd)
        /// The client needs nothing more, and the cluster is being told.
        case telling(GatherEnd)
        case told(GatherEnd)
    }

    let loop: EventLoop
    let options: GatherRootOptions
    let transport: any GatherTransport
    let report: Report
    var machine: GatherMachine
    private var sharder: Sharder
    var phase = Phase.running

    private var scratch = ""
    var spool: SegmentedSpool?
    var results: GatherResults?
    /// The input range of each shard.
    var ranges: [ShardRange] = []
    /// The number of input bytes that are still needed: those of unfinished shards, and those that do not form a whole
    /// shard yet.
    private var liveInput: UInt64 = 0
    /// Partial results of the running attempts.
    var buffers: [AttemptID: ResultBuffer] = [:]

    var leaves: [LeafID: GatherLeafLink] = [:]
    var nextLeaf: UInt64 = 1
    var clients: [GatherClientLink] = []
    /// The client that feeds the job. Nil while that client is disconnected.
    weak var feeder: GatherClientLink?
    var attendance: Attendance
    var files: [GatherShippedFile] = []
    var filesComplete = false
    let instance: UInt64

    private let tickTimer: LoopTimer
    private let openTimer: LoopTimer
    private let beat: LoopTimer
    let patience: LoopTimer
    private let endTimer: LoopTimer
    private var isOpen = false
    private var isCarryingOut = false
    /// Why the job failed.
    private var failure: String?
    /// Why the merge failed before all shards were final.
    private var mergeFailure: String?
    private var mergeTimedOut = false
    var cancelReason: String?
    private var told: GatherProgress?
    private var isTelling = false
    private var mayTell = MonotonicTime.zero
    private var inputFile: ReplayableInput?
    var record: GatherAttemptRecord
    let recordTimer: LoopTimer
    /// A piece of the record is on its way.
    var isRecording = false
    /// False once the node has said that it keeps no record.
    var recordsAttempts = true
    private var stopping: [() -> Void] = []
    var isStopping = false

    public var onExit: ((Int32) -> Void)?

    public init(
        loop: EventLoop, options: GatherRootOptions, transport: any GatherTransport,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.transport = transport
        self.report = report
        machine = GatherMachine(options: options.plan, now: loop.now)
        sharder = Sharder(options.sharder)
        attendance = options.attached ? .awaited : .needless
        instance = .random(in: 1 ... .max)
        tickTimer = LoopTimer(loop: loop)
        openTimer = LoopTimer(loop: loop)
        beat = LoopTimer(loop: loop)
        patience = LoopTimer(loop: loop)
        endTimer = LoopTimer(loop: loop)
        recordTimer = LoopTimer(loop: loop)
        record = GatherAttemptRecord(now: loop.now, milliseconds: GatherRoot.wallClockMilliseconds)
    }

    public func start() throws(CoterieError) {
        scratch = try makeScratch(in: options.scratch)
        spool = SegmentedSpool(in: scratch)
        let results = try GatherResults(loop: loop, options: options, scratch: scratch)
        results.furnish = { [weak self] directory throws(CoterieError) in
            if let given = self?.options.files { try copyTree(given, to: directory) }
            for file in self?.files ?? [] { try file.write(below: directory) }
        }
        results.onOutput = { [weak self] in self?.outputGrew() }
        results.onDone = { [weak self] why in self?.resultDone(why) }
        self.results = results
        var descriptor: Int32 = -1
        if let path = options.input {
            descriptor = open(path, O_RDONLY | O_CLOEXEC)
            guard descriptor >= 0 else {
                throw CoterieError(.badInput, "root: cannot read \(path): \(String(cString: strerror(errno)))")
            }
            inputFile = try ReplayableInput(loop: loop, descriptor: descriptor, owns: true, scratch: scratch)
        }
        for service in ["client", "leaf"] { listen(service) }
        beat.start(every: .milliseconds(500)) { [weak self] in self?.everyHalfSecond() }
        if options.attached {
            waitForClient()
            askForEarlierRoot()
        } else {
            filesComplete = true
            beginInput()
        }
    }

    private func listen(_ service: String) {
        transport.listen(
            service,
            onConnection: { [weak self] stream in
                guard let self, !isStopping else { return stream.close() }
                if service == "client" { clientConnected(stream) } else { leafConnected(stream) }
            },
            then: { [weak self] error in
                guard let self, let error, !isStopping else { return }
                report("root: cannot listen as \(service): \(error.message); tried again")
                let timer = LoopTimer(loop: loop)
                timer.start(after: .seconds(1)) { [weak self] in
                    timer.close()
                    self?.listen(service)
                }
            })
    }

    // MARK: - Input

    /// Starts the input: creates the shards that need none, or begins to read the input file of the pod.
    func beginInput() {
        if !Sharder.readsInput(options.sharder) { return endInput() }
        if inputFile != nil { readFile(at: 0) }
        considerOpening()
    }

    private func readFile(at offset: UInt64) {
        inputFile?.read(at: offset, limit: GatherLimits.chunkBytes) { [weak self] result in
            guard let self, phase == .running, !isStopping else { return }
            switch result {
            case .success(let bytes) where bytes.isEmpty: endInput()
            case .success(let bytes):
                takeInput(bytes)
                readFile(at: offset + UInt64(bytes.count))
            case .failure(let error): fail(error.message)
            }
        }
    }

    func takeInput(_ bytes: [UInt8]) {
        guard phase == .running, !machine.inputEnded else { return }
        do throws(CoterieError) {
            try spool?.append(bytes)
        } catch {
            return fail(error.message)
        }
        liveInput += UInt64(bytes.count)
        let now = loop.now
        sharder.feed(bytes) { range in add(range, now) }
        considerOpening()
        carryOut()
    }

    func endInput() {
        guard phase == .running, !machine.inputEnded else { return }
        let now = loop.now
        sharder.finish { range in add(range, now) }
        machine.endInput(now: now)
        considerOpening()
        carryOut()
    }

    private func add(_ range: ShardRange, _ now: MonotonicTime) {
        if ranges.count >= ScatterGatherSpec.shardLimit {
            return fail("more than \(ScatterGatherSpec.shardLimit) shards: make them larger")
        }
        ranges.append(range)
        machine.addShard(bytes: range.count, now: now)
    }

    /// Opens the job, so that shards are given out. Waits until the number of shards is known, but not so long that it
    /// delays the work.
    func considerOpening() {
        guard !isOpen, filesComplete else { return }
        if machine.inputEnded || liveInput >= 4 << 20 {
            isOpen = true
            openTimer.stop()
            machine.open(now: loop.now)
        } else if liveInput > 0, !openTimer.isActive {
            openTimer.start(after: .milliseconds(200)) { [weak self] in
                guard let self else { return }
                isOpen = true
                machine.open(now: loop.now)
                carryOut()
            }
        }
    }

    /// True while the root accepts more input.
    var wantsInput: Bool { liveInput <= options.inputLimit || !machine.hasPending }

    // MARK: - What the machine says

    /// Carries out the decisions that the machine has made since the last call.
    func carryOut() {
        // An effect may call this function again. The outer call then handles the new effects.
        guard !isStopping, !isCarryingOut else { return }
        isCarryingOut = true
        var effects = machine.takeEffects()
        while !effects.isEmpty {
            for effect in effects { carryOut(effect) }
            effects = machine.takeEffects()
        }
        isCarryingOut = false
        tellAttempts()
        if let next = machine.nextDeadline {
            tickTimer.start(at: next) { [weak self] in
                guard let self else { return }
                machine.tick(now: loop.now)
                carryOut()
            }
        } else {
            tickTimer.stop()
        }
        if wantsInput { feeder?.channel?.resume() } else { feeder?.channel?.pause() }
    }

    private func carryOut(_ effect: GatherEffect) {
        switch effect {
        case .give(let grant):
            buffers[grant.attempt] = results?.newBuffer()
            let place = leaves[grant.leaf]
            record.began(
                grant, node: place?.node ?? "", pod: place?.pod ?? "", bytes: ranges[grant.shard].count, now: loop.now)
            leaves[grant.leaf]?.give(grant, range: ranges[grant.shard], total: machine.total)
        case .cancel(let leaf, let attempt, let reason):
            record.cancelled(attempt, reason)
            leaves[leaf]?.cancel(attempt, grace: reason == .superseded ? .milliseconds(40) : .milliseconds(500))
        case .accept(let shard, let attempt):
            record.ended(attempt, isDone: true, now: loop.now)
            guard let buffer = buffers.removeValue(forKey: attempt) else { return }
            do throws(CoterieError) {
                try results?.accept(shard, buffer)
            } catch {
                fail(error.message)
            }
        case .discard(let attempt):
            buffers[attempt] = nil
            record.ended(attempt, now: loop.now)
        case .settled(let shard, let state):
            let range = ranges[shard]
            // The line feed after an argument belongs to no shard's range.
            var end = range.end
            if case .arguments = options.sharder { end += 1 }
            liveInput -= min(end - range.start, liveInput)
            spool?.forget(range.start, end)
            results?.settled(shard, hasResult: state == .done)
        case .finished(let state): shardsFinished(state)
        }
    }

    private func shardsFinished(_ state: GatherState) {
        guard phase == .running else { return }
        phase = .merging
        tellAttemptsNow()
        for (_, leaf) in leaves.sorted(by: { $0.key < $1.key }) { leaf.stop() }
        if let deadline = options.plan.deadline, options.merge != nil {
            endTimer.start(at: max(machine.began + deadline, loop.now + .milliseconds(100))) { [weak self] in
                self?.mergeTimedOut = true
                self?.results?.endMerge("the deadline passed before the merge was done")
            }
        }
        results?.finish(total: machine.shardCount, state: state)
        if let mergeFailure { resultDone(mergeFailure) }
    }

    /// Fails the job as a whole.
    func fail(_ why: String) {
        guard failure == nil, end == nil else { return }
        failure = why
        report("root: \(why)")
        machine.abort()
        loop.beforeWaiting { [weak self] in self?.carryOut() }
    }

    private func resultDone(_ why: String?) {
        guard phase == .merging else {
            // The merge ended while shards were still running, so there is no result to wait for.
            if phase == .running, let why {
                mergeFailure = why
                fail(why)
            }
            return
        }
        endTimer.stop()
        let message = failure ?? why
        var progress = machine.progress(now: loop.now)
        let total = results?.available ?? 0
        progress.bytesOut = total
        if let reason = message ?? cancelReason {
            progress.fail(
                GatherFailure(
                    shard: nil, node: options.node, attempts: 1, error: reason.clipped(GatherFailure.errorBytes),
                    standardError: results?.mergeStandardError ?? ""))
        }
        progress.shortenStandardErrors()
        phase = .delivering(
            GatherEnd(
                state: message == nil ? machine.state : .failed, progress: progress, resultBytes: total,
                leafExit: machine.failedExit?.status, deadlinePassed: machine.deadlinePassed || mergeTimedOut,
                message: message))
        outputGrew()
        deliverOrEnd()
    }

    // MARK: - Telling

    private func everyHalfSecond() {
        let now = loop.now
        for (_, leaf) in leaves.sorted(by: { $0.key < $1.key }) { leaf.beat(silence: options.leafSilence) }
        var progress = end?.progress ?? machine.progress(now: now)
        progress.shortenStandardErrors()
        for client in clients { client.beat(progress) }
        guard phase == .running || phase == .merging, !isTelling, now >= mayTell, machine.shardCount > 0 else { return }
        var comparable = progress
        comparable.milliseconds = told?.milliseconds ?? 0
        guard comparable != told else { return }
        told = progress
        isTelling = true
        // Each progress report is an entry of the replicated log. Reports with long error texts are sent less often, so
        // that they take no more room in the log.
        mayTell = now + .milliseconds(Int64(progress.failures.reduce(0) { $0 + $1.standardError.utf8.count } / 8))
        transport.command(.updateGather(id: options.gather, progress: progress)) { [weak self] _ in
            self?.isTelling = false
        }
    }

    /// Ends the job when its result is complete and the client has received it. Without a client to wait for, ends the
    /// job at once.
    func deliverOrEnd() {
        guard case .delivering(let end) = phase else { return }
        switch attendance {
        case .needless, .givenUp: break
        case .awaited, .doubtful: guard let feeder, feeder.hasAll(end.resultBytes) else { return }
        }
        phase = .telling(end)
        patience.stop()
        tellEnd(end)
        // The client does not wait for a cluster without a leader. The root keeps trying to report the end.
        endTimer.start(after: .seconds(5)) { [weak self] in self?.endTold() }
    }

    private func tellEnd(_ end: GatherEnd) {
        transport.command(.finishGather(id: options.gather, state: end.state, progress: end.progress)) {
            [weak self] result in
            guard let self, spool != nil else { return }
            switch result {
            case .success: endTold()
            case .failure(let error)
            where error.code == .notFound || error.code == .badInput || error.code == .notAllowed:
                report("root: the end of the job could not be told: \(error.message)")
                endTold()
            case .failure:
                let timer = LoopTimer(loop: loop)
                timer.start(after: .seconds(1)) { [weak self] in
                    timer.close()
                    self?.tellEnd(end)
                }
            }
        }
    }

    private func endTold() {
        guard case .telling(let end) = phase else { return }
        phase = .told(end)
        for client in clients { client.pump() }
        if attendance == .needless {
            endTimer.start(after: options.retention) { [weak self] in self?.exit(0) }
        } else {
            // The client has the result. Wait only until it closes its connection.
            endTimer.start(after: .seconds(clients.isEmpty ? 0 : 5)) { [weak self] in self?.exit(0) }
        }
        if isStopping { exitIfServed() }
    }

    /// How the job ended, once its result is complete.
    var end: GatherEnd? {
        switch phase {
        case .running, .merging: nil
        case .delivering(let end), .telling(let end), .told(let end): end
        }
    }

    /// The end of the job, once clients may be told.
    var finalEnd: GatherEnd? { if case .told(let end) = phase { end } else { nil } }

    /// True once only the end remains to be told.
    var isOver: Bool {
        switch phase {
        case .running, .merging, .delivering: false
        case .telling, .told: true
        }
    }

    func outputGrew() {
        for client in clients { client.pump() }
        considerHolding()
    }

    func considerHolding() {
        guard let feeder, !feeder.detaches, options.merge == nil, let results else { return }
        let backlog = results.available - min(feeder.consumed, results.available)
        machine.setHolding(backlog > options.backlogLimit, now: loop.now)
        carryOut()
    }

    // MARK: - The end

    /// Ends the root at once, unless a client is still receiving the end of the job.
    public func stop(_ done: @escaping () -> Void) {
        stopping.append(done)
        let again = isStopping
        isStopping = true
        if again || !isOver { return exit(143) }
        exitIfServed()
        // A client that does not answer must not keep the pod alive.
        endTimer.start(after: .seconds(10)) { [weak self] in self?.exit(0) }
    }

    func exitIfServed() {
        guard finalEnd != nil, clients.isEmpty, isStopping || attendance != .needless else { return }
        exit(0)
    }

    private func exit(_ code: Int32) {
        guard spool != nil else { return }
        spool = nil
        isStopping = true
        for timer in [tickTimer, openTimer, beat, patience, endTimer, recordTimer] { timer.close() }
        for client in clients { client.close() }
        clients = []
        for leaf in leaves.values { leaf.close() }
        leaves = [:]
        results?.close()
        transport.close()
        removeScratch(scratch)
        let (done, report) = (stopping, onExit)
        stopping = []
        onExit = nil
        report?(code)
        for each in done { each() }
    }
}
