// A leaf of a scatter job. ``LeafMachine`` makes the decisions, and this class carries them out: it talks to the root and the node,
// keeps the bytes of inputs and results, and has a ``ShardRunner`` run the shards.
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling

public final class GatherLeaf: SuppliedContainer, ProgressSource {
    public var onExit: ((Int32) -> Void)?
    public let heartbeatInterval: TimeSpan? = SilenceRules.heartbeatInterval

    private let loop: EventLoop
    private let options: GatherLeafOptions
    private let transport: any GatherTransport
    private let report: Report
    private var machine: LeafMachine
    private var channel: GatherChannel?
    private var workspace: Workspace?
    private var runner: (any ShardRunner)?
    private var hostFiles: HostFileWatch?
    private var values: ValueServer?
    /// The lists of the host's files that were sent on the present connection.
    private var sentLists: Set<ContentDigest> = []
    private var slot: SlotHolder?
    /// Access to the job's record and data in the cluster. Nil until a root has welcomed the leaf.
    private var handle: JobHandle?
    private var job = ScatterJob.absent
    /// What an update may change, from the newest record that was read.
    private var updatable: (revision: Int, limit: TimeSpan?, retries: Int) = (0, nil, ScatterGatherSpec.defaultRetries)
    private var tasks: [LeafTaskID: ShardTask] = [:]
    private let alarm: LoopTimer
    private let beat: LoopTimer
    private var outage = Outage()
    private let isDisconnected = LoopCondition()
    private let disk: FullDisk
    /// The failures that wait for the answer of ``disk``. No shard starts meanwhile.
    private var openFailures: Int = 0
    private var isStoppingIdleProgram: Bool = false
    /// The callbacks of ``stop(_:)``.
    private var afterExit: [() -> Void] = []

    public init(
        loop: EventLoop, options: GatherLeafOptions, transport: any GatherTransport,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.transport = transport
        self.report = report
        machine = LeafMachine(
            LeafSettings(
                pod: options.name, node: options.node, rootSilence: options.rootSilence,
                storedResultBytes: ShardTransfer.smallestResult...ResultWriter.resultLimit))
        disk = FullDisk(
            directory: options.scratch, node: options.node, job: options.gather, transport: transport, loop: loop)
        alarm = LoopTimer(loop: loop)
        beat = LoopTimer(loop: loop)
    }

    public func start() throws(CoterieError) {
        // The workspace depends on the job. Only find out now whether one can be made.
        do { rmdir(try makeScratch(in: options.scratch)) } catch {
            guard disk.isSuspected else { throw error }
            return failUnlessMoving { [report] in
                report("leaf: \(error)")
                $0.stop(code: 1)
            }
        }
        loop.spawn { [self] in await connect() }
        beat.start(every: LeafMachine.beatInterval) { [weak self] in
            guard let self else { return }
            machine.beat(conditions, now: loop.now)
            carryOut()
        }
    }

    /// A second call does not hurry the leaf, because at a host's shutdown it gets SIGTERM from both the system and its
    /// node.
    public func stop(_ done: @escaping () -> Void) {
        guard !isStoppingIdleProgram else { return afterExit.append(done) }
        guard !machine.isStopped else { return done() }
        afterExit.append(done)
        change { $0.stop(code: 143) }
    }

    // MARK: - What the machine decides

    private var conditions: LeafConditions {
        let runner: (any ShardRunner)? = runner
        let channel: GatherChannel? = channel
        return LeafConditions(
            window: runner?.window ?? 1, hasRoom: openFailures == 0 && runner?.hasRoom ?? false,
            isIdle: openFailures == 0 && runner?.isIdle ?? true,
            isCongested: channel?.isCongested ?? false, lastHeard: channel?.lastHeard ?? .zero)
    }

    private func change(_ input: (inout LeafMachine) -> Void) {
        input(&machine)
        carryOut()
    }

    private func carryOut() { while let effect = machine.nextEffect() { carryOut(effect) } }

