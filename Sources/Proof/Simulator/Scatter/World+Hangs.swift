// One job on three sound hosts, in which one process freezes for good, or something sound merely looks frozen. Nothing else
// fails and nobody retries the job, so it must end by itself, in time, and without the loss of any sound work.
import Model
import ScatterCore
import ScatterJobs

public struct Hang: Sendable, CustomStringConvertible {
    enum Cause: Equatable {
        case frozen(Freeze)
        /// A leaf of a job with `here` freezes while its node is cut off, and so cannot stop its command when its lease ends.
        case frozenWhileCutOff
        /// No node can run the root, and the deadline must hold without one.
        case noRoot
        /// Loops, which must fail the job: each setup kills its leaf, or each attempt does after saving the same state.
        case fatalSetup, sameCheckpoint
        /// The sound cases, in which nothing may be ended.
        case slowSetup, silentShard, pausedHost
        /// A shard without retries that saves its progress, and reaches its time limit in all attempts but the last.
        case steadyProgress
    }

    static let grace: TimeSpan = .seconds(10)
    /// After this time, a setup must no longer keep the job from other nodes.
    private static let slowSetup: TimeSpan = .seconds(20)
    /// The attempts that ``Cause/steadyProgress`` needs.
    static let steps: Int = 4
    private static let causes: [Cause] =
        [.root, .leaf, .setup, .command, .unkillable, .root, .leaf, .unkillable].map(Cause.frozen) + [
            .slowSetup, .silentShard, .pausedHost, .frozenWhileCutOff, .fatalSetup, .sameCheckpoint, .steadyProgress,
            .noRoot,
        ]

    var cause: Cause
    var shards: Int
    var shardTime: TimeSpan
    var setupTime: TimeSpan = .zero
    /// The time that a host pauses or is cut off, or that a loop may last.
    var delay: TimeSpan = .zero
    /// How long after the job's creation the fault strikes, if its process exists by then.
    var moment: TimeSpan
    /// How many processes freeze, one after another. The job has as many retries.
    var victims: Int = 1
    /// Nil if the job shares slots.
    var parallel: Int?
    var isHere: Bool
    var hasCheckpoints: Bool
    /// The one host that may run the job's leaves.
    var onlyHost: Int?
    var timeLimit: TimeSpan?
    var deadline: TimeSpan?
    /// Whether the deadline comes before the job can finish.
    var missesDeadline: Bool = false

    /// The seeds take the causes in turn. Long waits take the simulator long, so few seeds have them in full.
    init(seed: UInt64) {
        var generator = SeededGenerator(seed: seed &* 0x9E37_79B9_7F4A_7C15)
        func pick<Value>(_ values: Value...) -> Value { values[Int(generator.next() % UInt64(values.count))] }
        let isFullLength: Bool = seed / UInt64(Hang.causes.count) % 64 == 63
        cause = Hang.causes[Int(seed % UInt64(Hang.causes.count))]
        (shards, shardTime, parallel) = (pick(1, 1, 3, 7), .seconds(pick(2, 6, 25)), pick(nil, nil, 1, 3))
        moment = .milliseconds(Int64(generator.next() % UInt64(shardTime.milliseconds)))
        (isHere, hasCheckpoints) = (generator.chance(0.35), generator.chance(0.35))
        if isHere { hasCheckpoints = false }
        if generator.chance(0.2) { onlyHost = pick(0, 1, 2) }
        if generator.chance(0.3) { timeLimit = shardTime + .seconds(3) }
        switch cause {
        case .frozen(let kind):
            if kind == .setup { (onlyHost, moment) = (nil, .zero) } else if generator.chance(0.2) { victims = 2 }
            missesDeadline = generator.chance(0.2)
            if kind == .command || kind == .unkillable, !missesDeadline { timeLimit = shardTime + .seconds(3) }
            if missesDeadline { (deadline, shardTime, timeLimit) = (moment + .seconds(8), .seconds(3_600), nil) }
        case .frozenWhileCutOff:
            (shards, shardTime, isHere, hasCheckpoints, onlyHost, timeLimit) = (1, .seconds(25), true, false, nil, nil)
            (moment, delay) = (.seconds(3), Hang.grace * 4)
        case .noRoot: (missesDeadline, deadline) = (true, .seconds(5))
        case .fatalSetup: delay = .seconds(60)
        case .sameCheckpoint:
            (shards, shardTime, isHere, hasCheckpoints, timeLimit) = (1, .seconds(pick(2, 6)), false, true, nil)
            delay = .seconds(60)
        case .steadyProgress:
            (shards, shardTime, isHere, hasCheckpoints, timeLimit) = (1, .seconds(2), false, true, .seconds(4))
            (victims, delay) = (0, .seconds(5) * Hang.steps)
        case .slowSetup: setupTime = .seconds(isFullLength ? 1_800 : 100)
        case .silentShard: (shards, shardTime, timeLimit) = (1, .seconds(isFullLength ? 7_200 : 100), nil)
        case .pausedHost:
            (delay, onlyHost, timeLimit) = (.seconds(isFullLength ? 600 : 60), pick(0, 1, 2), nil)
            (setupTime, shardTime) = (.seconds(pick(0, 30)), .seconds(25))
        }
        if deadline == nil, generator.chance(0.2) { deadline = longest }
    }

