// The scatter jobs of a cluster, as a deterministic state machine. It records which shards are finished and where
// their data is; which leaf runs which shard is the root's business.
//
//              feed, claim, commit
//                  ┌───┐      finish, cancel, or its client is gone
//     create ─▶ running ────────────────────────────────────────────▶ ended ──▶ deleted, or expired after `keep`
//                  ▲──────────────────────── retry ─────────────────────┘
import Model
import Scheduling
import Wire

public struct ScatterJobMachine: Sendable {
    public static let jobLimit = 10_000
    /// Jobs whose result was collected are forgotten beyond this number, oldest first.
    static let collectedLimit = 1_000
    /// A job whose input is incomplete is cancelled when its client has been silent for this long.
    public static let clientPatience = TimeSpan.seconds(60)
    static let rootFailureLimit = 5

    var table: [String: ScatterJob] = [:]
    /// The ids of the jobs that have not ended.
    public private(set) var running: Set<String> = []
    /// No job expires or is cancelled before this log time. It may be earlier than needed, which changes no state.
    public private(set) var nextDeadline: UInt64?
    /// Rises with every change. Not part of the replicated state.
    public private(set) var revision = 0
    private var changed: [String: Bool] = [:]

    public init() {}

    public subscript(id: String) -> ScatterJob? { table[id] }
    public var isEmpty: Bool { table.isEmpty }
    /// Oldest first.
    public var jobs: [ScatterJob] { table.values.sorted { ($0.uid, $0.id) < ($1.uid, $1.id) } }

