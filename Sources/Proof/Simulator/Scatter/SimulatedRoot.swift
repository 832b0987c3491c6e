// The root of a scatter job. Replaces `GatherRoot` and `ResultWriter`. It runs where the leader has placed the root pod and
// talks to that node only. Its process may outlive the pod, and it hardly watches the job, so a deposed root keeps committing
// until it is refused.
import Model
import Protocol
import ScatterCore
import ScatterJobs

final class SimulatedRoot {
    /// The most results in one blob, and the room that each takes there.
    static let batchResults: Int = 8
    static let resultBytes: Int = 24
    static let statusInterval: TimeSpan = .milliseconds(500)

    let place: PodPlace
    let client: SimulatedClient
    /// False for a root of an earlier release.
    let isCurrent: Bool
    var job: ScatterJob
    /// Zero before the claim.
    var epoch = 0
    var dispatcher: SimulatedDispatcher?
    var followAt = MonotonicTime.zero
    /// When the cluster last confirmed the epoch, by the machine's clock.
    var confirmedAt: MonotonicTime = .zero
    /// The commit that is sent until it is answered, and the number of batches before it.
    var commit: ScatterJobCommand.Commit?
    var position = 0
    /// A command with data of the sources or the cache, which is sent until it is answered. The next one needs a newer ``job``.
    var step: ScatterJobCommand.Action?
    var isBehind: Bool = false
    /// The keys that come next, and the end of the shards whose results the cache has been asked for.
    var keys: [(shard: Int, key: CacheKey)] = []
    var lookedUp: Int = 0
    /// The shards that are settled in the record.
    var committed: ShardSet = ShardSet()
    var told: (status: RootStatus, at: MonotonicTime) = (RootStatus(), .zero)
    /// When the process ends, once its pod is gone.
    var diesAt: MonotonicTime?
    /// The job has ended, or has a newer root.
    var isOver = false

    init(_ job: ScatterJob, at place: PodPlace, client: SimulatedClient, isCurrent: Bool) {
        (self.job, self.place, self.client) = (job, place, client)
        self.isCurrent = isCurrent
    }
}

extension World {
    func time(at root: SimulatedRoot) -> MonotonicTime { hosts[root.place.host].localTime(now) }

