// The root of a scatter job as a state machine: when it may assign shards, what it tells each leaf, which results it
// commits, and how the job ends. It contains a ``GatherMachine``, which plans the attempts.
//
//     adopting ──▶ awaitingLeaves ──▶ dispatching ◀──▶ unconfirmed          any phase ──▶ closed
//
// The driver passes an input, and then carries out ``nextEffect()`` until there is none. The plan's decisions become
// effects once for all inputs of an event loop turn. The machine keeps no bytes of inputs or results.
import Model
import ScatterJobs

public struct RootMachine {
    /// A root assigns shards only for this long after the cluster last confirmed that it is still the job's current
    /// root. A successor starts only when gossip has declared this root's node dead, which takes longer. So a root that
    /// is cut off has stopped before its successor starts.
    public static let lease: TimeSpan = .seconds(3)
    /// The driver calls ``beat(silence:now:)`` this often.
    public static let beatInterval: TimeSpan = .milliseconds(250)
    /// A root that replaces another waits this long before it assigns shards. That gives the leaves time to report the
    /// attempts that they still have, so that those shards do not run again.
    static let adoptionTime: TimeSpan = .milliseconds(400)
    /// The pause between two reads of the placement while a node is suspected to be unfit.
    private static let placesInterval: TimeSpan = .milliseconds(100)

    /// Shards are assigned only while the root is `dispatching`. Results are accepted until it is `closed`.
    public enum Phase: Equatable, Sendable {
        /// The leaves of an earlier root may still report their attempts.
        case adopting
        /// In a job with `here`, a leaf of an earlier root may still be writing into the shared directory.
        case awaitingLeaves
        case dispatching
        /// The lease has expired, the job has a newer root, or this one was told to stop.
        case unconfirmed
        case closed
    }

    enum PlacementRead: Equatable {
        case idle(until: MonotonicTime)
        case pending(since: MonotonicTime)
    }

    /// Why the job as a whole has failed.
    struct Abort {
        var failure: GatherFailure
        var setupOutput: String
    }

    let settings: RootSettings
    let jobID: String
    let spec: ScatterGatherSpec
    let stopWait: TimeSpan
    let storesDetails: Bool
    let grid: Grid?
    let epoch: Int
    private let opensAt: MonotonicTime
    public private(set) var phase: Phase = .adopting
    /// The job's epoch in the last read of its record, and when that read began.
    private var confirmation: (epoch: Int, at: MonotonicTime)?
    private(set) var isStopping: Bool = false
    /// Whether the job's files are stored, so that leaves can be welcomed.
    var hasFiles: Bool

    public internal(set) var plan: GatherMachine
    var silent: SilentLeaves
    var outages: LeafOutages = LeafOutages()
    var unsteady: UnsteadyNodes = UnsteadyNodes()
    private var placementRead: PlacementRead = .idle(until: .zero)
    /// The open connections, sorted by id.
    var links: [RootLink] = []
    var lastLink: UInt64
    /// The attempts that are neither accepted nor discarded.
    var attempts: [AttemptID: Attempt] = [:]
    /// The last failed attempt of each shard that is not settled yet.
    var lastFailures: [Int: FailedAttempt] = [:]
    var notes: AttemptNotes
    var restarts: PendingRestarts
    /// Nil unless the job ``ScatterJob/watchesStarts``.
    var starts: StartWatch?
    /// By unfinished shard: the number of the latest attempt that has stored a checkpoint.
    var checkpointWriters: [Int: Int] = [:]
    /// The ``JobSteering/updates`` that the plan and the leaves know of.
    private var updates: Int
    /// The first setup failure. It is kept while other nodes try the setup, and fails the job if none succeeds.
    var failedSetup: LeafFailure?
    private var abort: Abort?
    private var reportedUnfit: [String: Bool] = [:]
    private var hasReportedStart: Bool = false
    var firstShard: FirstShardWatch