    /// The time within which the job must end.
    var longest: TimeSpan {
        let width: Int = min(parallel ?? 4, onlyHost == nil ? 4 : 2)
        let waits: TimeSpan = setupTime + delay
        let work: TimeSpan = (shardTime + .seconds(1)) * ((shards + width - 1) / width) + waits + .seconds(15)
        guard cause != .noRoot else { return work + ProgressLedger.reaction }
        guard case .frozen(let kind) = cause else { return work + (waits > .zero ? Hang.grace : .zero) }
        var loss: TimeSpan = shardTime + Hang.grace + ProgressLedger.reaction
        if kind == .command || kind == .unkillable, hasCheckpoints {
            loss = loss + ScatterGatherSpec.checkpointStopWait
        }
        if kind == .setup { loss = loss + Hang.slowSetup }
        if isHere, kind == .unkillable || kind == .setup && (shards == 1 || parallel == 1) {
            loss = loss + World.writerHang
        }
        return work + loss * victims
    }

    public var description: String {
        let traits: [String?] = [
            "\(cause)", victims > 1 ? "twice" : nil, delay > .zero ? "for \(delay)" : nil,
            setupTime > .zero ? "a setup of \(setupTime)" : nil,
            parallel.map { "--parallel \($0)" }, isHere ? "--here" : nil, hasCheckpoints ? "--checkpoint" : nil,
            onlyHost.map { "--on n\($0)" }, timeLimit.map { "--shard-timeout \($0)" },
            deadline.map { "--deadline \($0)" },
        ]
        return "\(shards) shards of \(shardTime), " + traits.compactMap { $0 }.joined(separator: ", ")
    }

    func submission(_ definition: ScatterJob, hosts: [SimulatedHost]) -> Submission {
        var job: ScatterJob = definition
        job.spec = ScatterGatherSpec(
            name: job.id, leaf: "long", sharder: .index(shards), parallel: parallel ?? 3, shardTimeout: timeLimit,
            deadline: deadline, retries: victims, sharesSlots: parallel == nil, setup: "long")
        let submission = Submission(job, shards: shards)
        submission.job.leafPod?.nodeName = onlyHost.map { hosts[$0].name }
        if cause == .noRoot { submission.job.rootPod?.nodeName = "absent" }
        if isHere { submission.shareDirectory() }
        guard hasCheckpoints else { return submission }
        submission.job.spec.checkpoint = "state"
        submission.job.leafPod?.terminationGracePeriod =
            ScatterGatherSpec.checkpointStopWait + ScatterGatherSpec.checkpointStoreTime
        return submission
    }
}

extension World {
    /// Strikes at the right moment, checks the job at its end, and then lets its client read it.
    func awaitEnd(of hang: Hang, since created: MonotonicTime? = nil, struck: Int = 0) throws {
        guard let job = oracle.replica.scatterJobs["long"] else {
            guard now - .zero < settings.timeout else { throw Violation("the job is not created") }
            return after(.milliseconds(50)) { try $0.awaitEnd(of: hang) }
        }
        guard !job.state.isTerminal else {
            try checkEnd(of: job, hang, struck: struck)
            return beginPeace()
        }
        let created: MonotonicTime = created ?? now
        guard now - created < hang.longest else {
            throw Violation(
                "the job has not ended after \(hang.longest), and waits for \(statedReasons(of: job) ?? [])")
        }
        // The second victim is the successor of the first, if that has come by then.
        let isDue: Bool = struck < hang.victims && now - created >= hang.moment + (Hang.grace + .seconds(3)) * struck
        let count: Int = struck + (isDue && strike(hang) ? 1 : 0)
        after(.milliseconds(count == 0 ? 20 : 200)) { try $0.awaitEnd(of: hang, since: created, struck: count) }
    }

