// The steps between a root's welcome and the leaf's first request for a shard: the leaf sets up the job's program, and
// offers the root the attempts that it still has from earlier connections.
import Model
import ScatterJobs

extension LeafMachine {
    mutating func welcomed(epoch: Int) {
        guard case .greeting(let node) = phase else { return }
        phase = .welcomed
        self.epoch = epoch
        if let node { send(.onNode(node)) }
        prepare()
    }

    /// Reads the job's record after each welcome, because the job may have been retried with other commands or files
    /// since the last root.
    private mutating func prepare() {
        guard preparation == .none, phase == .welcomed else { return }
        preparation = .pending
        effects.append(.readJob)
    }

    public mutating func jobRead(_ job: ScatterJob) {
        guard !isEnding else { return }
        // A deposed root assigns shards until its lease ends. The new root would not know of them, and run them too.
        if job.spec.here != nil, preparation == .pending, let epoch, job.epoch > epoch {
            preparation = .none
            return effects.append(.disconnect(why: "the job has a newer root"))
        }
        guard program != Program(key: job.key, run: job.run) else { return endPreparation() }
        // A retry may have other commands and files, so nothing of an earlier run is kept.
        for id in tasks(where: { _ in true }) { drop(id) }
        forgetDroppedInBacklog()
        launched = FIFO()
        endedEarly = []
        watched = nil
        program = nil
        slot = LeafSlot(isNeeded: job.spec.sharesSlots)
        lease = job.spec.here == nil ? nil : LeafLease()
        effects.append(.setUp(job))
        // Tell the root now that this leaf has no earlier attempts, so that the root need not wait for the setup.
        endOffers()
        if job.spec.sharesSlots || ScatterPods.isLeaf(settings.pod, of: job.id) { effects.append(.dialSlots) }
    }

    public mutating func didSetUp(_ job: ScatterJob) {
        guard !isStopped else { return }
        program = Program(key: job.key, run: job.run)
        lookahead = Lookahead(isStream: job.spec.streamLeaf)
        // Interleave shards only if the job may have several leaves, so that a single leaf's program sees them in
        // order.
        waiting.spreads = job.spec.streamLeaf && (job.spec.sharesSlots || job.spec.parallel > 1)
        endPreparation()
    }

    public mutating func preparationFailed(_ why: String, standardError: String, output: String = "") {
        let isForThisRoot: Bool = preparation == .pending
        preparation = .none
        if isForThisRoot { gaveUp(why, standardError: standardError, output: output) } else { prepare() }
    }

    /// Tells the root that this leaf cannot run any shard of the job.
    /// - Parameter output: the end of a failed setup's standard output.
    public mutating func gaveUp(_ why: String, standardError: String, output: String = "") {
        if isConnected, !output.isEmpty { send(.output(.setup, Array(output.utf8))) }
        if isConnected { send(.giveUp(why, standardError: standardError)) }
    }

    private mutating func endPreparation() {
        let isForThisRoot: Bool = preparation == .pending
        preparation = .none
        if isForThisRoot { becomeReady() } else { prepare() }
    }

    private mutating func becomeReady() {
        guard phase == .welcomed else { return }
        phase = .ready
        for task in tasks.values.sorted(by: { ($0.shard, $0.attempt) < ($1.shard, $1.attempt) }) {
            send(.offer(task.attempt, shard: task.shard, number: task.number))
        }
        endOffers()
        isAdvanceDue = true
    }

    /// Tells the root that the leaf has reported all attempts from earlier connections. Only the root of a job with
    /// `here` (all shards write into one shared directory) needs this. The signal is an empty `returned` message: after
    /// the first `returned` on a connection, that root knows that nothing else runs at this leaf.
    private mutating func endOffers() {
        if lease != nil, isWelcomed, preparation != .outdated { send(.returned([])) }
    }

    mutating func adopted(_ old: AttemptID, as new: AttemptID) {
        guard let id = taskOfAttempt.removeValue(forKey: old) else {
            // An attempt that is being stopped ends with the connection.
            if !isEnding { send(.finished(new, .cancelled, AttemptFacts())) }
            return
        }
        if let other = taskOfAttempt[new] { drop(other) }
        taskOfAttempt[new] = id
        tasks[id]?.attempt = new
        // An adopted attempt counts as started.
        tasks[id]?.rootView = .started
        effects.append(.adopt(id, as: new))
        guard watched?.id != id || !awaitsRecord else { return send(.started(new)) }
        if tasks[id]?.stage == .ended { outbox.append(id) }
    }
}