    private func carryOut(_ effect: LeafEffect) {
        switch effect {
        case .send(let message): channel?.send(message)
        case .flush: channel?.flush()
        case .linger(let isLingering): channel?.isLingering = isLingering
        case .disconnect(let why): channel?.fail(why)
        case .answer(let request):
            channel?.send(.inspection(.answer(Inspection.Answer(to: request, about: runner?.running, now: loop.now))))
        case .readJob: readJob()
        case .setUp(let job): setUp(job)
        case .readEpoch:
            loop.spawn { [self] in
                let epoch: Int? = try? await handle?.outline().epoch
                change { $0.epochRead(epoch) }
            }
        case .readUpdate: loop.spawn { [self] in if let job = try? await handle?.outline() { takeUpdate(from: job) } }
        case .readLeases:
            transport.leaf(options.name, of: options.gather) { [weak self, loop] answer in
                self?.change { $0.leasesRead((try? answer.get()).flatMap(LeafLeases.init(inJob:)), now: loop.now) }
            }
        case .dialSlots:
            slot = SlotHolder(loop: loop, transport: transport) { [weak self, loop] event in
                self?.change { $0.slots(event, now: loop.now) }
            }
        case .slot(let request): slot?.send(request)
        case .create(let id, let order):
            tasks[id] = ShardTask(id, order, scratch: options.scratch, now: loop.now)
        case .appendInput(let id, let bytes): if let task = tasks[id] { append(bytes, to: task) }
        case .fetchInput(let id, let parts): if let task = tasks[id] { fetch(parts, for: task) }
        case .run(let id): if let task = tasks[id] { run(task) }
        case .interrupt(let id): tasks[id]?.isInterrupted = true
        case .storeResult(let id, let epoch): if let task = tasks[id] { storeResult(of: task, epoch: epoch) }
        case .sendPiece(let id): if let task = tasks[id] { sendPiece(of: task) }
        case .adopt(let id, let attempt):
            tasks[id]?.attempt = attempt
            tasks[id]?.sent = 0
        case .drop(let id, let grace):
            guard let task = tasks.removeValue(forKey: id) else { return }
            task.isDropped = true
            runner?.cancel(task, grace: grace)
        case .stopProgram:
            guard let runner else { return machine.programStopped() }
            runner.stop { [self] in
                if job.createdAtLevel >= FeatureLevel.attemptHistory { carryOut(.answer(.lastSample)) }
                change { $0.programStopped() }
            }
        case .advance: machine.advance(conditions, now: loop.now)
        case .awaitEndOfTurn: loop.beforeWaiting { [self] in change { $0.turnEnded() } }
        case .wake(let time): alarm.start(at: time) { [weak self] in self?.change { $0.woke() } }
        case .exit(let code): exit(code)
        }
    }

    // MARK: - The connection

    private func connect() async {
        while !machine.isEnding {
            do {
                let stream = try await transport.dial("\(options.root)/leaf", timeout: .seconds(2))
                guard !machine.isEnding else { return stream.close() }
                let channel = GatherChannel(
                    stream, loop: loop, onMessage: { [weak self] in self?.received($0) },
                    onClosed: { [weak self] in self?.lost($0) })
                channel.onDrain = { [weak self] in self?.change { $0.drained() } }
                channel.batchesWrites = true
                self.channel = channel
                sentLists = []
                change { $0.connected(through: stream.node) }
                while self.channel != nil { await isDisconnected.wait() }
            } catch {
                if !machine.isEnding, outage.add(error, now: loop.now) {
                    report("leaf: cannot reach \(options.root): \(error.message); trying again")
                }
                let document = try? await transport.leaf(options.name, of: options.gather)
                if document?["state"]?.stringValue.flatMap({ GatherState(rawValue: $0) })?.isTerminal == true {
                    return change { $0.stop(code: 0) }
                }
            }
            await loop.sleep(.milliseconds(20))
        }
    }

    private func received(_ message: GatherMessage) {
        machine.received(message, now: loop.now)
        carryOut()
    }

    private func lost(_ why: String) {
        channel = nil
        if machine.isWelcomed { outage.end() }
        if !machine.isEnding { report("leaf: the connection to \(options.root) is lost: \(why)") }
        change { $0.disconnected() }
        isDisconnected.signal()
    }

    // MARK: - Getting ready