    func work(on shard: Int, in hang: Hang, at leaf: SimulatedLeaf) {
        scatter.sweepRuns[shard, default: 0] += 1
        if hang.cause == .sameCheckpoint {
            // The first version is progress, so the losses count from the attempt that stores it.
            if leaf.keeper?.state?.restored == nil { scatter.sweepRuns[shard] = 1 }
            return after(hang.shardTime) { $0.kill(leaf, skipsBackOff: true) }
        }
        if hang.cause == .steadyProgress, scatter.sweepRuns[shard] ?? 0 < Hang.steps { return }
        finishWork(at: leaf, as: .exited(0), after: hang.shardTime + random(0..<20_000))
    }

    private func strike(_ hang: Hang) -> Bool {
        if case .frozen(let kind) = hang.cause { return freeze(kind) }
        if hang.cause == .frozenWhileCutOff { return cutOffAndFreezeLeaf(for: hang.delay) }
        guard hang.cause == .pausedHost, let host = hang.onlyHost else { return true }
        // A root records a shard only after a moment. If it pauses before that, its successor may start the shard again.
        let starts: [MonotonicTime] = scatter.leaves.compactMap(\.command?.began)
        let isInSetup: Bool = hang.setupTime > .zero && scatter.leaves.contains { $0.job != nil }
        guard starts.max().map({ now - $0 >= SilentLeaves.youngShard * 4 }) ?? isInSetup else { return false }
        note(65, UInt64(host), text: "host \(host) pauses")
        hosts[host].pausedUntil = now + hang.delay
        return true
    }

    private func cutOffAndFreezeLeaf(for span: TimeSpan) -> Bool {
        guard let leaf = scatter.leaves.first(where: { $0.command != nil }) else { return false }
        isolate(leaf.place.host)
        after(random(0..<Hang.grace.nanoseconds / 1_000)) { $0.freeze(.leaf, at: leaf) }
        after(span) { $0.heal() }
        return true
    }

    private func checkEnd(of job: ScatterJob, _ hang: Hang, struck: Int) throws {
        guard !hang.missesDeadline else {
            guard !job.end.deadlinePassed else { return }
            throw Violation("the job is \(job.state), and does not name its deadline")
        }
        let isLoop: Bool = hang.cause == .fatalSetup || hang.cause == .sameCheckpoint
        guard job.state == (isLoop ? .failed : .succeeded), !job.end.deadlinePassed else {
            throw Violation("the job is \(job.state): \(job.end.failure?.error ?? ""), \(job.failures.map(\.error))")
        }
        let allowed: Int =
            switch hang.cause {
            // The leaves of a job with `here` lose their leases without a root.
            case .frozen(.root): hang.isHere ? struck * hang.shards : 0
            case .frozen(.leaf), .frozen(.command), .frozen(.unkillable), .frozenWhileCutOff: struck
            case .sameCheckpoint: job.spec.retries + GatherOptions().lossLimit
            case .steadyProgress: Hang.steps - 1
            case .frozen(.setup), .noRoot, .fatalSetup, .slowSetup, .silentShard, .pausedHost: 0
            }
        let repeated: Int = scatter.sweepRuns.values.reduce(0) { $0 + $1 - 1 }
        if repeated > allowed { throw Violation("\(repeated) attempts were repeated, and only \(allowed) had to be") }
    }

    /// Called when a leaf ends.
    func checkMayEnd(_ leaf: SimulatedLeaf) throws {
        guard settings.hang?.setupTime ?? .zero > .zero, leaf.job != nil, !leaf.isSetUp, scatter.sweepRuns.isEmpty
        else {
            return
        }
        throw Violation("the sound setup of \(leaf.pod) is ended, although no other has finished")
    }
}
