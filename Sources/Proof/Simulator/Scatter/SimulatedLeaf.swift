// A simulated leaf, the pod that runs shards of a scatter job and sends the results to the job's root pod. Replaces
// `GatherLeaf` and the job's program around the real ``LeafMachine``. It runs wherever the leader has placed a leaf
// pod, dies with its node, and may outlive its pod for a while.
import Model
import ScatterCore
import ScatterJobs

final class SimulatedLeaf {
    /// A real leaf writes results of these sizes directly to the cluster's storage. In the simulation that write always
    /// fails, so the leaf falls back to sending the result to the root.
    static let storedResultBytes: ClosedRange<Int> = 1_000...1_000_000
    static let rootSilence: TimeSpan = .milliseconds(2_500)
    static let largestStreamWindow: Int = 8

    struct Task {
        var shard: Int
        var attempt: AttemptID
        var outcome: AttemptOutcome = .cancelled
        var value: UInt64 = 0
        var hasProgressed: Bool = false
        var isBodySent: Bool = false
    }

    let place: PodPlace
    let pod: String
    let jobID: String
    var machine: LeafMachine
    /// The job record with which the leaf's program was set up.
    var job: ScatterJob?
    var isSetUp: Bool = false
    var tasks: [LeafTaskID: Task] = [:]
    /// The tasks that were passed to the program, which works on the first one.
    var running: [LeafTaskID] = []
    /// The process that runs the first of them.
    var command: SimulatedCommand?
    /// Whether a command has outlasted SIGKILL, so that the program takes no more shards.
    var hasStuckProgram: Bool = false
    var window: Int = 1
    /// A generation counter that rises whenever the program begins or abandons a shard. A scheduled end of a shard is
    /// ignored if the counter has changed since.
    var work: Int = 0
    /// For a job with checkpoints: those of the present attempt, and the client that reports them.
    var keeper: SimulatedKeeper?
    var client: SimulatedClient?

    var root: (out: SimulatedPipe<GatherMessage>, in: SimulatedPipe<GatherMessage>)?
    var lastHeard: MonotonicTime = .zero
    var owesAnswerToRecall: Bool = false
    var slots: (out: SimulatedPipe<SlotRequest>, in: SimulatedPipe<SlotEvent>)?
    /// Whether the program's current shard occupies a slot (one of the cores that the node grants to leaves). That is
    /// so if the shard started while the leaf was connected to its node's slot service.
    var usesSlot: Bool = false
    /// Whether the shard that waits for the root's record got its turn before that connection was made.
    var hasTurnWithoutSlot: Bool = false
    /// The time for which the leaf has held a slot without work.
    var idleInSlot: TimeSpan = .zero

    var awaitsEndOfTurn: Bool = false
    /// When the state machine wants to be woken, by the host's clock.
    var wakeAt: MonotonicTime?
    var beatAt: MonotonicTime = .zero
    /// When the next heartbeat to its node is due.
    var nodeBeatAt: MonotonicTime = .zero
    /// When the process is stopped, once its pod is gone.
    var stopsAt: MonotonicTime?
    /// Whether the leaf is exempt from the check that two leaves never run the same shard at once. It becomes exempt
    /// when its host is paused or its pod is told to stop.
    var isExempt: Bool = false
    /// A frozen leaf handles nothing, but its command runs on until the pod is killed.
    var isFrozen: Bool = false
    var isGone: Bool = false

    init(pod: String, of jobID: String, at place: PodPlace, node: String) {
        self.place = place
        self.pod = pod
        self.jobID = jobID
        machine = LeafMachine(
            LeafSettings(
                pod: pod, node: node, rootSilence: SimulatedLeaf.rootSilence,
                storedResultBytes: SimulatedLeaf.storedResultBytes))
    }
}

extension World {
    /// A machine that is paused for longer counts as frozen.
    private static let shortPause: TimeSpan = .milliseconds(200)

