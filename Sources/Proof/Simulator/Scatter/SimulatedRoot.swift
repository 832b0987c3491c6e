// A simulated root, the pod that coordinates a scatter job. It claims the job, which gives it a new epoch number and
// deposes any earlier root. It then hands the shards to leaf pods and commits their results. Replaces `GatherRoot`,
// `Dispatcher` and `ResultWriter` around the real ``RootMachine``. It runs where the leader has placed the root pod and
// talks to that node only. Its process may outlive the pod, and it rarely reads the job's record, so a deposed root
// keeps committing until it is refused.
import Model
import Protocol
import ScatterCore
import ScatterJobs

final class SimulatedRoot {
    /// The maximum number of results in one blob (a stored file), and the bytes that each result takes there.
    static let batchResults: Int = 8
    static let resultBytes: Int = 24
    static let statusInterval: TimeSpan = .milliseconds(500)
    /// The timeout for silent leaves is shorter than that of a real root, so that it expires within a simulation.
    static let leafSilence: TimeSpan = .milliseconds(1_200)

    final class Link {
        let id: LeafID
        let incoming: SimulatedPipe<GatherMessage>
        let outgoing: SimulatedPipe<GatherMessage>
        /// The start count of the agent on the root's node when this link was opened. The stream passes through that
        /// agent, and breaks when it restarts.
        let life: Int
        var lastHeard: MonotonicTime
        /// Whether a step of a transfer is under way.
        var isTransferring: Bool = false

        init(
            _ id: LeafID, incoming: SimulatedPipe<GatherMessage>, outgoing: SimulatedPipe<GatherMessage>, life: Int,
            now: MonotonicTime
        ) {
            self.id = id
            self.incoming = incoming
            self.outgoing = outgoing
            self.life = life
            lastHeard = now
        }
    }

    /// A result that is not committed yet. The value is nil for a shard that failed.
    struct Result {
        var value: UInt64?
        var holder: (leaf: LeafID, attempt: AttemptID)?
    }

    let place: PodPlace
    let client: SimulatedClient
    var job: ScatterJob
    /// The epoch that the root got by claiming the job. Zero before the claim.
    var epoch = 0
    /// Nil until the root has claimed the job and read its record.
    var machine: RootMachine?
    var ledger: RootLedger
    var links: [Link] = []
    /// The links on which the transfer of a shard has begun since the root last began to end a turn.
    var assignedLinks: Set<LeafID> = []
    /// The attempts that this root has assigned or adopted.
    var begunAttempts: Set<AttemptID> = []
    /// The values that leaves have sent as the results of attempts.
    var bodies: [AttemptID: UInt64] = [:]
    /// The uncommitted results, by shard.
    var results: [Int: Result] = [:]
    var hasAllResults: Bool = false
    /// The uncommitted notes about slow attempts.
    var notes: [SlowAttempt] = []
    /// The attempts that wait for the commit of these notes.
    var watched: [AttemptID] = []
    var awaitsEndOfTurn: Bool = false
    /// When the state machine wants to be woken, and when its next heartbeat is due, by the host's clock.
    var wakeAt: MonotonicTime?
    var beatAt: MonotonicTime = .zero
    /// When the next heartbeat to its node is due.
    var nodeBeatAt: MonotonicTime = .zero
    var followAt = MonotonicTime.zero
    /// When the cluster last confirmed the epoch, by the machine's clock.
    var confirmedAt: MonotonicTime = .zero
    /// `commit` is the pending commit, which is resent until it is answered. `position` is the number of result batches
    /// that the job has before that commit.
    var commit: ScatterJobCommand.Commit?
    var position = 0
    /// `step` is a pending command that adds data to the job, either from the result cache or from the earlier jobs
    /// that it reads. It is resent until it is answered. `isBehind` is then set, because ``job`` is outdated and must
    /// be read again before the next such command.
    var step: ScatterJobCommand.Action?
    var isBehind: Bool = false
    /// `keys` are the cache keys to commit next. `lookedUp` is the end of the range of shards that have been looked up
    /// in the cache.
    var keys: [(shard: Int, key: CacheKey)] = []
    var lookedUp: Int = 0
    /// The shards whose outcome is committed in the job's record.
    var committed: ShardSet = ShardSet()
    var told: (status: RootStatus, at: MonotonicTime) = (RootStatus(), .zero)
    /// When the process ends, once its pod is gone.
    var diesAt: MonotonicTime?
    /// Whether the job has ended, or has a newer root.
    var isOver = false
    var isFrozen: Bool = false