    /// Runs one asynchronous step of preparing the leaf for its job, and reports an error in the step to the machine.
    private func prepare(_ step: @escaping (JobHandle) async throws(CoterieError) -> Void) {
        let handle: JobHandle =
            self.handle
            ?? JobHandle(loop: loop, id: options.gather, backend: transport.backend(for: options.gather), timeout: nil)
        self.handle = handle
        loop.spawn { [self] in
            do throws(CoterieError) { try await step(handle) } catch {
                failUnlessMoving { $0.preparationFailed("a leaf cannot start: \(error)", standardError: "") }
            }
        }
    }

    private func readJob() {
        prepare { [self] handle throws(CoterieError) in
            var job: ScatterJob = try await handle.outline()
            if let error = job.unopenedVariableError { throw error }
            job.spec.preferLoginVariables()
            job.spec.limitThreads()
            takeUpdate(from: job)
            change { $0.jobRead(job) }
        }
    }

    private func takeUpdate(from job: ScatterJob) {
        guard job.revision > updatable.revision else { return }
        updatable = (job.revision, job.spec.shardTimeout, job.spec.retries)
        for task in tasks.values {
            task.limit = task.limit.flatMap { own in job.spec.shardTimeout.map { max(own, $0) } }
            task.retries = job.spec.retries
        }
        runner?.limitChanged()
    }

    private func setUp(_ job: ScatterJob) {
        runner?.kill()
        runner = nil
        workspace = nil
        hostFiles = nil
        slot?.close()
        slot = nil
        values.take()?.close()
        prepare { [self] handle throws(CoterieError) in
            if job.takesValues { values = try ValueServer(for: job, handle: handle) }
            if HostFileWatch.isNeeded(for: job) { hostFiles = await watchHostFiles(of: job) }
            let preparation = WorkspacePreparation(
                job: job, handle: handle, options: options, report: report, hostFiles: hostFiles)
            switch try await preparation.run() {
            case .ready(let workspace): await startProgram(of: job, in: workspace)
            case .setupFailed(let why, let standardError, let output):
                failUnlessMoving { $0.preparationFailed(why, standardError: standardError, output: output) }
            }
        }
    }

    /// A process cannot be freed from the observer. So a leaf whose commands need that ends, and its next process learns
    /// from the exit code that it must not observe them.
    private func watchHostFiles(of job: ScatterJob) async -> HostFileWatch {
        let code: Int32? = await withCheckedContinuation { continuation in
            transport.lastExitCode { continuation.resume(returning: $0) }
        }
        let unobserved: HostFileRecord.Unobserved? = code.flatMap { .init(exitCode: $0) }
        return HostFileWatch(for: job, scratch: options.scratch, unobserved: unobserved, loop: loop) {
            [weak self] cause, process in
            guard let self else { return }
            report("leaf: starts again, because \(cause.notice(on: options.node))")
            change { $0.stop(code: cause.exitCode) }
            if let process { Glibc.kill(process, SIGKILL) }
        }
    }

    private func startProgram(of job: ScatterJob, in workspace: Workspace) async {
        var job: ScatterJob = job
        job.spec.environment.merge(workspace.variables) { own, _ in own }
        for (name, value) in workspace.exported { job.spec.environment[name] = value }
        if let values { job.spec.environment[ValueServer.variable] = values.name }
        if job.spec.streamLeaf { await loop.blocking { workspace.watchAll() } }
        guard !machine.isStopped else { return }
        self.workspace = workspace
        self.job = job
        use(
            job.spec.streamLeaf
                ? StreamRunner(
                    loop: loop, job: job, options: options, workspace: workspace, hostFiles: hostFiles,
                    hasMore: { [weak self] in self?.machine.hasUnstartedShards ?? false },
                    onRoom: { [weak self] in self?.change { $0.drained() } })
                : CommandRunner(
                    loop: loop, spec: job.spec, rules: job.rules, stopWait: job.stopWait, options: options,
                    workspace: workspace, hostFiles: hostFiles,
                    resolvingThrough: job.hasReferenceShards ? handle : nil,
                    checkpoints: checkpoints(of: job, in: workspace)))
        change { $0.didSetUp(job) }
    }