    /// Starts and ends the processes of leaf pods, and runs their timers.
    func runLeaves(in pods: [(place: PodPlace, name: String)]) throws {
        for (place, name) in pods where !scatter.startedPods.contains(place) {
            guard let job = hosts[place.host].core?.scatterJob(ofPod: name), name != ScatterPods.rootName(job.id)
            else { continue }
            scatter.startedPods.insert(place)
            note(44, UInt64(place.host), text: "\(name) starts on \(place.host)")
            scatter.leaves.append(
                SimulatedLeaf(pod: name, of: job.id, at: place, node: hosts[place.host].name))
        }
        for leaf in scatter.leaves where !leaf.isGone {
            let host: SimulatedHost = hosts[leaf.place.host]
            if host.pausedUntil > now + World.shortPause { leaf.isExempt = true }
            if !leaf.isFrozen, oracle.replica.pods.contains(where: { $0.name == leaf.pod && $0.shouldStop }) {
                leaf.isExempt = true
            }
            if !isAlive(leaf) {
                end(leaf, isNoticed: host.isPowered)
            } else if host.pausedUntil <= now {
                try tend(leaf, hasPod: pods.contains { $0.place == leaf.place })
            }
        }
        scatter.leaves.removeAll(where: \.isGone)
    }

    func isAlive(_ leaf: SimulatedLeaf) -> Bool {
        !leaf.isGone && hosts[leaf.place.host].isUp && hosts[leaf.place.host].life == leaf.place.life
    }

    func isActive(_ leaf: SimulatedLeaf) -> Bool { isAlive(leaf) && !leaf.isFrozen }

    private func tend(_ leaf: SimulatedLeaf, hasPod: Bool) throws {
        guard !leaf.isFrozen else { return hasPod ? () : end(leaf, isNoticed: true) }
        if !hasPod, leaf.stopsAt == nil {
            // A real pod is reported as gone only when its processes have ended, and a job in a shared directory
            // (`here`) relies on that. So only leaves of other jobs may outlive their pods.
            leaf.stopsAt = now + (!isCalm && leaf.job?.spec.here == nil && chance(0.5) ? random(0..<2_000_000) : .zero)
        }
        if let time = leaf.stopsAt, time <= now {
            try change(leaf) { machine, _ in machine.stop(code: 143) }
            // A leaf in a shared directory must not outlive its pod, so its program gets no time.
            if leaf.job?.spec.here != nil, leaf.command?.health != .unkillable {
                try change(leaf) { machine, _ in machine.programStopped() }
            }
            if leaf.isGone { return }
        }
        if !isCalm, chance(0.001) {
            // The leaf crashes, and its pod starts the container again.
            restartContainer(of: leaf)
            leaf.root?.out.loseUnwritten()
            return end(leaf, isNoticed: true)
        }
        if !isCalm, chance(0.002) { try disconnect(leaf) }
        if !isCalm, leaf.slots != nil, chance(0.001) { try loseSlots(of: leaf) }
        // An agent that cannot follow the log relays nothing after its grace period.
        let isCutOff: Bool = now - (hosts[leaf.place.host].detachedSince ?? now) >= settings.silentNodeGrace
        if leaf.root != nil, isCutOff || hasReplacedRoot(leaf) { try disconnect(leaf) }
        if leaf.root == nil, !isCutOff, !leaf.machine.isEnding { try dialRoot(for: leaf) }
        try sendHeartbeat(from: leaf.place, next: &leaf.nodeBeatAt)
        let time: MonotonicTime = hosts[leaf.place.host].localTime(now)
        if let wakeAt = leaf.wakeAt, wakeAt <= time {
            leaf.wakeAt = nil
            try change(leaf) { machine, _ in machine.woke() }
        }
        if leaf.beatAt <= time {
            leaf.beatAt = time + LeafMachine.beatInterval
            let conditions: LeafConditions = conditions(of: leaf)
            try change(leaf) { $0.beat(conditions, now: $1) }
        }
    }

    /// The leaf's own command kills it. Its pod starts it again.
    func kill(_ leaf: SimulatedLeaf, skipsBackOff: Bool = false) {
        guard isActive(leaf) else { return }
        restartContainer(of: leaf, atOnce: skipsBackOff)
        end(leaf, isNoticed: true)
    }

