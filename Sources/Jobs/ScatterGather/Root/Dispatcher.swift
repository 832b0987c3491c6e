// Drives ``RootMachine``: passes it the messages of leaves and the time, and carries out its effects. It keeps the bodies
// of results until the machine hands them to the ``ResultWriter`` or the ``DirectBroker``.
import EventLoop
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs

final class Dispatcher {
    let handle: JobHandle
    let input: InputReader
    let epoch: Int
    /// The name of the root's node.
    let node: String
    private(set) lazy var direct: DirectBroker = DirectBroker(self)
    private var root: RootMachine
    private let loop: EventLoop
    private let scratch: String
    private let transport: any GatherTransport
    private let writer: ResultWriter
    private let recorder: AttemptRecorder
    private let history: HistoryWriter
    private lazy var inspector: Inspector = Inspector(loop: loop)
    private var links: [LeafID: LeafLink] = [:]
    private var bodies: [AttemptID: ResultBuffer] = [:]
    private var isCarryingOut: Bool = false
    private let alarm: LoopTimer
    private let beat: LoopTimer

    init(
        _ handle: JobHandle, writer: ResultWriter, elapsed: TimeSpan, options: GatherRootOptions, scratch: String,
        transport: any GatherTransport, earlier: AttemptHistory
    ) {
        self.handle = handle
        self.writer = writer
        self.scratch = scratch
        self.transport = transport
        loop = handle.loop
        epoch = writer.epoch
        node = options.node
        input = InputReader(handle)
        var settings = RootSettings(
            node: options.node, isPlacedByLeader: options.isPlacedByLeader,
            leafSilence: options.leafSilence, resultLimit: (ResultWriter.resultLimit, ResultWriter.blobLimit),
            largeShardBytes: UInt64(InputReader.largeShardBytes))
        let wallTime: Int64 = Int64(AttemptTiming.wallClock)
        settings.wallOffset = wallTime - (loop.now - .zero).milliseconds
        var job: ScatterJob = handle.job
        job.history = earlier
        history = HistoryWriter(handle, epoch: epoch)
        root = RootMachine(settings, job: job, epoch: epoch, elapsed: elapsed, now: loop.now)
        recorder = AttemptRecorder(loop: loop, gather: handle.id, transport: transport, wallTime: wallTime)
        alarm = LoopTimer(loop: loop)
        beat = LoopTimer(loop: loop)
        writer.status = { [weak self] in self?.status ?? RootStatus() }
        writer.onCommitted = { [weak self] released in
            for (leaf, holders) in Dictionary(grouping: released, by: \.leaf) {
                self?.change { root, _ in root.release(holders.map(\.attempt), at: leaf) }
            }
        }
    }

    /// How long a root that ends waits for its last commands.
    private static let partingTime: TimeSpan = .milliseconds(500)

    /// The plan of the job's attempts.
    var machine: GatherMachine { root.plan }
    var runningTime: TimeSpan { loop.now - root.plan.began }

    private var status: RootStatus {
        var status: RootStatus = root.status(blocker: handle.blocker.map { "\($0)" }, now: loop.now)
        status.directShards = direct.currentDemand()
        return status
    }

    func isSending(_ attempt: AttemptID, to leaf: LeafID) -> Bool { root.isSending(attempt, to: leaf) }

    func open() {
        change { $0.woke(now: $1) }
        beat.start(every: RootMachine.beatInterval) { [weak self] in
            guard let self else { return }
            change { [links] root, now in root.beat(silence: { links[$0]?.silence ?? .zero }, now: now) }
        }
    }

    func accept(_ stream: any GatherStream) {
        let id: LeafID = root.connected()
        links[id] = LeafLink(self, id, stream)
    }

    /// Updates the machine after the job's record has changed.
    func follow() { change { $0.follow(handle.job, now: $1) } }

    /// Returns when every shard is final and every result is committed.
    func end() async throws(CoterieError) -> JobEnd {
        writer.maySucceed = { [weak self] in
            guard let self, root.plan.state == .succeeded, handle.job.spec.merge == nil else { return false }
            guard !handle.job.needsProduct || writer.hasOutput else { return false }
            await flushRecords()
            return true
        }
        try await writer.run()
        change { root, _ in root.dismissLeaves() }
        await flushRecords()
        return root.end(of: handle.job)
    }

    private func flushRecords() async {
        await recorder.flush()
        await history.flush(within: .seconds(2))
    }

    /// Stores the logs of the slow attempts that still run, and then calls back; at once if there are none.
    func saveLogs(then: @escaping () -> Void) {
        change { $0.saveLogs(now: $1) }
        guard !history.isIdle else { return then() }
        loop.spawn { [history] in
            await history.flush(within: Dispatcher.partingTime)
            then()
        }
    }

    /// Like ``saveLogs(then:)``, for a root that was told to stop. It also commits what its successor must know.
    func prepareToStop(then: @escaping () -> Void) {
        change { $0.prepareToStop(now: $1) }
        let (last, told): (RootStatus, RootStatus) = (status, handle.job.status)
        guard last.lostStarts != told.lostStarts || last.runningShards != told.runningShards else {
            return saveLogs(then: then)
        }
        change { $0.saveLogs(now: $1) }
        loop.spawn { [self] in
            let until: MonotonicTime = loop.now + Dispatcher.partingTime
            await writer.tellStatus(within: Dispatcher.partingTime)
            await history.flush(within: until - loop.now)
            then()
        }
    }

    /// Fails the job as a whole. What is finished is still committed.
    func fail(_ why: String, cause: Cause? = nil) {
        change { $0.fail(why, cause: cause, now: $1) }
    }