    private func checkpoints(of job: ScatterJob, in workspace: Workspace) -> LeafCheckpoints? {
        guard let path = job.spec.checkpoint else { return nil }
        let checkpoints = LeafCheckpoints(
            CheckpointPlace(path, in: workspace, scratch: options.scratch), of: job,
            backend: transport.backend(for: job.id), pod: options.name, scratch: options.scratch, loop: loop,
            report: report)
        checkpoints.hostFiles = hostFiles.map { ($0, options.node) }
        checkpoints.onStored = { [weak self] task, isProgress in
            self?.change { $0.checkpointStored(by: task.attempt, isProgress: isProgress) }
        }
        return checkpoints
    }

    private func use(_ runner: any ShardRunner) {
        self.runner = runner
        runner.onEnd = { [weak self] in self?.ended($0, with: $1) }
        // In a shared directory a stuck process could still write, so its attempt stays open.
        if job.spec.here != nil {
            runner.onStuck = { [weak self] in
                self?.change { $0.programStuck() }
                self?.reportUnkillable()
            }
        }
        runner.onConfirm = { [weak self] task in
            guard let self else { return }
            change { $0.confirmed(task.id) }
            task.input = ResultBuffer(directory: options.scratch)
        }
        runner.onGiveUp = { [weak self] why, standardError in
            guard let self else { return }
            // A stream leaf gives up for its program's answers, which no other node would mend.
            guard !job.spec.streamLeaf else { return change { $0.gaveUp(why, standardError: standardError) } }
            failUnlessMoving { $0.gaveUp(why, standardError: standardError) }
        }
    }

    // MARK: - Inputs and results

    private func append(_ bytes: [UInt8], to task: ShardTask) {
        guard task.inputError == nil else { return }
        do { try task.input.append(bytes) } catch {
            task.inputError = error
            task.input = ResultBuffer(directory: options.scratch)
        }
    }

    private func run(_ task: ShardTask) {
        if let error = task.inputError { return ended(task, with: ShardTask.Result(AttemptOutcome(unstarted: error))) }
        (task.limit, task.retries) = (updatable.limit, updatable.retries)
        runner?.run(task)
    }

    private func ended(_ task: ShardTask, with result: ShardTask.Result) {
        guard result.outcome != .exited(0), !task.isDropped, !task.isInterrupted else {
            return record(result, of: task)
        }
        task.input = ResultBuffer(directory: options.scratch)
        judgeFailure { [self] mustMove in
            if mustMove { machine.leave() }
            record(mustMove ? ShardTask.Result(.cancelled) : result, of: task)
        }
    }

    private func record(_ result: ShardTask.Result, of task: ShardTask) {
        let isRepeat: Bool = task.result != nil
        task.result = result
        if job.createdAtLevel >= FeatureLevel.resultDetails { task.result?.facts.timing = result.timing }
        if isRepeat {
            machine.ranAgain(task.id, result.outcome, bytes: result.facts.bodyBytes)
        } else {
            machine.ran(
                task.id, result.outcome, bytes: result.facts.bodyBytes, isConfirmed: result.isConfirmed, now: loop.now)
        }
        if runner?.isStuck == true { machine.programStuck() }
        carryOut()
        if result.isConfirmed { task.input = ResultBuffer(directory: options.scratch) }
    }

    private func fetch(_ parts: [BlobPart], for task: ShardTask) {
        guard let handle else { return }
        loop.spawn { [self] in
            let isWhole: Bool = (try? await ShardTransfer(handle: handle, task: task).fetchInput(parts)) != nil
            if !isWhole { task.input = ResultBuffer(directory: options.scratch) }
            change { $0.inputFetched(task.id, isWhole: isWhole, now: loop.now) }
        }
    }