    private func restartContainer(of leaf: SimulatedLeaf, atOnce: Bool = true) {
        scatter.startedPods.remove(leaf.place)
        guard !atOnce || scatter.unkillable.contains(where: { $0.leaf === leaf }) else { return }
        hosts[leaf.place.host].pods?.change(leaf.place.key) { $0.exit(isSuccess: false, now: $1) }
    }

    /// Ends the leaf's process.
    /// - Parameter isNoticed: whether the host closes the streams of the process, so that the root notices the end.
    private func end(_ leaf: SimulatedLeaf, isNoticed: Bool) {
        note(45, UInt64(leaf.place.host), text: "\(leaf.pod) ends on \(leaf.place.host)")
        leaf.isGone = true
        leaf.running = []
        leaf.usesSlot = false
        if isNoticed, let root = leaf.root { write(nil, to: root.out) }
        leaf.root?.in.onMessage = nil
        leaf.keeper = nil
        if let client = leaf.client { kill(client) }
        closeSlots(of: leaf)
    }

    // MARK: - The state machine

    /// Passes one input to the leaf's state machine, and then ends its turn of the event loop.
    func change(_ leaf: SimulatedLeaf, _ input: (inout LeafMachine, MonotonicTime) -> Void) throws {
        try pass(to: leaf, input)
        try endTurn(of: leaf)
    }

    private func pass(to leaf: SimulatedLeaf, _ input: (inout LeafMachine, MonotonicTime) -> Void) throws {
        guard isActive(leaf) else { return }
        input(&leaf.machine, hosts[leaf.place.host].localTime(now))
        while let effect = leaf.machine.nextEffect() { try carryOut(effect, of: leaf) }
        if !leaf.machine.awaitsRecord { leaf.hasTurnWithoutSlot = false }
    }

    private func endTurn(of leaf: SimulatedLeaf) throws {
        while leaf.awaitsEndOfTurn {
            leaf.awaitsEndOfTurn = false
            try pass(to: leaf) { machine, _ in machine.turnEnded() }
        }
        guard isActive(leaf) else { return }
        leaf.machine.checkInvariants()
        if leaf.owesAnswerToRecall { throw Violation("\(leaf.pod) does not answer a recall") }
    }

    private func later(
        _ leaf: SimulatedLeaf, _ microseconds: Range<Int64>,
        _ input: @escaping (inout LeafMachine, MonotonicTime) -> Void
    ) {
        onMachine(leaf.place.host, after: random(microseconds)) { try $0.change(leaf, input) }
    }

    private func conditions(of leaf: SimulatedLeaf) -> LeafConditions {
        LeafConditions(
            window: leaf.window, hasRoom: leaf.running.count < leaf.window, isIdle: leaf.running.isEmpty,
            isCongested: false, lastHeard: leaf.lastHeard)
    }

