// The scatter jobs of a cluster, as a deterministic state machine. It records which shards are finished and where their
// data is; which leaf runs which shard is known only to the job's root.
//
//              feed, claim, commit
//                  ┌───┐      finish, cancel, or its client is gone
//     create ─▶ running ────────────────────────────────────────────▶ ended ──▶ deleted, or expired after `keep`
//                  ▲──────────────────── retry, resume ─────────────────┘
import Model
import Scheduling
import Wire

public struct ScatterJobMachine: Sendable {
    /// A job whose input is incomplete is cancelled when its client has been silent for this long.
    public static let clientTimeout = TimeSpan.seconds(60)
    static let rootFailureLimit = 5
    /// Failures of roots that are this many milliseconds apart are no crash loop.
    static let rootFailureGap: UInt64 = 600_000
    /// How many of a snapshot's newest jobs count as changed, besides the running ones. Each costs an event.
    private static let announcedJobs: Int = 200

    var table: JobTable = JobTable()
    /// The ids of the jobs that have not ended.
    public private(set) var running: Set<String> = []
    /// A lower bound for the time, on the replicated log's clock, at which the next job expires or is cancelled. A
    /// value that is too early is harmless, because nothing is due then.
    public private(set) var nextDeadline: UInt64?
    /// A counter that increases with every change. Not part of the replicated state.
    public private(set) var revision = 0
    private var changed: [String: Bool] = [:]

    public init() {}

    public subscript(id: String) -> ScatterJob? { table[id] }
    public var isEmpty: Bool { table.count == 0 }
    public func job(withKey key: UInt64) -> ScatterJob? { table.id(ofKey: key).flatMap { table[$0] } }
    /// All jobs, oldest first, including deleted jobs whose data is kept for other jobs.
    public var jobs: [ScatterJob] { jobs { _ in true } }
    public var jobCount: Int { table.count }

    /// The matching jobs, oldest first.
    public func jobs(where isWanted: (borrowing ScatterJob) -> Bool) -> [ScatterJob] {
        table.compactMap { isWanted($0) ? (uid: $0.uid, id: $0.id) : nil }.sorted { $0 < $1 }.compactMap {
            table[$0.id]
        }
    }

    /// The keys (unique numbers) of the jobs that may have changed since `earlier` was copied, including added and
    /// removed jobs.
    public func changedKeys(since earlier: ScatterJobMachine) -> Set<UInt64> { table.changedKeys(since: earlier.table) }

    /// The jobs that have changed, and their sources, because those may now be needed, or no longer.
    func changedKeysWithSources(since earlier: ScatterJobMachine) -> Set<UInt64> {
        let changed: Set<UInt64> = changedKeys(since: earlier)
        return changed.union(
            changed.flatMap { (job(withKey: $0) ?? earlier.job(withKey: $0))?.chain.sources.map(\.key) ?? [] })
    }

