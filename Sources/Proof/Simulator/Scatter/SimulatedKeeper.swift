// Simulates the checkpoints of one attempt. Replaces `CheckpointKeeper` around the real ``CheckpointMachine``, and a program
// that saves its state every few milliseconds.
import Model
import NodeCore
import ScatterCore
import ScatterJobs

final class SimulatedKeeper {
    static let pace: TimeSpan = .milliseconds(10)
    static let fileBytes: Int = 4

    let task: LeafTaskID
    let job: ScatterJob
    let shard: Int
    var machine: CheckpointMachine
    /// What the program would save now; nil until it runs.
    var state: CheckpointLedger.Version?
    var newest: CheckpointLedger.Version?
    /// Set once the program has ended. Called when its last version is stored, or that has failed.
    var afterEnd: (() throws -> Void)?

    init(_ id: LeafTaskID, _ task: SimulatedLeaf.Task, of job: ScatterJob, pod: String) {
        (self.task, self.job, shard) = (id, job, task.shard)
        machine = CheckpointMachine(
            shard: shard, run: job.run, attempt: task.attempt, pod: pod, pace: SimulatedKeeper.pace)
    }

    var comparesContent: Bool { job.createdAtLevel >= FeatureLevel.checkpointProgress }
    var hasProgressed: Bool {
        comparesContent && machine.hasStoredNewContent && (!machine.followsOutput || job.continuesAfterOutput)
    }
}

extension World {
    /// Fetches the checkpoint of the leaf's first task, and then starts the program.
    func restoreCheckpoint(at leaf: SimulatedLeaf, of job: ScatterJob) {
        guard let id = leaf.running.first, let task = leaf.tasks[id] else { return }
        if leaf.client == nil {
            let client = SimulatedClient(index: clients.count, role: .root, generator: generator.fork())
            client.home = leaf.place.host
            clients.append(client)
            schedule(after: .milliseconds(100), .clientClock(client.index))
            leaf.client = client
        }
        let keeper = SimulatedKeeper(id, task, of: job, pod: leaf.pod)
        leaf.keeper = keeper
        // Skipping must be safe whatever the leaf has run before, so every second shard tries it.
        guard !keeper.shard.isMultiple(of: 2) else { return open(keeper, at: leaf) }
        soon(keeper, at: leaf) { world in
            let isKnown: Bool = world.oracle.replica.scatterJobs[job.id]?.checkpoints[keeper.shard] != nil
            guard keeper.machine.skipsOpening(isKnown: isKnown, followsBriefSuccess: true) else {
                return world.open(keeper, at: leaf)
            }
            try world.restore(keeper, at: leaf)
        }
    }

    /// Calls back when the attempt has nothing more to store.
    func storeLastCheckpoint(at leaf: SimulatedLeaf, hasResult: Bool, then: @escaping () throws -> Void) throws {
        guard let keeper = leaf.keeper, keeper.state != nil else {
            leaf.keeper = nil
            return try then()
        }
        if keeper.afterEnd == nil {
            if !hasResult, leaf.command?.health == .sound { save(keeper) }
            keeper.machine.ended(hasResult: hasResult)
        }
        keeper.afterEnd = then
    }

    private func soon(
        _ keeper: SimulatedKeeper, at leaf: SimulatedLeaf, within microseconds: Int64 = 15_000,
        _ action: @escaping (World) throws -> Void
    ) {
        onMachine(leaf.place.host, after: random(500..<microseconds)) {
            if $0.isActive(leaf), leaf.keeper === keeper { try action($0) }
        }
    }

    private func send(
        _ report: CheckpointReport, of keeper: SimulatedKeeper, at leaf: SimulatedLeaf,
        then: @escaping (World, CheckpointReport.Answer) throws -> Void
    ) {
        guard let client = leaf.client else { return }
        ask(client, about: keeper.job, .checkpoint(report)) { [weak self] result in
            self?.soon(keeper, at: leaf) { try then($0, result.map { .init($0) } ?? .failed("no answer")) }
        }
    }

    private func open(_ keeper: SimulatedKeeper, at leaf: SimulatedLeaf) {
        if let task = leaf.tasks[keeper.task] { keeper.machine.adopted(as: task.attempt) }
        send(keeper.machine.opening(), of: keeper, at: leaf) { world, answer in
            switch answer {
            case .accepted: try world.restore(keeper, at: leaf)
            case .fenced, .outdated: world.finishWork(at: leaf, as: .cancelled, after: .zero)
            case .failed: world.open(keeper, at: leaf)
            }
        }
    }