    var effects: FIFO<RootEffect> = FIFO()
    private var awaitsEndOfTurn: Bool = false

    /// - Parameters:
    ///   - job: the job's record after this root has claimed it.
    ///   - epoch: the epoch that the claim returned.
    ///   - elapsed: the time since the job began, or since it was last retried.
    public init(_ settings: RootSettings, job: ScatterJob, epoch: Int, elapsed: TimeSpan, now: MonotonicTime) {
        self.settings = settings
        self.epoch = epoch
        jobID = job.id
        spec = job.spec
        stopWait = job.stopWait
        storesDetails = job.createdAtLevel >= FeatureLevel.resultDetails
        grid = job.spec.grid.isEmpty ? nil : try? Grid(job.spec.grid)
        opensAt = now + (epoch - job.run > 1 ? RootMachine.adoptionTime : .zero)
        hasFiles = job.isOpen
        notes = AttemptNotes(job)
        restarts = PendingRestarts(job, now: now)
        starts = settings.isPlacedByLeader ? StartWatch(job, epoch: epoch, now: now) : nil
        firstShard = FirstShardWatch(isNeeded: settings.isPlacedByLeader && epoch == 1 && job.spec.sharesSlots)
        updates = job.steering.updates
        var plan = GatherMachine(claiming: job, elapsed: elapsed, observesFitness: settings.isPlacedByLeader, now: now)
        var lastLink: UInt64 = 0
        func newLeaf() -> LeafID {
            lastLink += 1
            return LeafID(lastLink)
        }
        plan.locate(job.input)
        silent = SilentLeaves(of: job, machine: &plan, newLeaf: newLeaf, now: now)
        self.plan = plan
        self.lastLink = lastLink
        for running in job.status.runningShards {
            outages.lostConnection(pod: running.pod, node: running.node, now: now)
        }
    }

    // MARK: - What is known

    public mutating func nextEffect() -> RootEffect? { effects.popFirst() }

    /// - Parameter blocker: why the driver cannot store or fetch data at present.
    public func status(blocker: String?, now: MonotonicTime) -> RootStatus {
        var status = RootStatus()
        status.running = plan.busyCount
        status.retried = plan.counts.retried
        status.hedged = plan.counts.hedged
        status.nodes = plan.nodeShares
        status.stoppedAttempts = silent.stoppedAttempts
        let cutOff: [UnfitNode] = unsteady.reported
        status.unfitNodes = Array((plan.unfitNodes + cutOff).prefix(UnfitNode.limit))
        status.runningShards = runningShards(now: now).filter { !unsteady.refuses($0.pod, on: $0.node) }
        status.waiting = blocker ?? silent.blocker(outages, now: now) ?? ""
        if status.waiting.isEmpty, let unfit = cutOff.first, !links.contains(where: { $0.phase == .welcomed }) {
            status.waiting = "node \(unfit.node) gets no new shards for three minutes, because \(unfit.reason)"
        }
        if status.waiting.isEmpty { status.waiting = plan.awaitedShards(now: now) ?? "" }
        if status.waiting.isEmpty { status.waiting = plan.awaitedSeparation(now: now) ?? "" }
        if status.waiting.isEmpty, !plan.needsPlaces { status.waiting = plan.awaitedFitNode ?? "" }
        if status.waiting.isEmpty, let reason = plan.awaitedNode(now: now) ?? plan.reservedRetry(now: now) {
            status.waiting = reason
            // Report at least one retry, because the leader adds leaves on other nodes only for a job that has had a
            // retry.
            status.retried = max(status.retried, 1)
        }
        addStarts(to: &status, mayExplain: blocker == nil, now: now)
        return status
    }