    /// The jobs that changed since the last call, and whether each was created, ended, retried or removed.
    public mutating func takeChanged() -> [(id: String, isNewState: Bool)] {
        guard !changed.isEmpty else { return [] }
        defer { changed = [:] }
        return changed.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// - Parameters:
    ///   - level: the feature level of the cluster, which selects the rules.
    ///   - isNameTaken: whether a job of an older client, which the scheduling machine keeps, already has the command's
    ///     id. If so, creating the job is refused.
    ///   - wallTime: the leader's clock in milliseconds since 1970, as the log has it.
    public mutating func apply(
        _ command: ScatterJobCommand, index: UInt64, now: UInt64, level: Int = .max, isNameTaken: Bool = false,
        wallTime: UInt64 = 0, loginChecksum: String? = nil
    ) -> SchedulingResult {
        switch command.action {
        case .create(var definition):
            definition.provenance = level >= FeatureLevel.provenance ? JobProvenance(submittedAt: wallTime) : nil
            return create(command.id, definition, index: index, now: now, level: level, isNameTaken: isNameTaken)
        case .reclaim(let request): return reclaim(request, level: level)
        case .handOver(let blobs, let node):
            return job(withKey: command.key).map { handOver(blobs, of: $0, from: node) } ?? .unchanged
        case .release(let withResults):
            return job(withKey: command.key).map { release($0, withResults: withResults) } ?? .unchanged
        case .relocate: break
        default: if table[command.id]?.isDeleted == true { return .notFound("gather \(command.id)") }
        }
        guard table[command.id]?.key == command.key else { return .notFound("gather \(command.id)") }
        if case .retry(let retry) = command.action, let job = table[command.id],
            let refusal = chainRefusal(ofRetry: retry, of: job)
        {
            return refusal
        }
        let wasRunning: Bool = running.contains(command.id)
        let result: SchedulingResult = change(command.id) {
            $0.apply(command.action, now: now, level: level, loginChecksum: loginChecksum)
        }
        guard result == .done else { return result }
        switch command.action {
        case .commit(let commit) where commit.cacheKeys != .absent: supersede(commit.superseded, by: command.id)
        // A job whose source (a job that it reads from) is unusable normally fails only after its client has sent
        // everything. An empty feed is a keep-alive, which shows that sending takes long, so then the job fails at
        // once.
        case .feed(let feed): reviewChain(from: command.id, now: now, awaitsSubmission: feed != .absent)
        case .resume: reviewChain(from: command.id, now: now)
        case .pin where running.contains(command.id), .update, .identifyDirectory: changed[command.id] = true
        case .retry:
            noteReplacedSources(of: command.id)
            reviewChain(from: command.id, now: now)
        default:
            guard wasRunning, !running.contains(command.id) else { break }
            if level >= FeatureLevel.clusterRoom { noteUse(by: command.id, now: now) }
            noteEnd(of: command.id, now: now)
        }
        return result
    }

    /// Applies a command of the scheduling machine to a job of this machine, because clients use those commands to
    /// cancel and delete every kind of scatter job. Returns nil if the command is not about a job of this machine.
    public mutating func apply(onBehalfOf command: SchedulingCommand, now: UInt64) -> SchedulingResult? {
        switch command {
        case .createGather(let definition, _) where table[definition.id] != nil:
            return ScatterJobMachine.exists(definition.id)
        case .cancelGather(let id) where table[id]?.retention.awaitsClient == true:
            return change(id) { $0.giveUpClient(isCancelledByUser: true) }
        case .cancelGather(let id) where table[id] != nil: return finish(id, JobEnd(.cancelled), now: now)
        case .forgetGather(let id) where table[id]?.isDeleted == false:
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
        let due: [String] = table.groups().filter { $0.nextDeadline ?? .max <= now }.flatMap { group in
            group.byKey.values.compactMap { $0.deadline ?? .max <= now ? table.id(ofKey: $0.key) : nil }
        }
        for id in due.sorted() {
            if running.contains(id) {
                let reason =
                    "the job's client was gone for \(ScatterJobMachine.clientTimeout) before it had sent all input"
                let end = JobEnd(.cancelled, because: reason, cause: level >= FeatureLevel.causes ? .clientGone : nil)
                _ = finish(id, end, now: now)
                _ = table.edit(id) { $0.retention.awaitsClient = $0.hasLostClient && $0.rootPod != nil }
            } else if table[id]?.retention.awaitsClient == true {
                _ = change(id) { $0.giveUpClient(isCancelledByUser: false) }
            } else {
                remove(id)
            }
        }
        note(table.groups().compactMap(\.nextDeadline).min())
    }

    private mutating func finish(_ id: String, _ end: JobEnd, now: UInt64) -> SchedulingResult {
        let result: SchedulingResult = change(id) { $0.finish(end, now: now) }
        if result == .done { noteEnd(of: id, now: now) }
        return result
    }

    private mutating func noteEnd(of id: String, now: UInt64) {
        supersedeAllIfKeysAreMissing(of: id)
        reviewChain(from: id, now: now)
    }

    private static func exists(_ id: String) -> SchedulingResult {
        .refused(
            .conflict, "gather \(id) exists", hint: "choose another name, or remove it: coterie gather delete \(id)")
    }

    private mutating func create(
        _ id: String, _ definition: ScatterJob, index: UInt64, now: UInt64, level: Int, isNameTaken: Bool
    ) -> SchedulingResult {
        if let why = ScatterPods.violation(id: id) ?? definition.spec.violation {
            return .refused(.badInput, why, hint: nil)
        }
        guard table[id] == nil, !isNameTaken else { return ScatterJobMachine.exists(id) }
        guard definition.key != 0, table.id(ofKey: definition.key) == nil else {
            return .refused(.conflict, "gather \(id) has no key of its own", hint: "submit it again")
        }
        guard definition.chain.matches(definition.spec), definition.chain.sources.isEmpty || definition.rootPod != nil
        else {
            return .refused(.badInput, "gather \(id): invalid sources", hint: nil)
        }
        if let gone = definition.chain.sources.first(where: {
            table[$0.id]?.key != $0.key || table[$0.id]?.isDeleted == true
        }
        ) {
            return .notFound("gather \(gone.id)")
        }
        if let refusal = eachRefusal(of: definition) { return refusal }
        guard running.count < SchedulingLimits.runningGathers else {
            return .refused(
                .busy, "\(SchedulingLimits.runningGathers) gathers are running", hint: "wait, or cancel some")
        }
        let refusal: SchedulingResult? =
            level >= FeatureLevel.jobPlaces ? makePlace(for: definition) : makeLegacyPlace(for: definition)
        if let refusal { return refusal }
        var job = ScatterJob(id: id, spec: definition.spec)
        (job.key, job.owner, job.client) = (
            definition.key, definition.owner, definition.client.clipped(Limits.nameBytes)
        )
        job.rootPod = definition.rootPod
        job.leafPod = definition.leafPod
        job.skipped = definition.skipped
        job.image.isNeeded = definition.image.isNeeded
        job.provenance = definition.provenance
        if level >= FeatureLevel.wholePipelines { job.createdAtLevel = min(level, FeatureLevel.highest) }
        job.retention.hasExplicitKeep = definition.retention.hasExplicitKeep
        (job.uid, job.startedAt, job.fedAt) = (index, now, now)
        job.chain = newChain(of: definition, level: level)
        job.derive()
        sealPlainPeers(of: definition)
        table.insert(job)
        defer { supersedeAllIfWaiting(id) }
        defer { reviewChain(from: id, now: now) }
        return change(id) { _ in .created([definition.key]) }
    }

    /// All changes of a record go through here.
    /// - Parameter isNewState: reports the edit in ``takeChanged()`` as a change of state even if the job has neither
    ///   begun nor ended, so that the job's pods are planned again.
    mutating func change(_ id: String, isNewState: Bool = false, _ edit: (inout ScatterJob) -> SchedulingResult)
        -> SchedulingResult
    {
        guard let result = table.edit(id, edit) else { return .notFound("gather \(id)") }
        guard result.error == nil, result != .unchanged else { return result }
        let after: (isTerminal: Bool, deadline: UInt64?)? = table.edit(id) { job in
            job.revision += 1
            return (job.state.isTerminal, job.deadline)
        }
        revision += 1
        let hasTurned: Bool = after?.isTerminal == true ? running.remove(id) != nil : running.insert(id).inserted
        changed[id] = isNewState || hasTurned || changed[id] == true
        note(after?.deadline)
        return result
    }

    private mutating func note(_ deadline: UInt64?) {
        if let deadline { nextDeadline = min(deadline, nextDeadline ?? .max) }
    }

    mutating func remove(_ id: String) {
        guard var job = table.remove(id) else { return }
        running.remove(id)
        changed[id] = true
        revision += 1
        if job.hasOutput, isNeeded(job) {
            job.id = job.idAfterDeletion
            job.cacheKeys = []
            if job.spec.checkpoint != nil { job.checkpoints.drop(before: job.run + 1) }
            table.insert(job)
        }
        for source in job.chain.sources { removeIfUnneeded(source.key) }
    }

    // MARK: - Snapshot

    public func encode(into writer: inout ByteWriter) { jobs.write(to: &writer) }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let all: [ScatterJob] = try [ScatterJob](reading: &reader)
        for job in all.suffix(ScatterJobMachine.announcedJobs) { changed[job.id] = true }
        for var job in all {
            job.derive()
            table.insert(job)
            if !job.state.isTerminal { running.insert(job.id) }
            note(job.deadline)
        }
        for id in running { changed[id] = true }
    }

    /// Stops the program if the parts of the state disagree. Only tests and the simulator call it.
    package func checkInvariants() {
        table.checkInvariants()
        precondition(running == Set(table.compactMap { $0.state.isTerminal ? nil : $0.id }))
        for job in jobs {
            precondition(!job.isDeleted || isNeeded(job), "a deleted job stays only while it is needed")
            precondition(
                !job.awaitsSources || job.state.isTerminal || !job.isSubmitted || !waitsForSources(of: job).isEmpty)
            precondition(job.done.isDisjoint(with: job.failed) && job.done.isDisjoint(with: job.timedOut))
            precondition(
                job.results.reduce(job.skipped.count) { $0 + $1.done.count } == job.done.count, "no shard is done twice"
            )
            precondition(job.state != .succeeded || job.inputEnded && job.done.covers(0..<job.shardCount))
            precondition(job.deadline.map { $0 >= nextDeadline ?? .max } ?? true)
            precondition(job.progress(now: job.endedAt).isConsistent)
            precondition(
                job.history.attempts.allSatisfy {
                    $0.state != .running || !job.state.isTerminal && $0.run == job.run && !job.done.contains($0.shard)
                }, "only an unfinished shard has a running attempt")
        }
    }
}