    /// The jobs that changed since the last call, and whether each was created, ended, retried or removed.
    public mutating func takeChanged() -> [(id: String, isNewState: Bool)] {
        guard !changed.isEmpty else { return [] }
        defer { changed = [:] }
        return changed.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// - Parameters:
    ///   - level: the feature level of the cluster, which selects the rules.
    ///   - isNameTaken: a job of an older client has the command's id.
    public mutating func apply(
        _ command: ScatterJobCommand, index: UInt64, now: UInt64, level: Int = .max, isNameTaken: Bool = false
    ) -> SchedulingResult {
        switch command.action {
        case .create(let seed): return create(command.id, seed, index: index, now: now, isNameTaken: isNameTaken)
        case .reclaim(let request): return reclaim(request, level: level)
        default: break
        }
        guard table[command.id]?.key == command.key else { return .notFound("gather \(command.id)") }
        return change(command.id) { $0.apply(command.action, now: now, level: level) }
    }

    /// Clients cancel and delete all jobs with the commands of the scheduling machine. Nil if the command is not about a
    /// job of this machine.
    public mutating func apply(onBehalfOf command: SchedulingCommand, now: UInt64) -> SchedulingResult? {
        switch command {
        case .createGather(let seed, _) where table[seed.id] != nil: return ScatterJobMachine.exists(seed.id)
        case .cancelGather(let id) where table[id] != nil: return change(id) { $0.finish(JobEnd(.cancelled), now: now) }
        case .forgetGather(let id) where table[id] != nil:
            guard !running.contains(id) else {
                return .refused(.conflict, "gather \(id) is running", hint: "cancel it first")
            }
            remove(id)
            return .done
        default: return nil
        }
    }

    public mutating func expire(now: UInt64, level: Int = .max) {
        guard let next = nextDeadline, next <= now else { return }
        nextDeadline = nil
        for (id, deadline) in table.mapValues(\.deadline) {
            guard let deadline, deadline <= now else {
                note(deadline)
                continue
            }
            if running.contains(id) {
                let reason =
                    "the job's client was gone for \(ScatterJobMachine.clientPatience) before it had sent all input"
                let end = JobEnd(.cancelled, because: reason, cause: level >= Cause.featureLevel ? .clientGone : nil)
                _ = change(id) { $0.finish(end, now: now) }
            } else {
                remove(id)
            }
        }
    }

    private static func exists(_ id: String) -> SchedulingResult {
        .refused(
            .conflict, "gather \(id) exists", hint: "choose another name, or remove it: coterie gather delete \(id)")
    }

    private mutating func create(_ id: String, _ seed: ScatterJob, index: UInt64, now: UInt64, isNameTaken: Bool)
        -> SchedulingResult
    {
        if let why = ScatterPods.violation(id: id) ?? seed.spec.violation { return .refused(.badInput, why, hint: nil) }
        guard table[id] == nil, !isNameTaken else { return ScatterJobMachine.exists(id) }
        guard seed.key != 0, !table.values.contains(where: { $0.key == seed.key }) else {
            return .refused(.conflict, "gather \(id) has no key of its own", hint: "submit it again")
        }
        guard running.count < SchedulingLimits.runningGathers else {
            return .refused(
                .busy, "\(SchedulingLimits.runningGathers) gathers are running", hint: "wait, or cancel some")
        }
        // Jobs with the cache are counted apart, so that many others do not displace their results.
        let isFull: Bool = table.count >= ScatterJobMachine.jobLimit
        let collected = table.values.lazy.filter { $0.isCollected && (isFull || $0.spec.cache == seed.spec.cache) }
        if collected.count >= ScatterJobMachine.collectedLimit || isFull,
            let oldest = collected.min(by: { ($0.endedAt, $0.id) < ($1.endedAt, $1.id) })
        {
            remove(oldest.id)
        }
        guard table.count < ScatterJobMachine.jobLimit else {
            return .refused(
                .busy, "\(ScatterJobMachine.jobLimit) scatter jobs are kept",
                hint: "remove some: coterie gather delete ID")
        }
        var job = ScatterJob(id: id, spec: seed.spec)
        (job.key, job.owner, job.client) = (seed.key, seed.owner, seed.client.clipped(Limits.nameBytes))
        (job.rootPod, job.leafPod, job.skipped) = (seed.rootPod, seed.leafPod, seed.skipped)
        (job.uid, job.startedAt, job.fedAt) = (index, now, now)
        job.derive()
        table[id] = job
        return change(id) { _ in .created([seed.key]) }
    }

    /// All changes of a record go through here.
    mutating func change(_ id: String, _ edit: (inout ScatterJob) -> SchedulingResult) -> SchedulingResult {
        guard let at = table.index(forKey: id) else { return .notFound("gather \(id)") }
        let result = edit(&table.values[at])
        guard result.error == nil, result != .unchanged else { return result }
        table.values[at].revision += 1
        revision += 1
        let isNewState = table.values[at].state.isTerminal ? running.remove(id) != nil : running.insert(id).inserted
        changed[id] = isNewState || changed[id] == true
        note(table.values[at].deadline)
        return result
    }

    private mutating func note(_ deadline: UInt64?) {
        if let deadline { nextDeadline = min(deadline, nextDeadline ?? .max) }
    }

    private mutating func remove(_ id: String) {
        table[id] = nil
        running.remove(id)
        changed[id] = true
        revision += 1
    }

    // MARK: - Snapshot

    public func encode(into writer: inout ByteWriter) { jobs.write(to: &writer) }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        for var job in try [ScatterJob](reading: &reader) {
            job.derive()
            table[job.id] = job
            if !job.state.isTerminal { running.insert(job.id) }
            note(job.deadline)
            changed[job.id] = true
        }
    }

    /// Stops the program if the parts of the state disagree. Only tests and the simulator call it.
    package func checkInvariants() {
        precondition(running == Set(table.values.filter { !$0.state.isTerminal }.map(\.id)))
        for job in table.values {
            precondition(job.done.isDisjoint(with: job.failed) && job.done.isDisjoint(with: job.timedOut))
            precondition(
                job.results.reduce(job.skipped.count) { $0 + $1.done.count } == job.done.count, "no shard is done twice"
            )
            precondition(job.state != .succeeded || job.inputEnded && job.done.covers(0..<job.shardCount))
            precondition(job.deadline.map { $0 >= nextDeadline ?? .max } ?? true)
            precondition(job.progress(now: job.endedAt).isConsistent)
        }
    }
}