    private func carryOut(_ effect: LeafEffect, of leaf: SimulatedLeaf) throws {
        switch effect {
        case .send(let message):
            if case .returned = message { leaf.owesAnswerToRecall = false }
            if let root = leaf.root { write(message, to: root.out) }
        case .disconnect: try disconnect(leaf)
        case .readJob:
            readRecord(for: leaf) { machine, job in
                guard let job else { return machine.preparationFailed("the job is gone", standardError: "") }
                machine.jobRead(job)
            }
        case .readEpoch: readRecord(for: leaf) { $0.epochRead($1?.epoch) }
        case .readLeases:
            readDocument(of: leaf.jobID, leaf: leaf.pod, through: leaf.place.host) { world, document in
                try world.change(leaf) { $0.leasesRead(document.flatMap(LeafLeases.init(inJob:)), now: $1) }
            }
        case .setUp(let job):
            leaf.job = job
            leaf.keeper = nil
            leaf.command = nil
            leaf.running = []
            leaf.work += 1
            leaf.window = 1
            closeSlots(of: leaf)
            leaf.isSetUp = false
            setUp(job, at: leaf)
        case .dialSlots: dialSlots(for: leaf, after: random(100..<2_000))
        case .slot(let request): if let slots = leaf.slots { write(request, to: slots.out) }
        case .create(let id, let order): leaf.tasks[id] = .init(shard: order.shard, attempt: order.attempt)
        case .fetchInput(let id, _):
            let isWhole: Bool = chance(0.7)
            later(leaf, 500..<30_000) { $0.inputFetched(id, isWhole: isWhole, now: $1) }
        case .run(let id): try run(id, at: leaf)
        case .storeResult(let id, _): later(leaf, 500..<50_000) { machine, _ in machine.resultStored(id) }
        case .sendPiece(let id): try sendPiece(of: id, from: leaf)
        case .adopt(let id, let attempt):
            leaf.tasks[id]?.attempt = attempt
            leaf.tasks[id]?.isBodySent = false
        case .drop(let id, let grace):
            leaf.tasks[id] = nil
            if grace == .zero, leaf.keeper?.task == id { leaf.keeper?.machine.abandon() }
            // Cancel the running shard only if the job starts a process for each shard. With `streamLeaf`, one
            // long-running process answers all shards, and cannot abandon one.
            if leaf.running.first == id, leaf.job?.spec.streamLeaf == false, !leaf.machine.isEnding {
                stopCommand(at: leaf, as: .cancelled, wait: grace)
            }
        case .stopProgram: try stopProgram(at: leaf)
        case .advance: leaf.machine.advance(conditions(of: leaf), now: hosts[leaf.place.host].localTime(now))
        case .awaitEndOfTurn: leaf.awaitsEndOfTurn = true
        case .wake(let time): leaf.wakeAt = time
        case .exit(let code):
            try checkMayEnd(leaf)
            if code == LeafLeases.fencedCode {
                statistics.fencedLeaves += 1
                restartContainer(of: leaf)
            }
            if leaf.hasStuckProgram { reportUnkillableProcess(of: leaf) }
            if code == 0 { hosts[leaf.place.host].pods?.exit(leaf.place.key, isSuccess: true) }
            end(leaf, isNoticed: true)
        case .flush, .linger, .appendInput, .readUpdate: break
        // Simulated commands write no log.
        case .answer: if let root = leaf.root { write(.inspection(.answer(.absent)), to: root.out) }
        case .interrupt: throw Violation("\(leaf.pod) does \(effect) unasked")
        }
    }

    /// Reads the job's record for the leaf. The read is linearizable, so it waits while the leaf's node knows no
    /// leader.
    private func readRecord(for leaf: SimulatedLeaf, then: @escaping (inout LeafMachine, ScatterJob?) -> Void) {
        onMachine(leaf.place.host, after: random(500..<30_000)) { world in
            guard world.isAlive(leaf) else { return }
            guard world.hosts[leaf.place.host].core?.raft?.leader != nil else {
                return world.readRecord(for: leaf, then: then)
            }
            let job: ScatterJob? = world.oracle.replica.scatterJobs[leaf.jobID]
            world.later(leaf, 100..<5_000) { machine, _ in then(&machine, job) }
        }
    }

    // MARK: - The root

    /// An agent cuts its streams to a pod that has moved off a node that was given up.
    private func hasReplacedRoot(_ leaf: SimulatedLeaf) -> Bool {
        guard lasting.since != nil || settings.hasLongWork, let there = leaf.root?.out.to, there != leaf.place.host,
            let core = hosts[leaf.place.host].core
        else { return false }
        return core.isUnreached(hosts[there].id) && core.podNode(ScatterPods.rootName(leaf.jobID)) != hosts[there].id
    }

    /// Connects the leaf to a root of its job. Sometimes picks a deposed root, because the leaf's node may not know the
    /// new root yet.
    private func dialRoot(for leaf: SimulatedLeaf) throws {
        let here: Int = leaf.place.host
        let roots: [SimulatedRoot] = scatter.roots.filter {
            $0.job.id == leaf.jobID && $0.machine != nil && !$0.client.isDone && canTalk(here, $0.place.host)
        }
        guard let root = isCalm || chance(0.7) ? roots.last : roots.first else { return }
        let out: SimulatedPipe<GatherMessage> = SimulatedPipe(from: here, to: root.place.host)
        let back: SimulatedPipe<GatherMessage> = SimulatedPipe(from: root.place.host, to: here)
        back.onMessage = { [weak leaf] world, message in
            guard let leaf, !leaf.isFrozen else { return }
            guard let message else { return try world.disconnect(leaf) }
            leaf.lastHeard = world.hosts[here].localTime(world.now)
            if message == .recall { leaf.owesAnswerToRecall = true }
            try world.pass(to: leaf) { $0.received(message, now: $1) }
        }
        back.onTurnEnd = { [weak leaf] world in if let leaf { try world.endTurn(of: leaf) } }
        leaf.root = (out, back)
        leaf.lastHeard = hosts[here].localTime(now)
        accept(from: out, answering: back, at: root)
        let node: NodeID = hosts[here].id
        try change(leaf) { machine, _ in machine.connected(through: node) }
    }