    private func restore(_ keeper: SimulatedKeeper, at leaf: SimulatedLeaf) throws {
        guard leaf.tasks[keeper.task] != nil, !leaf.machine.isEnding else { return }
        let stored: StoredCheckpoint? = oracle.replica.scatterJobs[keeper.job.id]?.checkpoints[keeper.shard]?.stored
        if let blob = stored?.blobs.first, !canFetch(blob, of: keeper.job.key, through: leaf.place.host) {
            return soon(keeper, at: leaf) { $0.open(keeper, at: leaf) }
        }
        let shard = CheckpointLedger.Shard(key: keeper.job.key, number: keeper.shard)
        let earlier: CheckpointLedger.Version? = try stored.map { try scatter.checkpoints.restored($0, for: shard) }
        if earlier != nil { statistics.restoredCheckpoints += 1 }
        keeper.state = CheckpointLedger.Version(
            shard: shard, writer: generator.next(), restored: stored?.blobs.first?.digest,
            followsOutput: earlier?.followsOutput ?? false)
        keeper.machine.began(from: stored, now: hosts[leaf.place.host].localTime(now))
        startCommand(at: leaf)
        if let hang = settings.hang, !isPeaceful {
            work(on: keeper.shard, in: hang, at: leaf)
        } else {
            let span: TimeSpan = random(20_000..<(!isCalm && chance(0.3) ? 3_000_000 : 150_000))
            finishWork(at: leaf, as: .exited(isCalm || chance(0.7) ? 0 : 1), after: span)
        }
        try tend(keeper, at: leaf)
    }

    private func save(_ keeper: SimulatedKeeper) {
        if settings.hang == nil, chance(0.02) {
            keeper.state?.followsOutput = true
            keeper.machine.wroteOutput()
        }
        keeper.newest = keeper.state
        keeper.machine.renamed()
    }

    private func tend(_ keeper: SimulatedKeeper, at leaf: SimulatedLeaf) throws {
        if let task = leaf.tasks[keeper.task] { keeper.machine.adopted(as: task.attempt) }
        if keeper.afterEnd == nil, leaf.command?.health == .sound, chance(0.1) { save(keeper) }
        switch keeper.machine.nextStep(now: hosts[leaf.place.host].localTime(now)) {
        case .send(let report):
            send(report, of: keeper, at: leaf) { world, answer in
                guard keeper.machine.answered(answer, now: world.hosts[leaf.place.host].localTime(world.now)),
                    let task = leaf.tasks[keeper.task]
                else { return }
                leaf.tasks[keeper.task]?.hasProgressed = keeper.hasProgressed
                let isProgress: Bool = keeper.hasProgressed || !keeper.comparesContent
                try world.change(leaf) { machine, _ in
                    machine.checkpointStored(by: task.attempt, isProgress: isProgress)
                }
            }
        case .upload(let mark):
            let upload: CheckpointMachine.Upload = try upload(mark, of: keeper, through: leaf.place.host)
            // A slow upload lets another attempt begin between the announcement and the commit.
            soon(keeper, at: leaf, within: !isCalm && chance(0.1) ? 2_000_000 : 15_000) {
                keeper.machine.uploaded(upload, now: $0.hosts[leaf.place.host].localTime($0.now))
            }
        case .stopCommand: stopCommand(at: leaf, as: .cancelled, wait: .zero)
        case nil:
            guard let afterEnd = keeper.afterEnd, keeper.machine.isDone else { break }
            (leaf.keeper, keeper.afterEnd) = (nil, nil)
            return try afterEnd()
        }
        let pause: Int64 = settings.hang == nil ? 15_000 : 400_000
        soon(keeper, at: leaf, within: pause) { try $0.tend(keeper, at: leaf) }
    }

    private func upload(_ mark: CheckpointMark, of keeper: SimulatedKeeper, through i: Int) throws
        -> CheckpointMachine.Upload
    {
        let size: Int = CheckpointMark.size + SimulatedKeeper.fileBytes
        guard let blob = try store([:], size: size, as: .result, of: keeper.job, through: i) else {
            return .failed("too few nodes have room")
        }
        scatter.marks[blob.digest.digits] = mark
        scatter.checkpoints.versions[blob.digest] = keeper.newest
        var file = StoredCheckpoint()
        (file.blobs, file.bytes) = ([blob], SimulatedKeeper.fileBytes)
        if keeper.comparesContent {
            file.fingerprint = settings.hang?.cause == .sameCheckpoint ? 1 : UInt64(scatter.marks.count)
        }
        return isCalm || chance(0.9) ? .stored(file) : .abandoned
    }

    /// Caps, holds or releases the job of a submitter now and then. Returns whether it has sent an update.
    func steer(_ job: ScatterJob, through client: SimulatedClient) -> Bool {
        guard settings.keepsCheckpoints, job.revision > 0, !job.state.isTerminal,
            job.isHeld ? isPeaceful || client.generator.chance(0.2) : !isCalm && client.generator.chance(0.02),
            client.generator.chance(0.5)
        else { return false }
        var update = JobUpdate()
        update.cap = job.isHeld ? nil : Int(client.generator.next() % 3)
        update.removesCap = update.cap == nil
        ask(client, about: job, .update(update))
        return true
    }
}