    init(_ job: ScatterJob, at place: PodPlace, client: SimulatedClient) {
        self.job = job
        self.place = place
        self.client = client
        ledger = RootLedger(job: job.id)
    }

    func link(_ id: LeafID) -> Link? { links.first { $0.id == id } }
}

extension World {
    /// The host's clock, set ahead so that a lease can have expired early in a simulation.
    func time(at root: SimulatedRoot) -> MonotonicTime { hosts[root.place.host].localTime(now) + RootMachine.lease }

    func runRoots(in pods: [(place: PodPlace, name: String)]) throws {
        for (place, name) in pods {
            guard let id = ScatterPods.job(ofRoot: name), scatter.startedPods.insert(place).inserted else { continue }
            let client = SimulatedClient(index: clients.count, role: .root, generator: generator.fork())
            client.home = place.host
            clients.append(client)
            schedule(after: .milliseconds(100), .clientClock(client.index))
            note(42, UInt64(place.host), text: "root of \(id) starts on \(place.host) as client \(client.index)")
            scatter.roots.append(
                SimulatedRoot(ScatterJob(id: id, spec: .absent), at: place, client: client))
        }
        for root in scatter.roots {
            let host = hosts[root.place.host]
            guard host.pausedUntil <= now else { continue }
            let hasPod = pods.contains { $0.place == root.place }
            // A frozen root's pod is gone only once SIGKILL has ended it.
            if !hasPod, root.isFrozen { root.diesAt = now }
            if !hasPod, root.diesAt == nil { root.diesAt = now + (chance(0.7) ? random(0..<2_000_000) : .zero) }
            let isKilled = !isCalm && !root.isFrozen && chance(0.003)
            if root.isOver || isKilled || !host.isPowered || root.diesAt.map({ $0 <= now }) ?? false {
                if hasPod { host.pods?.exit(root.place.key, isSuccess: root.isOver) }
                note(43, UInt64(root.client.index), text: "root \(root.epoch) of \(root.job.id) ends")
                for link in root.links { close(link, of: root) }
                kill(root.client)
                continue
            }
            guard !root.isFrozen else { continue }
            try sendHeartbeat(from: root.place, next: &root.nodeBeatAt)
            try runTimers(of: root)
            if root.client.active == 0 { try speak(root) }
        }
        scatter.roots.removeAll { $0.client.isDone }
    }

    /// Sends the root's next request.
    private func speak(_ root: SimulatedRoot) throws {
        guard root.job.key != 0 else { return refresh(root) }
        guard root.epoch > 0 else {
            return ask(root.client, about: root.job, .claim) { result in
                if case .created(let epochs)? = result { root.epoch = Int(epochs.first ?? 0) }
                if result?.error != nil { root.isOver = true }
            }
        }
        guard !root.isBehind, root.job.epoch == root.epoch else { return refresh(root) }
        if root.step == nil, root.commit == nil { root.step = try takeFromSources(for: root) ?? lookUp(for: root) }
        if let step = root.step { return send(step, of: root) }
        guard root.machine != nil else { return refresh(root) }
        // Read the job's record periodically while input still arrives, so that new input does not wait until all
        // results are committed.
        if now >= root.followAt, !root.job.inputEnded { return refresh(root) }
        if root.notes.isEmpty, case let watched = exchange(&root.watched, with: []), !watched.isEmpty {
            try change(root) { machine, _ in machine.startsRecorded(watched) }
        }
        if root.commit == nil, !root.notes.isEmpty { return sendNotes(of: root) }
        if root.commit == nil { root.commit = try nextCommit(of: root) }
        if let commit = root.commit {
            send(commit, of: root)
        } else if root.hasAllResults, root.results.isEmpty, let end = root.machine?.end(of: root.job) {
            try change(root) { machine, _ in machine.dismissLeaves() }
            ask(root.client, about: root.job, .finish(epoch: root.epoch, end)) {
                if $0 != nil { root.isOver = true }
            }
        } else if now >= root.followAt {
            refresh(root)
        }
    }

