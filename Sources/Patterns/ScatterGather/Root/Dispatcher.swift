// Drives ``GatherMachine`` for the root: turns the messages of leaves into its inputs, and its decisions into orders to
// leaves and results for the ``ResultWriter``.
import EventLoop
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class Dispatcher {
    /// A class, because a table of thousands of such large values is slow.
    private final class Attempt {
        let leaf: LeafID
        var head: ShardResult
        var body: ResultBuffer
        /// The leaf has reported a failure, so the body has no result.
        var hasFailed = false
        /// In place of the body, if the leaf has stored the result itself.
        var blobs: [Blob] = []
        /// Until the attempt starts.
        var grant: ShardGrant?
        var inputBytes: UInt64 = 0

        init(leaf: LeafID, head: ShardResult, body: ResultBuffer, grant: ShardGrant?) {
            self.leaf = leaf
            self.head = head
            self.body = body
            self.grant = grant
        }
    }

    /// A root dispatches only this long after the cluster last confirmed its epoch. Gossip needs longer to declare a silent
    /// node dead, so a root that is cut off has stopped before its successor starts.
    static let lease = TimeSpan.seconds(3)

    let handle: JobHandle
    let input: InputReader
    /// Nil for a replicated job.
    private(set) weak var legacy: LegacyClients?
    let epoch: Int
    private(set) var machine: GatherMachine
    private let loop: EventLoop
    private let options: GatherRootOptions
    private let scratch: String
    private let writer: ResultWriter
    private let recorder: AttemptRecorder
    private let grid: Grid?
    private var leaves: [LeafID: LeafLink] = [:]
    private var silent: SilentLeaves
    private let transport: any GatherTransport
    private var isPolling: Bool = false
    private lazy var inspector = Inspector(loop: loop)
    private(set) lazy var direct: DirectDesk = DirectDesk(self)
    private var nextLeaf: UInt64
    private var attempts: [AttemptID: Attempt] = [:]
    /// The last failed attempt of each shard that is not settled yet.
    private var lastFailures: [Int: Attempt] = [:]
    private var failure: GatherFailure?
    /// What each leaf has sent of its failed setup's standard output, and that of the leaf which has failed the job.
    private var setupOutputs: [LeafID: String] = [:]
    private var setupOutput: String = ""
    /// The first failed setup, while other nodes try theirs.
    private var failedSetup: (why: String, node: String, standardError: String, output: String)?
    private var unfitCount: Int = 0
    private var hasToldStart: Bool = false
    private var isCancelled = false
    private var mayOpen = false
    private var isOpen = false
    private var isScheduled = false
    private var isClosed = false
    private let tick: LoopTimer
    private let opening: LoopTimer
    private let beat: LoopTimer

    init(
        _ handle: JobHandle, writer: ResultWriter, elapsed: TimeSpan, options: GatherRootOptions, scratch: String,
        transport: any GatherTransport, legacy: LegacyClients?
    ) {
        (self.handle, self.writer, self.options, self.scratch, self.legacy) = (handle, writer, options, scratch, legacy)
        (loop, epoch, input) = (handle.loop, writer.epoch, InputReader(handle))
        var machine: GatherMachine = GatherMachine(
            claiming: handle.job, elapsed: elapsed, observesFitness: options.isPlacedByLeader, now: loop.now)
        var lastLeaf: UInt64 = 0
        func newLeaf() -> LeafID {
            lastLeaf += 1
            return LeafID(lastLeaf)
        }
        machine.locate(handle.job.input)
        silent = SilentLeaves(of: handle.job, machine: &machine, newLeaf: newLeaf, now: loop.now)
        self.machine = machine
        self.transport = transport
        nextLeaf = lastLeaf + 1
        recorder = AttemptRecorder(loop: loop, gather: handle.id, transport: transport)
        grid = handle.job.spec.grid.isEmpty ? nil : try? Grid(handle.job.spec.grid)
        (tick, opening, beat) = (LoopTimer(loop: loop), LoopTimer(loop: loop), LoopTimer(loop: loop))
        writer.status = { [weak self] in self?.status ?? RootStatus() }
        writer.onCommitted = { [weak self] released in
            for (leaf, attempts) in Dictionary(grouping: released, by: \.leaf) {
                self?.leaves[leaf]?.release(attempts.map(\.attempt))
            }
        }
        beat.start(every: .milliseconds(250)) { [weak self] in
            guard let self else { return }
            for leaf in leaves.values { leaf.beat(silence: options.leafSilence) }
            if !isOpen { change { _, _ in } }
        }
    }

    var runningTime: TimeSpan { loop.now - machine.began }

    private var status: RootStatus {
        var status = RootStatus()
        let progress = machine.progress(now: loop.now)
        (status.running, status.retried, status.hedged) = (machine.busyCount, progress.retried, progress.hedged)
        (status.nodes, status.waiting) = (machine.nodeShares, handle.obstacle.map { "\($0)" } ?? "")
        status.stoppedAttempts = silent.stoppedAttempts
        status.unfitNodes = machine.unfitNodes
        status.directShards = direct.currentDemand()
        if status.waiting.isEmpty { status.waiting = silent.obstacle(now: loop.now) ?? "" }
        if status.waiting.isEmpty, !machine.needsPlaces { status.waiting = machine.awaitedFitNode ?? "" }
        if status.waiting.isEmpty, let reason = machine.awaitedNode(now: loop.now) {
            // The leader adds leaves on other nodes once a job has a retry.
            (status.waiting, status.retried) = (reason, max(status.retried, 1))
        }
        // With `here`, a successor must be able to say which attempts were stopped.
        let age: TimeSpan = machine.options.isExclusive ? .zero : SilentLeaves.youngShard
        status.runningShards = machine.oldestAttempts(startedBy: loop.now - age).compactMap {
            guard let leaf = leaves[$0.leaf] else { return silent[$0.leaf] }
            return leaf.mayRun($0.id) ? RunningShard(shard: $0.shard, pod: leaf.pod, node: leaf.node) : nil
        }
        return status
    }

    func open(after delay: TimeSpan) {
        pollDocument()
        opening.start(after: delay) { [weak self] in
            self?.mayOpen = true
            self?.change { _, _ in }
        }
    }

    /// The job's record has changed.
    func follow() {
        machine.locate(handle.job.input)
        change { $0.follow(handle.job, now: $1) }
        for leaf in leaves.values { leaf.welcome() }
    }

    /// Returns when every shard is final and every result is committed.
    func end() async throws(CoterieError) -> JobEnd {
        writer.maySucceed = { [weak self] in
            guard let self, machine.state == .succeeded, handle.job.spec.merge == nil, legacy == nil else {
                return false
            }
            await recorder.flush()
            return true
        }
        try await writer.run()
        for leaf in leaves.values { leaf.stop() }
        await recorder.flush()
        var end = JobEnd(isCancelled ? .cancelled : failure == nil ? machine.state : .failed)
        (end.deadlinePassed, end.failure) = (machine.deadlinePassed, failure)
        end.setupOutput = setupOutput
        if machine.deadlinePassed {
            end.unfinished = machine.progress(now: loop.now).failures.filter { !handle.job.isSettled($0.shard ?? 0) }
        }
        return end
    }

    /// Fails the job as a whole. What is finished is still committed.
    func fail(
        _ why: String, on node: String? = nil, standardError: String = "", cause: Cause? = nil, cancels: Bool = false
    ) {
        guard machine.state == .running else { return }
        failure = GatherFailure(
            shard: nil, node: node ?? options.node, attempts: 1, error: why, standardError: standardError, cause: cause)
        isCancelled = cancels
        endEarly()
    }

    /// The leaf can run no shard of this job. That says nothing about the job if the cluster has taken its pod away.
    func gaveUp(_ leaf: LeafLink, _ why: String, standardError: String) {
        guard options.isPlacedByLeader, machine.isPreparing(leaf.id), ScatterPods.isLeaf(leaf.pod, of: handle.id) else {
            return blame(leaf, why, standardError: standardError)
        }
        loop.spawn { [self] in
            let wanted: JSONValue? = (try? await transport.gather(options.gather))?["wantedPods"]
            if wanted == nil || wanted?[leaf.pod] == .string(leaf.node) {
                blame(leaf, why, standardError: standardError)
            }
        }
    }

    private func blame(_ leaf: LeafLink, _ why: String, standardError: String) {
        let output: String = setupOutputs[leaf.id] ?? ""
        let lastLine: Substring? = standardError.split(separator: "\n").last
        let reason: String = why + (lastLine.map { ": \($0)" } ?? "")
        guard change({ $0.failedToPrepare(leaf.id, why: reason, now: $1) }) else {
            if machine.state == .running { setupOutput = output }
            return fail(why, on: leaf.node, standardError: standardError)
        }
        failedSetup = failedSetup ?? (why, leaf.node, standardError, output)
    }

    func welcomed(_ leaf: LeafLink) { machine.connected(leaf.id, node: leaf.node) }

    func tellStatusSoon() { writer.tellStatusSoon() }

    func endEarly() { change { machine, _ in machine.abort() } }

    func close() {
        isClosed = true
        for timer in [tick, opening, beat] { timer.close() }
        inspector.close()
        for leaf in leaves.values { leaf.close() }
        leaves = [:]
        recorder.close()
    }

    // MARK: - Leaves

    private func newLeaf() -> LeafID {
        defer { nextLeaf += 1 }
        return LeafID(nextLeaf)
    }

    func accept(_ stream: any GatherStream) {
        let id = newLeaf()
        leaves[id] = LeafLink(self, id, stream)
    }

    /// The leaf's connection is closed, or has been silent for too long.
    func disconnected(_ leaf: LeafLink, isSilent: Bool) {
        // The leaf may have started its next shard without being heard.
        if let next = machine.nextQueued(at: leaf.id), leaf.mayRun(next) { started(next, at: leaf.id) }
        leaves[leaf.id] = nil
        setupOutputs[leaf.id] = nil
        direct.disconnected(leaf.id)
        // In a job that is not replicated, the leaf stops its shard when it loses the connection.
        changeSilent {
            $0.disconnected(
                leaf.id, pod: leaf.pod, node: leaf.node, isSilent: isSilent && leaf.peer.isReplicated,
                mayRun: leaf.mayRun, machine: &$1, now: $2)
        }
        pollDocument()
    }

    private func changeSilent(_ edit: (inout SilentLeaves, inout GatherMachine, MonotonicTime) -> Void) {
        change { edit(&silent, &$0, $1) }
        if !isOpen { change { _, _ in } }
    }

    private func pollDocument() {
        guard !isPolling, silent.needsDocument || machine.needsPlaces else { return }
        isPolling = true
        loop.spawn { [self] in
            while !isClosed, silent.needsDocument || machine.needsPlaces {
                let askedAt: MonotonicTime = loop.now
                if let document = try? await transport.gather(options.gather), !isClosed {
                    changeSilent { $0.read(document, askedAt: askedAt, machine: &$1, now: $2) }
                    change { $0.read(places: document, now: $1) }
                }
                await loop.sleep(machine.needsPlaces ? .milliseconds(100) : SilentLeaves.pollInterval)
            }
            isPolling = false
        }
    }

    func started(_ id: AttemptID, at leaf: LeafID) {
        guard let attempt = attempts[id], attempt.leaf == leaf, let grant = attempt.grant else { return }
        attempt.grant = nil
        recorder.record.began(grant, node: attempt.head.node, pod: leaves[leaf]?.pod ?? "", now: loop.now)
        recorder.record.sized(id, bytes: attempt.inputBytes)
        change { $0.started(id, now: $1) }
    }

    func returned(_ ids: [AttemptID], by leaf: LeafLink) {
        changeSilent { $0.returned(pod: leaf.pod, machine: &$1, now: $2) }
        change { $0.returned(ids, by: leaf.id, now: $1) }
    }

    func leaving(_ leaf: LeafID) { change { $0.leaving(leaf, now: $1) } }
    func blocked(_ leaf: LeafID) { change { machine, _ in machine.blocked(leaf) } }

    func ask(_ leaf: LeafLink) {
        if silent.needsDocument { changeSilent { $0.returned(pod: leaf.pod, machine: &$1, now: $2) } }
        change { $0.ask(leaf.id, node: leaf.node, store: leaf.store, reportsStarts: leaf.peer.sendsAhead, now: $1) }
    }

    func adopt(shard: Int, number: Int, at leaf: LeafLink) -> AttemptID? {
        guard let grant = change({ $0.adopt(shard: shard, number: number, at: leaf.id, node: leaf.node, now: $1) })
        else { return nil }
        begin(grant)
        return grant.attempt
    }

    /// - Parameter beginning: the first bytes of the shard's input.
    func describe(_ attempt: AttemptID, inputBytes: UInt64, beginning: ArraySlice<UInt8>) {
        attempts[attempt]?.inputBytes = inputBytes
        recorder.record.sized(attempt, bytes: inputBytes)
        guard handle.job.spec.sharder == .arguments, let shard = attempts[attempt]?.head.shard else { return }
        attempts[attempt]?.head.label = ShardResult.label(
            of: shard, in: handle.job.spec, grid: grid, beginning: beginning)
    }

    func output(_ attempt: AttemptID, _ bytes: [UInt8], from leaf: LeafID) {
        if attempt == .setup { setupOutputs[leaf] = String(ending: bytes, limit: GatherFailure.standardErrorBytes) }
        // The attempt was cancelled meanwhile, so its output is dropped.
        guard let known = attempts[attempt], known.leaf == leaf else { return }
        do { try known.body.append(bytes) } catch { fail(error.message) }
    }

    func stored(_ attempt: AttemptID, _ blobs: [Blob], from leaf: LeafID) {
        guard let known = attempts[attempt], known.leaf == leaf, known.blobs.count <= ResultWriter.blobLimit else {
            return
        }
        known.blobs += blobs
    }

    /// - Parameter facts: nil from an older leaf, which sends either the result or the end of the standard error.
    func ended(_ id: AttemptID, _ outcome: AttemptOutcome, _ facts: AttemptFacts?, from leaf: LeafID) {
        started(id, at: leaf)
        guard let attempt = attempts[id], attempt.leaf == leaf else { return }
        var outcome = outcome
        // Stored content begins with a head.
        let stored: Int = attempt.blobs.reduce(0) { $0 + $1.size - ResultBlob.prefixBytes }
        let size: Int = attempt.blobs.isEmpty ? Int(attempt.body.count) : min(stored, facts?.bodyBytes ?? 0)
        if let facts {
            attempt.head.facts = facts
        } else {
            attempt.head.facts.exitCode = outcome.exitStatus
            if outcome.verdict == .done {
                attempt.head.facts.outputBytes = size
            } else {
                attempt.head.facts.errorBytes = size
            }
        }
        if attempt.head.facts.bodyBytes != size || size > ResultWriter.resultLimit {
            outcome =
                size > ResultWriter.resultLimit
                ? .impossible("the result is larger than \(ResultWriter.resultLimit >> 30) GiB") : .cancelled
            (attempt.head.facts, attempt.body) = (AttemptFacts(), ResultBuffer(directory: scratch))
        }
        attempt.hasFailed = outcome.verdict != .done
        var standardError = ""
        if attempt.head.facts.errorBytes > 0, outcome != .cancelled {
            let (limit, count) = (GatherFailure.standardErrorBytes, attempt.head.facts.errorBytes)
            let end = try? attempt.body.read(at: UInt64(max(0, count - limit)), limit: min(limit, count))
            standardError = String(ending: end ?? [], limit: limit)
        }
        let bytes = UInt64(attempt.head.facts.outputBytes)
        recorder.record.reported(id, outcome, bytes: bytes, standardError: standardError)
        change { $0.ended(id, outcome, bytes: bytes, standardError: standardError, now: $1) }
    }

    /// - Parameter link: the connection of a client, or for an answer that of a leaf.
    func inspect(_ inspection: Inspection, from link: LeafLink) {
        switch inspection {
        case .question(let question):
            let running = machine.oldestAttempts(startedBy: loop.now).filter { question.shard ?? $0.shard == $0.shard }
            let holders: [Inspector.Holder] = running.map { id, shard, leaf in
                let head: ShardResult? = attempts[id]?.head
                var presumed = ShardActivity(
                    shard: shard, attempt: head?.attempts ?? 1, node: head?.node ?? silent[leaf]?.node ?? "")
                presumed.label = head?.label ?? ""
                return Inspector.Holder(link: inspectable(leaf), presumed: presumed)
            }
            inspector.ask(question, for: link, of: holders)
        case .answer(let answer):
            inspector.answered(answer, by: link) { shard in
                attempts.values.first { $0.head.shard == shard }?.head.label ?? ""
            }
        case .cancel(let shards, let onlyWaiting):
            for (shard, leaf) in onlyWaiting ? [] : machine.places(of: shards) {
                inspectable(leaf)?.send(.interrupt(shard: shard))
            }
            var answer = Inspection.Answer()
            (answer.spared, answer.isLast) = (change { $0.cancel(shards, onlyWaiting: onlyWaiting, now: $1) }, true)
            link.send(.answer(answer))
        case .interrupt: break
        }
    }

    private func inspectable(_ leaf: LeafID) -> LeafLink? {
        leaves[leaf].flatMap { $0.peer.knowsInspection ? $0 : nil }
    }

    // MARK: - What the machine decides

    /// Effects are carried out once for all messages of a turn of the loop.
    func change<Value>(_ edit: (inout GatherMachine, MonotonicTime) -> Value) -> Value {
        if !isScheduled {
            isScheduled = true
            loop.beforeWaiting { [weak self] in self?.carryOut() }
        }
        let hasLease = legacy != nil || handle.job.epoch == epoch && loop.now - handle.confirmedAt < Dispatcher.lease
        if isOpen != (mayOpen && hasLease && silent.allowsDispatch) {
            isOpen.toggle()
            if isOpen { machine.open(now: loop.now) } else { machine.pause() }
        }
        return edit(&machine, loop.now)
    }

    private func carryOut() {
        while !isClosed, case let effects = machine.takeEffects(), !effects.isEmpty {
            for effect in effects { carryOut(effect) }
        }
        isScheduled = false
        guard !isClosed else { return }
        recorder.tellSoon()
        if machine.needsPlaces { pollDocument() }
        if machine.options.isExclusive, !hasToldStart, !status.runningShards.isEmpty {
            hasToldStart = true
            writer.tellStatusSoon()
        }
        if case let count = machine.unfitNodes.count, count != unfitCount {
            unfitCount = count
            writer.tellStatusSoon()
        }
        guard let next = machine.nextDeadline else { return tick.stop() }
        tick.start(at: next) { [weak self] in self?.change { $0.tick(now: $1) } }
    }

    private func begin(_ grant: ShardGrant) {
        let leaf = leaves[grant.leaf]
        let label = ShardResult.label(of: grant.shard, in: handle.job.spec, grid: grid, beginning: [])
        let head = ShardResult(
            shard: grant.shard, state: .done, node: leaf?.node ?? "", attempts: grant.number, label: label,
            facts: AttemptFacts())
        attempts[grant.attempt] = Attempt(
            leaf: grant.leaf, head: head, body: ResultBuffer(directory: scratch), grant: grant.isQueued ? grant : nil)
        if !grant.isQueued { recorder.record.began(grant, node: head.node, pod: leaf?.pod ?? "", now: loop.now) }
    }

    private func carryOut(_ effect: GatherEffect) {
        switch effect {
        case .give(let grant):
            begin(grant)
            leaves[grant.leaf]?.give(grant, total: machine.total)
        case .cancel(let leaf, let attempt, let reason):
            recorder.record.cancelled(attempt, reason)
            leaves[leaf]?.cancel(attempt, grace: reason == .superseded ? .milliseconds(40) : .milliseconds(500))
        case .recall(let leaf): leaves[leaf]?.recall()
        case .accept(let shard, let id):
            recorder.record.ended(id, isDone: true, now: loop.now)
            lastFailures[shard] = nil
            guard let attempt = attempts.removeValue(forKey: id) else { return }
            if DirectShards.numbers.contains(shard) {
                direct.finished(attempt.head, attempt.blobs.isEmpty ? attempt.body : nil) { [weak self] in
                    self?.leaves[attempt.leaf]?.release([id])
                }
            } else if attempt.blobs.isEmpty {
                writer.add(attempt.head, attempt.body, heldBy: (attempt.leaf, id))
            } else {
                writer.add(attempt.head, storedIn: attempt.blobs, heldBy: (attempt.leaf, id))
            }
        case .discard(let id):
            recorder.record.ended(id, now: loop.now)
            guard let attempt = attempts.removeValue(forKey: id), attempt.grant == nil else { return }
            // Nothing is kept of an attempt that was cut off, or that came too late.
            if !attempt.hasFailed || attempt.head.facts.bodyBytes != attempt.body.count {
                (attempt.head.facts, attempt.body) = (AttemptFacts(), ResultBuffer(directory: scratch))
            }
            lastFailures[attempt.head.shard] = attempt
        case .gaveUp(let failure, let outcome):
            guard let shard = failure.shard else { return }
            let last = lastFailures[shard]
            var facts = last?.head.facts ?? AttemptFacts()
            // What follows the standard error in the body is a record of its own.
            (facts.exitCode, facts.outputBytes, facts.fileBytes) = (outcome.exitStatus, 0, 0)
            let head = ShardResult(
                shard: shard, state: outcome == .timedOut ? .timedOut : outcome == .cancelled ? .cancelled : .failed,
                node: failure.node,
                attempts: failure.attempts,
                label: last?.head.label ?? "", error: failure.error, facts: facts)
            let body: ResultBuffer = last?.body ?? ResultBuffer(directory: scratch)
            if DirectShards.numbers.contains(shard) { return direct.finished(head, body) }
            writer.add(head, body, failure: failure)
        case .settled(let shard, _): if !lastFailures.isEmpty { lastFailures[shard] = nil }
        case .setupFailed:
            guard let failedSetup, machine.state == .running else { return }
            setupOutput = failedSetup.output
            fail(failedSetup.why, on: failedSetup.node, standardError: failedSetup.standardError)
        case .finished: writer.endResults()
        }
    }
}
