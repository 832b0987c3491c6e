// What the root does about leaves that are slow to get ready, or never do (``LeafStarts``).
import Model
import ScatterJobs

/// The root's own part in the watch on starts.
struct StartWatch {
    /// Whether the record counts this root among the job's ``RootStatus/lostStarts``.
    let countsRoot: Bool
    /// When a leaf was last known to be starting while none worked; nil if one has worked since.
    var exposedAt: MonotonicTime?
    var leaves: LeafStarts
    var readAt: MonotonicTime
    var needsPlacement: Bool = false
    var reported: [SlowLeaf] = []

    init?(_ job: ScatterJob, epoch: Int, now: MonotonicTime) {
        guard job.watchesStarts else { return nil }
        countsRoot = job.countsLostRoots
        (exposedAt, readAt) = (now, now)
        leaves = LeafStarts(
            isFirstRoot: epoch - job.run <= 1, lostStarts: max(0, job.status.lostStarts - (countsRoot ? 1 : 0)))
    }
}

extension RootMachine {
    /// The pauses between two reads of the placement. Only that shows the leaves which never connect.
    private static let startReads: (troubled: TimeSpan, usual: TimeSpan) = (.milliseconds(500), .seconds(5))
    /// A root that has seen no starting leaf for this long cannot be lost through a setup.
    private static let exposure: TimeSpan = .seconds(60)

    /// Call with each heartbeat.
    mutating func reviewStarts(now: MonotonicTime) {
        guard plan.state == .running, var watch = starts.take() else { return }
        if !watch.leaves.starts.isEmpty {
            for link in links where link.readyAt != nil { watch.leaves.ready(link) }
            watch.exposedAt = now
        }
        if !plan.attempts.isEmpty || links.contains(where: { $0.readyAt != nil }) {
            watch.leaves.progressed()
            watch.exposedAt = nil
        }
        watch.leaves.widen(ifNeeded: plan.lacksLeaves && !isSoleWriter(among: watch.leaves), now: now)
        let isTroubled: Bool = watch.leaves.hasTrouble || plan.hasSurplusLeaves
        let pause: TimeSpan = isTroubled ? RootMachine.startReads.troubled : RootMachine.startReads.usual
        watch.needsPlacement =
            (isTroubled || plan.lacksLeaves || !watch.leaves.starts.isEmpty) && now - watch.readAt >= pause
        let passedOver: [SlowLeaf] = slowLeaves(among: watch.leaves, now: now).filter(\.isPassedOver)
        if exchange(&watch.reported, with: passedOver) != passedOver { effects.append(.reportStatus) }
        starts = watch
        if watch.needsPlacement { review(now: now) }
    }

    /// Whether the job's only leaf may be running a setup in a shared directory. Such a setup need not expect another.
    private func isSoleWriter(among leaves: LeafStarts) -> Bool {
        plan.options.isExclusive && spec.setup != nil && leaves.starts.count + plan.leafCount == 1
    }

    mutating func startEnded(with link: RootLink, now: MonotonicTime) {
        if link.readyAt == nil { starts?.leaves.disconnected(link, now: now) } else { starts?.leaves.ready(link) }
    }

    // MARK: - The placement

    /// - Parameter placement: nil if it could not be read.
    mutating func reviewStarts(_ placement: PodPlacement?, askedAt: MonotonicTime, now: MonotonicTime) {
        guard plan.state == .running, var watch = starts.take() else {
            starts?.needsPlacement = false
            return
        }
        (watch.readAt, watch.needsPlacement) = (now, false)
        guard let placement else { return starts = watch }
        let connected: Set<String> = Set(links.map(\.pod))
        for link in links where link.readyAt != nil { watch.leaves.ready(link) }
        watch.leaves.read(
            placement, askedAt: askedAt,
            isKnown: { [outages, hasFiles] in connected.contains($0) || outages.contains($0) || !hasFiles }, now: now)
        starts = watch
        judge(watch.leaves, now: now)
        dismissSurplus(placement, now: now)
    }

    /// Whether a leaf that is not ready yet may still become so on one of these nodes.
    func expectsLeaf(on places: [String]) -> Bool {
        starts?.leaves.starts.values.contains { places.contains($0.node) && !plan.shuns($0.node) } ?? false
    }