    private func disconnect(_ leaf: SimulatedLeaf) throws {
        guard let root = leaf.root.take() else { return }
        root.in.onMessage = nil
        write(nil, to: root.out)
        try change(leaf) { machine, _ in machine.disconnected() }
    }

    private func sendPiece(of id: LeafTaskID, from leaf: SimulatedLeaf) throws {
        guard let task = leaf.tasks[id], let root = leaf.root else {
            throw Violation("\(leaf.pod) sends a result that it does not have, or has no root for")
        }
        var facts = AttemptFacts()
        facts.outputBytes = MemoryLayout<UInt64>.size
        facts.hasProgressed = task.hasProgressed && task.outcome == .timedOut
        guard !task.isBodySent else { return leaf.machine.bodySent(id, task.outcome, facts) }
        leaf.tasks[id]?.isBodySent = true
        write(.output(task.attempt, withUnsafeBytes(of: task.value) { Array($0) }), to: root.out)
    }

    // MARK: - The program

    private func setUp(_ job: ScatterJob, at leaf: SimulatedLeaf, mayFreeze: Bool = true) {
        var span: TimeSpan = random(1_000..<(chance(0.1) ? 600_000 : 30_000))
        if let hang = settings.hang, !isPeaceful { span = span + hang.setupTime }
        onMachine(leaf.place.host, after: span) { world in
            if mayFreeze, world.scatter.hostOfFrozenSetups == leaf.place.host, world.isWatched(job.id) {
                // A setup in a shared directory may be the job's one writer, for which it must wait.
                guard job.spec.here != nil else { return }
                return world.after(World.writerHang) {
                    if leaf.job?.run == job.run { $0.setUp(job, at: leaf, mayFreeze: false) }
                }
            }
            guard world.settings.hang?.cause != .fatalSetup || world.isPeaceful else { return world.kill(leaf) }
            try world.change(leaf) { machine, _ in
                leaf.isSetUp = true
                machine.didSetUp(job)
            }
        }
    }

    private func run(_ id: LeafTaskID, at leaf: SimulatedLeaf) throws {
        guard let task = leaf.tasks[id], let job = leaf.job, leaf.running.count < leaf.window else {
            throw Violation("\(leaf.pod) starts a shard for which its program has no room")
        }
        if leaf.hasStuckProgram { throw Violation("\(leaf.pod) starts a shard beside one that it cannot kill") }
        if leaf.machine.isEnding { throw Violation("\(leaf.pod) starts a shard while it is stopping") }
        note(46, UInt64(leaf.place.host), UInt64(task.shard), text: "\(leaf.pod) runs shard \(task.shard)")
        try scatter.runs.started(task.shard, of: job, isHealthy: settings.isHealthy)
        try checkOneWriter(of: task.shard, in: job, at: leaf)
        leaf.running.append(id)
        try checkSlots(afterStartAt: leaf)
        if leaf.running.count == 1 { beginWork(at: leaf) }
    }

    private func checkOneWriter(of shard: Int, in job: ScatterJob, at leaf: SimulatedLeaf) throws {
        guard job.spec.here != nil, job.spec.hedge == .off, !leaf.isExempt else { return }
        for other in scatter.leaves where other !== leaf && isAlive(other) && !other.isExempt {
            guard other.job?.key == job.key, other.job?.run == job.run,
                other.running.contains(where: { other.tasks[$0]?.shard == shard }),
                hosts[other.place.host].pods?.running.contains(other.place.key) == true
            else { continue }
            throw Violation("gather \(job.id): \(leaf.pod) starts shard \(shard), which \(other.pod) still runs")
        }
        for (command, _) in scatter.unkillable where command.job.key == job.key && command.job.run == job.run {
            guard command.shard == shard, !command.isOutOfSight else { continue }
            throw Violation("gather \(job.id): \(leaf.pod) starts shard \(shard), whose command hangs in the kernel")
        }
    }