    private func runningShards(now: MonotonicTime) -> [RunningShard] {
        // With `here` (a shared directory), report even shards that have just started, so that the next root can say
        // which attempts were stopped.
        let age: TimeSpan = plan.options.isExclusive || isStopping ? .zero : SilentLeaves.youngShard
        return plan.oldestAttempts(startedBy: now - age).compactMap { attempt in
            guard let at = position(of: attempt.leaf) else { return silent[attempt.leaf] }
            guard links[at].mayRun(attempt.id) else { return nil }
            return RunningShard(shard: attempt.shard, pod: links[at].pod, node: links[at].node)
        }
    }

    /// How the job ends, once all outcomes are committed in its record `job`.
    public func end(of job: ScatterJob) -> JobEnd {
        // A leaf whose setup failed does no harm if the shards that were running then were the last ones.
        let abort: Abort? = plan.state == .succeeded ? nil : abort
        var end = JobEnd(abort == nil ? plan.state : .failed)
        end.deadlinePassed = plan.deadlinePassed
        end.failure = abort?.failure
        end.setupOutput = abort?.setupOutput ?? ""
        if plan.deadlinePassed { end.unfinished = plan.counts.failures.filter { !job.isSettled($0.shard ?? 0) } }
        return end
    }

    // MARK: - The job's record and the lease

    /// Renews the lease if `epoch` is still this root's. Takes effect with the next input.
    /// - Parameter time: when the request began that showed the job to have this epoch.
    public mutating func confirmed(epoch: Int, at time: MonotonicTime) { confirmation = (epoch, time) }

    private func hasLease(now: MonotonicTime) -> Bool {
        guard let confirmation, confirmation.epoch == epoch, !isStopping else { return false }
        return now - confirmation.at < RootMachine.lease
    }

    /// Precedes every change of the plan, so that no shard is assigned on the strength of an expired lease.
    mutating func review(now: MonotonicTime) {
        guard phase != .closed else { return }
        if !awaitsEndOfTurn {
            awaitsEndOfTurn = true
            effects.append(.awaitEndOfTurn)
        }
        let wasDispatching: Bool = phase == .dispatching
        if now < opensAt {
            phase = .adopting
        } else if !silent.allowsDispatch {
            phase = .awaitingLeaves
        } else {
            phase = hasLease(now: now) ? .dispatching : .unconfirmed
        }
        guard wasDispatching != (phase == .dispatching) else { return }
        if wasDispatching { plan.pause() } else { plan.open(now: now) }
    }

    /// The job's record has changed.
    public mutating func follow(_ job: ScatterJob, now: MonotonicTime) {
        plan.locate(job.input)
        review(now: now)
        if job.steering.updates != updates {
            updates = job.steering.updates
            plan.update(to: job, now: now)
            for link in links where link.phase == .welcomed { send(.jobUpdated, to: link.id) }
        }
        plan.follow(job, now: now)
        hasFiles = job.isOpen
        for at in links.indices { welcome(at, now: now) }
    }

    // MARK: - The placement of the job's pods

    private var needsPlacement: Bool {
        silent.needsPlacement || plan.needsPlaces || !outages.isEmpty || !unsteady.isEmpty || !restarts.isEmpty
            || plan.state == .running && (plan.review.needsPlacement || starts?.needsPlacement == true)
    }

    /// - Parameter placement: nil if it could not be read.
    public mutating func placementRead(_ placement: PodPlacement?, now: MonotonicTime) {
        guard phase != .closed, case .pending(let since) = placementRead else { return }
        review(now: now)
        reviewOutages(placement, now: now)
        reviewStarts(placement, askedAt: since, now: now)
        if let placement {
            reviewRestarts(placement, now: now)
            silent.read(placement, outages, askedAt: since, machine: &plan, now: now)
            review(now: now)
            plan.read(places: placement.places, expectsLeaf: expectsLeaf(on: placement.places), now: now)
            let leaves: [String] =
                placement.wantedPods?.filter { ScatterPods.isLeaf($0.key, of: jobID) }.map(\.value) ?? []
            plan.read(leaves: leaves, places: placement.placesWithRoom, now: now)
        }
        placementRead = .idle(until: now + (plan.needsPlaces ? RootMachine.placesInterval : SilentLeaves.pollInterval))
    }