    func giveUp(because reason: String) { change { $0.giveUp(because: reason, now: $1) } }

    func keep(hostFiles list: [UInt8]) { writer.add(hostFiles: list) }

    func tellStatusSoon() { writer.tellStatusSoon() }

    func close() {
        root.close()
        alarm.close()
        beat.close()
        inspector.close()
        for link in links.values { link.close() }
        links = [:]
        recorder.close()
    }

    // MARK: - What the machine decides

    /// Passes an input to the machine, and carries out its effects. If an effect causes the input, the new effects
    /// follow after those that are still waiting.
    func change<Value>(_ input: (inout RootMachine, MonotonicTime) -> Value) -> Value {
        // The handle does not signal a read that has found no change, although that read renews the lease.
        root.confirmed(epoch: handle.job.epoch, at: handle.confirmedAt)
        let value: Value = input(&root, loop.now)
        if !isCarryingOut {
            isCarryingOut = true
            while let effect = root.nextEffect() { carryOut(effect) }
            isCarryingOut = false
        }
        return value
    }

    private func carryOut(_ effect: RootEffect) {
        switch effect {
        case .send(let message, let leaf): links[leaf]?.send(message)
        case .transfer(let step, let leaf): links[leaf]?.begin(step)
        case .close(let leaf):
            links.removeValue(forKey: leaf)?.close()
            direct.disconnected(leaf)
        case .appendBody(let attempt, let bytes):
            let body: ResultBuffer = bodies[attempt] ?? ResultBuffer(directory: scratch)
            bodies[attempt] = body
            do { try body.append(bytes) } catch { fail(error.message) }
        case .dropBody(let attempt): bodies[attempt] = nil
        case .readStandardError(let attempt, let range):
            let bytes: [UInt8]? = try? bodies[attempt]?.read(at: UInt64(range.lowerBound), limit: range.count)
            change { $0.standardErrorRead(bytes ?? [], of: attempt, now: $1) }
        case .commit(let shard): commit(shard)
        case .endResults: writer.endResults()
        case .direct(let message, let client):
            guard let link = links[client], !direct.received(message, from: link) else { return }
            link.disconnect()
        case .answer(let shard): answer(shard)
        case .inspect(let request, let shards, let client):
            guard let link = links[client] else { return }
            let holders: [Inspector.Holder] = shards.map { shard in
                Inspector.Holder(link: shard.leaf.flatMap { links[$0] }, presumed: shard.presumed)
            }
            inspector.ask(request, for: link, of: holders)
        case .inspected(let answer, let leaf): inspector.answered(answer, by: leaf)
        case .reportStatus: writer.tellStatusSoon()
        case .record(let event): recorder.record.note(event, now: loop.now)
        case .noteAttempts(let notes): history.add(notes)
        case .awaitNotes(let attempts):
            history.afterCommit { [weak self] in self?.change { root, _ in root.startsRecorded(attempts) } }
        case .describeInput(let attempt, let shard):
            loop.spawn { [self] in
                guard let found = try? await find(shard).input else { return }
                change { root, _ in root.describe(attempt, input: found) }
            }
        case .readPlacement:
            transport.placement(of: handle.id) { [weak self] placement in
                self?.change { $0.placementRead(placement, now: $1) }
            }
        case .checkPod(let report):
            transport.placement(of: handle.id) { [weak self] placement in
                self?.change { $0.podChecked(for: report, in: placement, now: $1) }
            }
        case .awaitEndOfTurn:
            loop.beforeWaiting { [weak self] in
                self?.change { $0.turnEnded(now: $1) }
                self?.recorder.tellSoon()
            }
        case .wake(let time?): alarm.start(at: time) { [weak self] in self?.change { $0.woke(now: $1) } }
        case .wake(nil): alarm.stop()
        }
    }

    /// Finds a stored shard's input. Its first bytes are read only if the shard's label needs them.
    func find(_ shard: Int) async throws(CoterieError) -> (range: ShardRange, input: ShardInput) {
        let header: [UInt8] = input.hasHeader ? try await input.headerBytes() : []
        let range: ShardRange = try await input.range(of: shard)
        let isNamed: Bool = handle.job.spec.sharder == .arguments && range.count > 0
        let beginning: ArraySlice<UInt8> = isNamed ? try await input.beginning(of: range) : []
        return (range, ShardInput(bytes: range.count, headerBytes: UInt64(header.count), beginning: beginning))
    }

    private func takeBody(of shard: FinishedShard) -> ResultBuffer {
        if case .received(let attempt) = shard.body, let body = bodies.removeValue(forKey: attempt) { return body }
        return ResultBuffer(directory: scratch)
    }

    private func commit(_ shard: FinishedShard) {
        switch (shard.outcome, shard.body) {
        case (.done(let leaf, let attempt), .stored(let blobs)):
            writer.add(shard.head, storedIn: blobs, heldBy: (leaf, attempt))
        case (.done(let leaf, let attempt), _): writer.add(shard.head, takeBody(of: shard), heldBy: (leaf, attempt))
        case (.failed(let failure), _): writer.add(shard.head, takeBody(of: shard), failure: failure)
        }
    }

    private func answer(_ shard: FinishedShard) {
        let body: ResultBuffer? = if case .stored = shard.body { nil } else { takeBody(of: shard) }
        guard case .done(let leaf, let attempt) = shard.outcome else { return direct.finished(shard.head, body) }
        direct.finished(shard.head, body) { [weak self] in
            self?.change { root, _ in root.release([attempt], at: leaf) }
        }
    }
}