    func beginWork(at leaf: SimulatedLeaf) {
        if let job = leaf.job, job.spec.checkpoint != nil { return restoreCheckpoint(at: leaf, of: job) }
        startCommand(at: leaf)
        if let hang = settings.hang, !isPeaceful, let command = leaf.command {
            return work(on: command.shard, in: hang, at: leaf)
        }
        if let sweep = settings.sweep, !isPeaceful, let shard = leaf.running.first.flatMap({ leaf.tasks[$0]?.shard }) {
            let (outcome, span) = attempt(of: shard, in: sweep, on: leaf.place.host)
            return finishWork(at: leaf, as: outcome, after: span)
        }
        if settings.hasLongWork, !isPeaceful { return }
        if lacksProgram(leaf.place.host) { return finishWork(at: leaf, as: .exited(127), after: random(100..<4_000)) }
        let usual: Range<Int64> = leaf.job?.spec.leaf == Submission.quickCommand ? 100..<4_000 : 0..<60_000
        // Make some shards run longer than the cluster waits for a node that has stopped answering.
        let isLong: Bool = leaf.job?.spec.here != nil && !isCalm && chance(settings.hasLongOutages ? 0.5 : 0.1)
        let span: TimeSpan =
            isLong
            ? random(3_000_000..<8_000_000)
            : random(chance(0.04) ? 100_000..<(chance(0.2) ? 1_200_000 : 400_000) : usual)
        // Exit code 65 fails the shard for good, while exit code 1 causes another attempt.
        finishWork(at: leaf, as: .exited(isCalm || chance(0.97) ? 0 : chance(0.4) ? 65 : 1), after: span)
    }

    func finishWork(at leaf: SimulatedLeaf, as outcome: AttemptOutcome, after span: TimeSpan) {
        leaf.work += 1
        onMachine(leaf.place.host, after: span) { [work = leaf.work] world in
            guard world.isActive(leaf), leaf.work == work, leaf.command?.canEnd != false else { return }
            try world.storeLastCheckpoint(at: leaf, hasResult: outcome == .exited(0)) { [unowned world] in
                if leaf.work == work { try world.workEnded(at: leaf, outcome) }
            }
        }
    }

    func workEnded(at leaf: SimulatedLeaf, _ outcome: AttemptOutcome) throws {
        guard let job = leaf.job else { return }
        let id: LeafTaskID = leaf.running.removeFirst()
        leaf.command = nil
        let succeeded: Bool = outcome == .exited(0)
        leaf.tasks[id]?.outcome = outcome
        if succeeded, let shard = leaf.tasks[id]?.shard {
            let value: UInt64 = generator.next()
            leaf.tasks[id]?.value = value
            scatter.ledger.produced(value, for: shard, of: job)
            scatter.chains.produced(value, for: shard, of: job)
        }
        if job.spec.streamLeaf { leaf.window = succeeded ? min(leaf.window + 1, SimulatedLeaf.largestStreamWindow) : 1 }
        if leaf.hasStuckProgram { leaf.running = [] }
        if leaf.running.isEmpty { leaf.usesSlot = false } else { beginWork(at: leaf) }
        let bytes: Int = chance(0.05) ? SimulatedLeaf.storedResultBytes.lowerBound : MemoryLayout<UInt64>.size
        let isHeld: Bool = job.spec.streamLeaf && succeeded && chance(0.5)
        if isHeld { later(leaf, 100..<50_000) { machine, _ in machine.confirmed(id) } }
        try change(leaf) {
            $0.ran(id, outcome, bytes: bytes, isConfirmed: !isHeld, now: $1)
            if leaf.hasStuckProgram { $0.programStuck() }
        }
    }
}