    // MARK: - Direct shards

    /// Returns the shard's number, or nil if the job accepts no more shards.
    public mutating func addDirectShard(now: MonotonicTime) -> Int? {
        review(now: now)
        return plan.addDirectShard(now: now)
    }

    public mutating func cancelDirectShards(_ numbers: [Int], now: MonotonicTime) {
        review(now: now)
        plan.cancelDirectShards(numbers, now: now)
    }

    // MARK: - Time

    /// Also the first input, which starts the machine.
    public mutating func woke(now: MonotonicTime) {
        review(now: now)
        plan.tick(now: now)
    }

    public mutating func turnEnded(now: MonotonicTime) {
        guard phase != .closed else { return }
        while case let decisions = plan.takeEffects(), !decisions.isEmpty {
            for decision in decisions { carryOut(decision, now: now) }
        }
        awaitsEndOfTurn = false
        sendNotes()
        if needsPlacement, case .idle(let until) = placementRead, until <= now {
            placementRead = .pending(since: now)
            effects.append(.readPlacement)
        }
        if plan.options.isExclusive, !hasReportedStart, !runningShards(now: now).isEmpty {
            hasReportedStart = true
            effects.append(.reportStatus)
        }
        if firstShard.becomesSlow(now: now), plan.lacksLeaves { effects.append(.reportStatus) }
        if case let unfit = Dictionary(plan.unfitNodes.map { ($0.node, $0.isProven) }, uniquingKeysWith: { $1 }),
            unfit != reportedUnfit
        {
            reportedUnfit = unfit
            effects.append(.reportStatus)
        }
        effects.append(.wake(at: nextDeadline))
    }

    private var nextDeadline: MonotonicTime? {
        var next: MonotonicTime? = plan.nextDeadline
        if let slowAt = firstShard.slowAt { next = min(next ?? slowAt, slowAt) }
        if phase == .adopting { next = min(next ?? opensAt, opensAt) }
        if needsPlacement, case .idle(let until) = placementRead { next = min(next ?? until, until) }
        return next
    }

    // MARK: - The end

    /// The root was told to stop, as in a drain. It assigns no more shards, and its status lists even the youngest, so
    /// that its successor waits for their leaves. Its loss does not count against the job.
    public mutating func prepareToStop(now: MonotonicTime) {
        isStopping = true
        review(now: now)
    }

    /// Fails the job as a whole. What is finished is still committed.
    public mutating func fail(_ why: String, cause: Cause? = nil, now: MonotonicTime) {
        let failure = GatherFailure(shard: nil, node: settings.node, attempts: 1, error: why, cause: cause)
        end(by: Abort(failure: failure, setupOutput: ""), now: now)
    }

    /// - Parameter sparesRunning: whether the failure is confined to a leaf that has run no shard.
    mutating func fail(by report: LeafFailure, sparesRunning: Bool, now: MonotonicTime) {
        let failure = GatherFailure(
            shard: nil, node: report.node, attempts: 1, error: report.why, standardError: report.standardError)
        let abort = Abort(failure: failure, setupOutput: report.output)
        guard sparesRunning else { return end(by: abort, now: now) }
        guard plan.state == .running, self.abort == nil else { return }
        self.abort = abort
        giveUp(because: "\(report.why) (on \(report.node))", now: now)
    }

    private mutating func end(by abort: Abort, now: MonotonicTime) {
        guard plan.state == .running else { return }
        self.abort = abort
        review(now: now)
        plan.abort()
    }

    /// Fails the job, but first lets its running shards finish if they are long.
    public mutating func giveUp(because reason: String, now: MonotonicTime) {
        review(now: now)
        plan.giveUp(because: reason, now: now)
    }

    /// The root's process ends. The driver closes the connections itself.
    public mutating func close() {
        phase = .closed
        links = []
        effects = FIFO()
    }
}