    private func sendNotes(of root: SimulatedRoot) {
        let notes = Array(root.notes.prefix(AttemptHistory.perCommand))
        ask(root.client, about: root.job, .noteAttempts(epoch: root.epoch, notes)) { result in
            guard let result else { return }
            guard result.error == nil else { return root.isOver = true }
            root.notes.removeFirst(notes.count)
        }
    }

    private func send(_ step: ScatterJobCommand.Action, of root: SimulatedRoot) {
        ask(root.client, about: root.job, step) { result in
            guard let result else { return }
            guard result.error == nil else { return root.isOver = true }
            root.step = nil
            root.isBehind = true
            guard case .commit(let commit) = step else { return }
            root.position += commit.batches.count
            for batch in commit.batches { root.committed.formUnion(batch.done) }
        }
    }

    /// Stores the uncommitted results with the lowest shard numbers, and returns the commit for them. Nil if there are
    /// neither results nor a new status to commit.
    private func nextCommit(of root: SimulatedRoot) throws -> ScatterJobCommand.Commit? {
        var commit = ScatterJobCommand.Commit()
        commit.epoch = root.epoch
        commit.position = root.position
        let shards: [Int] = Array(root.results.keys.sorted().prefix(SimulatedRoot.batchResults))
        var values: [Int: UInt64] = [:]
        for shard in shards { values[shard] = root.results[shard]?.value }
        let size: Int = ResultBlob.prefixBytes + SimulatedRoot.resultBytes * values.count
        if let lowest = shards.first, case let isNext = lowest <= root.committed.firstMissing,
            let blob = try store(
                values, size: size, as: isNext ? .next : .result, of: root.job, through: root.place.host)
        {
            var batch = ResultBatch()
            batch.blobs = [blob]
            batch.done = ShardSet(shards.filter { values[$0] != nil })
            batch.failed = ShardSet(shards.filter { values[$0] == nil })
            commit.batches = [batch]
        }
        guard !commit.batches.isEmpty || now - root.told.at >= SimulatedRoot.statusInterval else { return nil }
        commit.status = root.machine?.status(blocker: nil, now: time(at: root)) ?? RootStatus()
        defer { root.told = (commit.status, now) }
        return commit.batches.isEmpty && commit.status == root.told.status ? nil : commit
    }

    private func send(_ commit: ScatterJobCommand.Commit, of root: SimulatedRoot) {
        ask(root.client, about: root.job, .commit(commit)) { [weak self, sentAt = time(at: root)] result in
            guard let self, let result else { return }
            guard result.error == nil else { return root.isOver = true }
            root.commit = nil
            root.position += commit.batches.count
            confirm(root, askedAt: sentAt)
            for shards in commit.batches.flatMap({ [$0.done, $0.failed] }) {
                root.committed.formUnion(shards)
                for shard in shards.ranges.joined() {
                    guard let holder = root.results.removeValue(forKey: shard)?.holder else { continue }
                    try change(root) { machine, _ in machine.release([holder.attempt], at: holder.leaf) }
                }
            }
        }
    }

    /// Now and then an answer counts as having taken a whole lease. Real outages are rarely that long while a root still
    /// has both leaves and shards.
    private func confirm(_ root: SimulatedRoot, askedAt: MonotonicTime) {
        let isLate: Bool = !settings.isHealthy && chance(0.05)
        root.confirmedAt = isLate ? askedAt - RootMachine.lease : askedAt
        if isLate { root.followAt = min(root.followAt, now + .milliseconds(100)) }
    }

    private func refresh(_ root: SimulatedRoot) {
        root.followAt = now + (root.job.inputEnded ? .seconds(1) : .milliseconds(100))
        follow(root.client, root.job) { [weak self, sentAt = time(at: root)] job in
            guard let self, let job else { return root.isOver = true }
            root.job = job
            guard root.epoch > 0 else { return }
            guard job.epoch == root.epoch, !job.state.isTerminal else { return root.isOver = true }
            confirm(root, askedAt: sentAt)
            root.isBehind = false
            guard !job.awaitsSourceFiles else { return }
            guard root.machine == nil else { return try change(root) { $0.follow(job, now: $1) } }
            try startMachine(of: root)
            root.position = job.results.count
            for shards in [job.done, job.failed, job.timedOut] { root.committed.formUnion(shards) }
        }
    }
}