    private mutating func judge(_ leaves: LeafStarts, now: MonotonicTime) {
        let limit: Int = LeafStarts.endLimit
        let stage: String = spec.setup == nil ? "before it was ready" : "during the setup"
        let working: Set<String> = Set(links.filter { $0.readyAt != nil }.map(\.node))
        // The leaves of one node compete for its memory, so one that is still alive may yet succeed.
        let hopeful: Set<String> = working.union(
            leaves.starts.values.filter { $0.link != nil && $0.exits == 0 }.map(\.node))
        for (pod, start) in leaves.starts.sorted(by: { $0.key < $1.key })
        where start.exits >= limit && !hopeful.contains(start.node) {
            let why: String = "a leaf ended \(limit) times \(stage) (\(start.pod?.lastExit ?? ""))"
            blame(start.node, pod: pod, why: why, now: now)
        }
        // Faults of nodes look the same, so these losses count against a node only while the job works elsewhere.
        for (node, lost) in leaves.losses.sorted(by: { $0.key < $1.key })
        where lost.count >= limit && !working.contains(node) && working.contains(where: { !plan.shuns($0) }) {
            blame(node, pod: "", why: "a leaf was lost \(limit) times \(stage)", now: now)
        }
        guard leaves.lostStarts >= RootStatus.lostStartLimit, working.isEmpty, let (node, cause) = leaves.lastLoss
        else { return }
        let why: String =
            "a leaf was lost \(leaves.lostStarts) times in a row \(stage) "
            + "(\(cause ?? "its node went down, perhaps for lack of memory"))"
        fail(by: LeafFailure(node: node, pod: "", why: why), sparesRunning: true, now: now)
    }

    private mutating func blame(_ node: String, pod: String, why: String, now: MonotonicTime) {
        guard !plan.fitness.shuns(node) else { return }
        let report = LeafFailure(node: node, pod: pod, why: why)
        if plan.keepsEndingLeaves(node, why: why, now: now) {
            failedSetup = failedSetup ?? report
        } else {
            fail(by: report, sparesRunning: true, now: now)
        }
    }

    /// Stops the idle leaves that a job with `--parallel` has beyond that number, once its slow leaves have become ready.
    private mutating func dismissSurplus(_ placement: PodPlacement, now: MonotonicTime) {
        guard plan.hasSurplusLeaves, let limit = plan.options.leafLimit else { return }
        let useful: [Int] = links.indices.filter {
            !links[$0].isDismissed && placement.leafPods[links[$0].pod]?.node == links[$0].node
                && plan.isUseful(links[$0].id)
        }
        let idle: [Int] = useful.filter { plan.isIdle(links[$0].id) }
            .sorted { (links[$0].readyAt ?? .zero, $0) > (links[$1].readyAt ?? .zero, $1) }
        for at in idle.prefix(max(0, useful.count - limit)) {
            links[at].isDismissed = true
            plan.leaving(links[at].id, now: now)
            send(.stop, to: links[at].id)
        }
    }

    // MARK: - The root's status

    private func slowLeaves(among leaves: LeafStarts, now: MonotonicTime) -> [SlowLeaf] {
        guard plan.state == .running else { return [] }
        let isAwaited: Bool = plan.lacksLeaves
        return leaves.slow(now: now).map { pod, start in
            SlowLeaf(pod: pod, node: start.node, isPassedOver: leaves.isPassedOver(start.node), isAwaited: isAwaited)
        }
    }

    /// - Parameter mayExplain: false if the job's wait has nothing to do with its leaves.
    func addStarts(to status: inout RootStatus, mayExplain: Bool, now: MonotonicTime) {
        guard let watch = starts else { return }
        let isMerging: Bool = spec.merge != nil && plan.state != .running
        let isExposed: Bool = isMerging || watch.exposedAt.map { now - $0 < RootMachine.exposure } == true
        status.lostStarts = watch.leaves.lostStarts + (watch.countsRoot && isExposed && !isStopping ? 1 : 0)
        status.slowLeaves = slowLeaves(among: watch.leaves, now: now)
        guard mayExplain else {
            for at in status.slowLeaves.indices { status.slowLeaves[at].isAwaited = false }
            return
        }
        guard let first = status.slowLeaves.first, first.isAwaited, let start = watch.leaves.starts[first.pod] else {
            return
        }
        let nodes: [String] = status.slowLeaves.map(\.node)
        let place: String = (Set(nodes).count == 1 ? "node " : "nodes ") + LeafCensus.list(nodes)
        let subject: String =
            spec.setup != nil && start.link != nil ? "the setup has been running" : "a leaf has been starting"
        var text: String = "\(subject) for over \(LeafStarts.slowTime) on \(place)"
        if let obstacle = start.pod?.obstacle, !obstacle.isEmpty, start.link == nil { text += " (\(obstacle))" }
        if isSoleWriter(among: watch.leaves) { text += ", and no second one starts in the same directory" }
        status.waiting = status.waiting.isEmpty ? text : "\(text); \(status.waiting)"
    }
}

extension LeafFailure {
    /// For a leaf that had no time to report anything.
    fileprivate init(node: String, pod: String, why: String) {
        self.init(leaf: LeafID(0), pod: pod, node: node, why: why, standardError: "", output: "")
    }
}