    func runRoots(in pods: [(place: PodPlace, name: String)]) throws {
        for (place, name) in pods {
            guard let id = ScatterPods.job(ofRoot: name), scatter.startedPods.insert(place).inserted else { continue }
            let client = SimulatedClient(index: clients.count, role: .root, generator: generator.fork())
            client.home = place.host
            clients.append(client)
            schedule(after: .milliseconds(100), .clientClock(client.index))
            note(42, UInt64(place.host), text: "root of \(id) starts on \(place.host) as client \(client.index)")
            let isCurrent: Bool = oracle.replica.scatterJobs[id]?.spec.here != nil || chance(0.95)
            scatter.roots.append(
                SimulatedRoot(ScatterJob(id: id, spec: .absent), at: place, client: client, isCurrent: isCurrent))
        }
        for root in scatter.roots {
            let host = hosts[root.place.host]
            guard host.pausedUntil <= now else { continue }
            let hasPod = pods.contains { $0.place == root.place }
            if !hasPod, root.diesAt == nil { root.diesAt = now + (chance(0.7) ? random(0..<2_000_000) : .zero) }
            let isKilled = !isCalm && chance(0.003)
            if root.isOver || isKilled || !host.isPowered || root.diesAt.map({ $0 <= now }) ?? false {
                if hasPod { host.pods?.take(root.place.key, root.isOver ? .ends : .gone) }
                note(43, UInt64(root.client.index), text: "root \(root.epoch) of \(root.job.id) ends")
                for link in root.dispatcher?.links ?? [] { close(link, of: root) }
                kill(root.client)
                continue
            }
            try dispatch(root)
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
        guard let dispatcher = root.dispatcher else { return refresh(root) }
        // New input must not wait until no result is left to commit.
        if now >= root.followAt, !root.job.inputEnded { return refresh(root) }
        if root.commit == nil { root.commit = try nextCommit(of: root, dispatcher) }
        if let commit = root.commit {
            send(commit, of: root, dispatcher)
        } else if dispatcher.machine.state.isTerminal, dispatcher.results.isEmpty {
            for link in dispatcher.links { write(.stop, to: link.outgoing) }
            ask(root.client, about: root.job, .finish(epoch: root.epoch, JobEnd(dispatcher.machine.state))) {
                if $0 != nil { root.isOver = true }
            }
        } else if now >= root.followAt {
            refresh(root)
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

    /// Stores the results with the lowest shards. Nil if there is nothing to tell the cluster.
    private func nextCommit(of root: SimulatedRoot, _ dispatcher: SimulatedDispatcher) throws
        -> ScatterJobCommand.Commit?
    {
        var commit: ScatterJobCommand.Commit = ScatterJobCommand.Commit()
        commit.epoch = root.epoch
        commit.position = root.position
        let shards: [Int] = Array(dispatcher.results.keys.sorted().prefix(SimulatedRoot.batchResults))
        var values: [Int: UInt64] = [:]
        for shard in shards { values[shard] = dispatcher.results[shard]?.value }
        let size: Int = ResultBlob.prefixBytes + SimulatedRoot.resultBytes * values.count
        if let lowest = shards.first, case let isNext = lowest <= root.committed.firstMissing,
            let blob = try store(
                values, size: size, as: isNext ? .next : .result, of: root.job, through: root.place.host)
        {
            var batch: ResultBatch = ResultBatch()
            batch.blobs = [blob]
            batch.done = ShardSet(shards.filter { values[$0] != nil })
            batch.failed = ShardSet(shards.filter { values[$0] == nil })
            commit.batches = [batch]
        }
        guard !commit.batches.isEmpty || now - root.told.at >= SimulatedRoot.statusInterval else { return nil }
        commit.status = dispatcher.status(now: time(at: root))
        defer { root.told = (commit.status, now) }
        return commit.batches.isEmpty && commit.status == root.told.status ? nil : commit
    }

    private func send(_ commit: ScatterJobCommand.Commit, of root: SimulatedRoot, _ dispatcher: SimulatedDispatcher) {
        ask(root.client, about: root.job, .commit(commit)) { [weak self, sentAt = time(at: root)] result in
            guard let self, let result else { return }
            guard result.error == nil else { return root.isOver = true }
            root.commit = nil
            root.position += commit.batches.count
            root.confirmedAt = sentAt
            for shards in commit.batches.flatMap({ [$0.done, $0.failed] }) {
                root.committed.formUnion(shards)
                for shard in shards.ranges.joined() {
                    guard let holder = dispatcher.results.removeValue(forKey: shard)?.holder,
                        let link = dispatcher.link(holder.leaf)
                    else { continue }
                    write(.release([holder.attempt]), to: link.outgoing)
                }
            }
        }
    }

    private func refresh(_ root: SimulatedRoot) {
        root.followAt = now + (root.job.inputEnded ? .seconds(1) : .milliseconds(100))
        follow(root.client, root.job) { [weak self, sentAt = time(at: root)] job in
            guard let self, let job else { return root.isOver = true }
            root.job = job
            guard root.epoch > 0 else { return }
            guard job.epoch == root.epoch, !job.state.isTerminal else { return root.isOver = true }
            root.confirmedAt = sentAt
            root.isBehind = false
            guard !job.awaitsSourceFiles else { return }
            if let dispatcher = root.dispatcher { return dispatcher.machine.follow(job, now: time(at: root)) }
            root.dispatcher = SimulatedDispatcher(claiming: job, now: time(at: root))
            root.position = job.results.count
            for shards in [job.done, job.failed, job.timedOut] { root.committed.formUnion(shards) }
        }
    }
}