    private func storeResult(of task: ShardTask, epoch: Int) {
        guard let handle, let result = task.result else { return }
        let headerBytes = UInt64(job.header.first?.size ?? 0)
        let beginning: [UInt8] = (try? task.input.read(at: headerBytes, limit: ShardResult.labelBytes)) ?? []
        let label = ShardResult.label(
            of: task.order.shard, in: job.spec, grid: try? Grid(job.spec.grid), beginning: beginning[...])
        let head = ShardResult(
            shard: task.order.shard, state: .done, node: options.node.isEmpty ? options.name : options.node,
            attempts: task.order.number, label: label, facts: result.facts)
        loop.spawn { [self] in
            // A result that is in doubt goes through the root, which records the doubt for later stages.
            let transfer: ShardTransfer = ShardTransfer(handle: handle, task: task)
            guard ResultDoubt(standardError: Array(result.standardError.suffix(1_024))) == nil,
                await transfer.isWorthStoring(result)
            else { return change { $0.resultStored(task.id) } }
            task.storedOutput = await transfer.store(result, head: head, epoch: epoch)
            change { $0.resultStored(task.id) }
        }
    }

    private func sendPiece(of task: ShardTask) {
        guard var result = task.result else { preconditionFailure("only a task that has ended is in the outbox") }
        for list in result.hostLists where sentLists.insert(list.digest).inserted {
            channel?.send(.hostFiles(list.bytes))
        }
        for start in stride(from: 0, to: task.storedOutput.count, by: GatherLimits.blobCount) {
            let blobs: [Blob] = Array(task.storedOutput[start...].prefix(GatherLimits.blobCount))
            channel?.send(.storedOutput(task.attempt, blobs))
        }
        do throws(CoterieError) {
            if task.storedOutput.isEmpty {
                let (bytes, isLast) = try result.read(at: task.sent)
                task.sent += bytes.count
                if !bytes.isEmpty { channel?.send(.output(task.attempt, bytes)) }
                guard isLast else { return }
            }
        } catch { result = ShardTask.Result(.notStarted(error.message)) }
        machine.bodySent(task.id, result.outcome, result.facts)
    }

    // MARK: - The end

    private func judgeFailure(then: @escaping (_ mustMove: Bool) -> Void) {
        guard disk.isSuspected else { return then(false) }
        openFailures += 1
        loop.spawn { [self] in
            let mustMove: Bool = await disk.mustMove()
            openFailures -= 1
            if mustMove { report("leaf: the node's disk is full, so its shards move to other nodes") }
            then(mustMove)
        }
    }

    private func failUnlessMoving(_ fail: @escaping (inout LeafMachine) -> Void) {
        judgeFailure { [self] mustMove in change { if mustMove { $0.stop(code: 0) } else { fail(&$0) } } }
    }

    private func reportUnkillable() {
        transport.reportUnkillable { [weak self] error in
            guard let self, error?.isTransient == true, !machine.isStopped else { return }
            loop.spawn { [self] in
                await loop.sleep(.seconds(1))
                reportUnkillable()
            }
        }
    }

    private func exit(_ code: Int32) {
        if runner?.isStuck == true { workspace?.isAbandoned = true }
        // No sandbox takes the shared memory of a plain job's idle program with it, so the program may clean up first.
        if PlainContainer.isCurrent, code != LeafLeases.fencedCode, runner?.isIdle == true, let idle = runner.take() {
            isStoppingIdleProgram = true
            return idle.stop { [self] in
                isStoppingIdleProgram = false
                if idle.isStuck { workspace?.isAbandoned = true }
                idle.kill()
                exit(code)
            }
        }
        runner?.kill()
        if code == LeafLeases.fencedCode {
            report("leaf: stopped its shard, because the cluster has been out of reach for the grace period")
        }
        slot?.close()
        values.take()?.close()
        alarm.close()
        beat.close()
        channel?.close()
        handle?.close()
        channel = nil
        isDisconnected.signal()
        guard workspace?.isAbandoned == true else { return finishExit(code) }
        // The container cannot end before the stuck process, so the node would not notice that the leaf is gone.
        report("leaf: retires, because \(TreeStop.stuckNotice)")
        transport.reportUnkillable { [self] _ in finishExit(code) }
    }

    private func finishExit(_ code: Int32) {
        runner = nil
        workspace = nil
        hostFiles = nil
        tasks = [:]
        transport.close()
        onExit.take()?(code)
        for done in exchange(&afterExit, with: []) { done() }
    }
}
