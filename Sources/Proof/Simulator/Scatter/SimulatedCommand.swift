// The process that runs a shard at a simulated leaf, with its time limit and the signals that stop it. Replaces
// `CommandProcess` and `TreeStop`.
import Model
import ScatterCore
import ScatterJobs

final class SimulatedCommand {
    enum Health { case sound, frozen, unkillable, killed }

    let place: PodPlace
    let job: ScatterJob
    let shard: Int
    let began: MonotonicTime
    var health: Health = .sound
    /// The outcome of a command that is being stopped.
    var verdict: AttemptOutcome?
    /// Whether its leaf has found that SIGKILL does not end it.
    var hasOutlastedKill: Bool = false
    /// Whether its node has been out of contact while it was unkillable, so that the cluster could not learn of it.
    var isOutOfSight: Bool = false

    init(of job: ScatterJob, shard: Int, at place: PodPlace, now: MonotonicTime) {
        (self.place, self.job, self.shard, began) = (place, job, shard, now)
    }

    var canEnd: Bool { health == .sound || health == .killed }
}

extension World {
    /// A job with `here` must wait for an unkillable command or its only setup, so those hang only for this time.
    static let writerHang: TimeSpan = .seconds(80)

    /// Starts the command for the leaf's first task. The caller schedules its own end.
    func startCommand(at leaf: SimulatedLeaf) {
        guard let job = leaf.job, let task = leaf.running.first.flatMap({ leaf.tasks[$0] }) else { return }
        let command = SimulatedCommand(of: job, shard: task.shard, at: leaf.place, now: now)
        leaf.command = command
        guard let limit = job.spec.shardTimeout else { return }
        during(command, at: leaf, after: limit) { $0.stopCommand(at: leaf, as: .timedOut, wait: job.stopWait) }
    }

    private func during(
        _ command: SimulatedCommand, at leaf: SimulatedLeaf, after span: TimeSpan,
        _ action: @escaping (World) throws -> Void
    ) {
        onMachine(leaf.place.host, after: span) { if $0.isActive(leaf), leaf.command === command { try action($0) } }
    }

    /// Sends SIGTERM, and SIGKILL after `wait`.
    func stopCommand(at leaf: SimulatedLeaf, as verdict: AttemptOutcome, wait: TimeSpan) {
        let command: SimulatedCommand? = leaf.command
        guard command?.verdict == nil else { return }
        command?.verdict = verdict
        guard let command, command.health != .sound else {
            return leaf.machine.isEnding ? () : finishWork(at: leaf, as: verdict, after: random(100..<40_000))
        }
        during(command, at: leaf, after: wait) { if command.health == .frozen { try $0.die(command, at: leaf) } }
        during(command, at: leaf, after: wait + .dyingTime) {
            if command.health == .unkillable { try $0.giveUp(command, at: leaf) }
        }
    }

    /// The leaf is stopping. Its program finishes no shard any more, but keeps its slot until it has saved its work.
    func stopProgram(at leaf: SimulatedLeaf) throws {
        leaf.work += 1
        if let command = leaf.command, !command.canEnd, !command.hasOutlastedKill {
            return stopCommand(at: leaf, as: .cancelled, wait: command.job.stopWait)
        }
        try storeLastCheckpoint(at: leaf, hasResult: false) { [unowned self] in
            onMachine(leaf.place.host, after: random(100..<(!isCalm && chance(0.2) ? 2_000_000 : 40_000))) {
                try $0.change(leaf) { machine, _ in machine.programStopped() }
            }
        }
    }

    private func die(_ command: SimulatedCommand, at leaf: SimulatedLeaf) throws {
        command.health = .killed
        guard isActive(leaf), leaf.command === command else { return }
        guard !leaf.machine.isEnding else { return try stopProgram(at: leaf) }
        finishWork(at: leaf, as: command.verdict ?? .exited(1), after: random(100..<40_000))
    }

    // MARK: - Commands that hang in the kernel

    func hangInKernel(at leaf: SimulatedLeaf) {
        guard let command = leaf.command else { return }
        command.health = .unkillable
        scatter.unkillable.append((command, leaf))
        hosts[leaf.place.host].pods?.change(leaf.place.key) { pod, _ in pod.hasUnkillableProcess = true }
        if command.job.spec.here != nil { after(World.writerHang) { try $0.release(command) } }
    }

    private func giveUp(_ command: SimulatedCommand, at leaf: SimulatedLeaf) throws {
        note(64, UInt64(leaf.place.host), text: "\(leaf.pod) cannot kill shard \(command.shard)")
        command.hasOutlastedKill = true
        leaf.hasStuckProgram = true
        guard !leaf.machine.isEnding else { return try stopProgram(at: leaf) }
        guard command.job.spec.here == nil else {
            reportUnkillableProcess(of: leaf)
            leaf.usesSlot = false
            return try change(leaf) { machine, _ in machine.programStuck() }
        }
        leaf.work += 1
        try storeLastCheckpoint(at: leaf, hasResult: false) { [unowned self] in
            guard !leaf.machine.isEnding else { return try stopProgram(at: leaf) }
            try workEnded(at: leaf, command.verdict ?? .cancelled)
        }
    }

    func reportUnkillableProcess(of leaf: SimulatedLeaf) {
        hosts[leaf.place.host].pods?.change(leaf.place.key) { $0.reportUnkillableProcess(now: $1) }
    }

    /// The file system or device answers again, and the process ends.
    private func release(_ command: SimulatedCommand) throws {
        guard let at = scatter.unkillable.firstIndex(where: { $0.command === command }) else { return }
        let leaf: SimulatedLeaf = scatter.unkillable.remove(at: at).leaf
        note(66, UInt64(leaf.place.host), text: "the kernel releases shard \(command.shard) of \(leaf.pod)")
        hosts[leaf.place.host].pods?.change(leaf.place.key) { $0.releaseUnkillableProcess(now: $1) }
        try die(command, at: leaf)
    }

    /// Once the clients have finished, all hanging commands end, and their pods must go.
    func reviewUnkillableCommands() throws {
        scatter.unkillable.removeAll {
            let place: PodPlace = $0.command.place
            return !hosts[place.host].isUp || hosts[place.host].life != place.life
        }
        for (command, _) in scatter.unkillable {
            if hosts.contains(where: { !canTalk(command.place.host, $0.index) }) { command.isOutOfSight = true }
            if stage >= .probing { try release(command) }
        }
    }
}
