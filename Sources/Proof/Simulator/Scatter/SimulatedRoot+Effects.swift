// Passes messages and time to the ``RootMachine`` of a simulated root, and carries out its effects.
import Model
import ScatterCore
import ScatterJobs

extension World {
    /// Starts the state machine of a root that has claimed its job and read the record.
    func startMachine(of root: SimulatedRoot) throws {
        let settings = RootSettings(
            node: hosts[root.place.host].name, isPlacedByLeader: true,
            leafSilence: SimulatedRoot.leafSilence, resultLimit: (bytes: 1 << 20, blobs: 1),
            largeShardBytes: UInt64(ScatterScene.shardBytes + 1))
        // A real root reads the history with a query of its own.
        var job: ScatterJob = root.job
        job.history = oracle.replica.scatterJobs[job.id]?.history ?? .absent
        let elapsed: TimeSpan = .milliseconds(Int64(max(oracle.replica.milliseconds, job.startedAt) - job.startedAt))
        root.machine = RootMachine(settings, job: job, epoch: root.epoch, elapsed: elapsed, now: time(at: root))
        try change(root) { $0.woke(now: $1) }
    }

    /// Passes one input to the root's state machine, and then ends its turn of the event loop.
    func change(_ root: SimulatedRoot, _ input: (inout RootMachine, MonotonicTime) -> Void) throws {
        try pass(to: root, input)
        try endTurn(of: root)
    }

    private func pass(to root: SimulatedRoot, _ input: (inout RootMachine, MonotonicTime) -> Void) throws {
        guard root.machine != nil, !root.client.isDone, !root.isFrozen else { return }
        let now: MonotonicTime = time(at: root)
        root.machine?.confirmed(epoch: root.job.epoch, at: root.confirmedAt)
        if var machine = root.machine.take() {
            input(&machine, now)
            root.machine = machine
        }
        while let effect = root.machine?.nextEffect() { try carryOut(effect, of: root) }
    }

    private func endTurn(of root: SimulatedRoot) throws {
        guard root.awaitsEndOfTurn else { return }
        root.awaitsEndOfTurn = false
        let idle: Set<LeafID> = Set(root.links.lazy.filter { !$0.isTransferring }.map(\.id))
        root.assignedLinks = []
        try pass(to: root) { $0.turnEnded(now: $1) }
        // A transfer on a link that was idle is for a shard that the root has assigned in this turn.
        if !idle.isDisjoint(with: root.assignedLinks) {
            try root.ledger.assigned(confirmedAt: root.confirmedAt, now: time(at: root))
        }
        root.machine?.checkInvariants()
        try endTurn(of: root)
    }

    /// Runs the timers of a root that has claimed its job.
    func runTimers(of root: SimulatedRoot) throws {
        let now: MonotonicTime = time(at: root)
        for link in root.links where !isOpen(link, of: root) {
            try change(root) { $0.disconnected(link.id, now: $1) }
        }
        if root.beatAt <= now {
            root.beatAt = now + RootMachine.beatInterval
            let heard: [LeafID: MonotonicTime] = .init(uniqueKeysWithValues: root.links.map { ($0.id, $0.lastHeard) })
            try change(root) { machine, now in machine.beat(silence: { now - (heard[$0] ?? now) }, now: now) }
        }
        if let wakeAt = root.wakeAt, wakeAt <= now {
            root.wakeAt = nil
            try change(root) { $0.woke(now: $1) }
        }
        // The messages do not show whether a recall is due if there are hedges, which count as started at once, silent
        // leaves of a job with `here`, which keep their queues, or unfit nodes, whose leaves stay idle.
        let isPlain: Bool = root.job.spec.hedge == .off && root.job.spec.here == nil && !settings.hasPlannedChanges
        let mayMove: Bool =
            isPlain && root.machine?.phase == .dispatching && !root.hasAllResults
            && root.machine?.plan.hasCrowdedShards == false
        // Nor do they show which shards are kept from a node on which commands keep failing.
        let free: [LeafID] = root.links.filter { mayMove && !$0.isTransferring }.map(\.id)
        try root.ledger.checkBalance(among: free.filter { root.machine?.plan.doubts($0) != true }, now: now)
    }

    // MARK: - Connections

    func accept(
        from incoming: SimulatedPipe<GatherMessage>, answering outgoing: SimulatedPipe<GatherMessage>,
        at root: SimulatedRoot
    ) {
        guard let id = root.machine?.connected() else { return }
        let link = SimulatedRoot.Link(
            id, incoming: incoming, outgoing: outgoing, life: hosts[root.place.host].life, now: time(at: root))
        root.links.append(link)
        root.ledger.connected(id)
        incoming.onMessage = { [weak root, weak link] world, message in
            guard let root, let link, !root.isFrozen, world.isOpen(link, of: root) else { return }
            guard let message else { return try world.pass(to: root) { $0.disconnected(id, now: $1) } }
            link.lastHeard = world.time(at: root)
            root.ledger.received(message, from: id)
            if case .returned(let attempts) = message { world.statistics.returnedShards += attempts.count }
            try world.pass(to: root) { $0.received(message, from: id, now: $1) }
            switch message {
            // The root closes on purpose: for a leaf that hears nothing, and for one that it has given up.
            case .redialling: break
            case .leafHello(let pod, let node) where root.machine?.refuses(pod, on: node) == true: break
            case _ where root.link(id) == nil: throw Violation("a leaf sends \(message), which its root does not know")
            default: break
            }
        }
        incoming.onTurnEnd = { [weak root] world in if let root { try world.endTurn(of: root) } }
    }

    private func isOpen(_ link: SimulatedRoot.Link, of root: SimulatedRoot) -> Bool {
        hosts[root.place.host].isUp && hosts[root.place.host].life == link.life
    }

    func close(_ link: SimulatedRoot.Link, of root: SimulatedRoot) {
        link.incoming.onMessage = nil
        if hosts[root.place.host].isPowered { write(nil, to: link.outgoing) }
        root.links.removeAll { $0 === link }
    }

    // MARK: - Effects

    private func carryOut(_ effect: RootEffect, of root: SimulatedRoot) throws {
        switch effect {
        case .send(let message, let leaf):
            root.ledger.sent(message, to: leaf, now: time(at: root))
            if message == .recall { statistics.recalls += 1 }
            if let link = root.link(leaf) { write(message, to: link.outgoing) }
        case .transfer(let step, let leaf): if let link = root.link(leaf) { try begin(step, on: link, of: root) }
        case .close(let leaf):
            if root.machine?.plan.holdings(of: leaf).started.isEmpty == false { statistics.silentLeaves += 1 }
            if let link = root.link(leaf) { close(link, of: root) }
        case .appendBody(let attempt, let bytes):
            root.bodies[attempt] = bytes.withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) }
        case .dropBody(let attempt): root.bodies[attempt] = nil
        case .commit(let shard): try keep(shard, at: root)
        case .endResults:
            root.hasAllResults = true
            if !root.bodies.isEmpty { throw Violation("gather \(root.job.id): the root keeps a body without a use") }
        case .describeInput(let attempt, let shard):
            root.begunAttempts.insert(attempt)
            try scatter.ledger.started(shard, of: root.job.id, epoch: root.epoch)
            statistics.adoptedShards += 1
        case .readPlacement:
            if root.machine?.plan.needsPlaces == true { statistics.unfitNodes += 1 }
            readPlacement(for: root) { $0.placementRead($1, now: $2) }
        case .checkPod(let report): readPlacement(for: root) { $0.podChecked(for: report, in: $1, now: $2) }
        case .reportStatus: root.told.at = .zero
        case .awaitEndOfTurn: root.awaitsEndOfTurn = true
        case .wake(let time): root.wakeAt = time
        case .noteAttempts(let notes): root.notes += notes
        case .awaitNotes(let attempts): root.watched += attempts
        case .record: break
        case .readStandardError, .direct, .answer, .inspect, .inspected:
            throw Violation("the root of gather \(root.job.id) does \(effect) unasked")
        }
    }

    /// A step usually ends at once. Otherwise it waits for the content store or the connection, and the shard may be
    /// cancelled or the leaf lost meanwhile.
    private func begin(_ step: RootEffect.Transfer, on link: SimulatedRoot.Link, of root: SimulatedRoot) throws {
        let answer: (inout RootMachine, MonotonicTime) -> Void
        switch step {
        case .findInput(let attempt, let shard):
            // A leaf may ask for an attempt's input again while its cancellation is on the way. That is not a start.
            if root.begunAttempts.insert(attempt).inserted {
                try scatter.ledger.started(shard, of: root.job.id, epoch: root.epoch)
            }
            root.assignedLinks.insert(link.id)
            let input = ShardInput(bytes: UInt64(ScatterScene.shardBytes + (chance(0.05) ? 1 : 0)))
            answer = { $0.inputFound(input, for: link.id, now: $1) }
        case .sendInput(let attempt, let byReference):
            if byReference { write(.storedInput(attempt, [.absent]), to: link.outgoing) }
            answer = { machine, _ in machine.transferEnded(to: link.id) }
        }
        guard chance(0.05) else { return try pass(to: root, answer) }
        link.isTransferring = true
        onMachine(root.place.host, after: random(100..<20_000)) { world in
            link.isTransferring = false
            if world.isOpen(link, of: root) { try world.change(root, answer) }
        }
    }

    private func keep(_ shard: FinishedShard, at root: SimulatedRoot) throws {
        var value: UInt64?
        if case .received(let attempt) = shard.body { value = root.bodies.removeValue(forKey: attempt) }
        var result = SimulatedRoot.Result()
        if case .done(let leaf, let attempt) = shard.outcome { result = .init(value: value, holder: (leaf, attempt)) }
        try root.ledger.finished(shard.head.shard, lacksResult: result.holder != nil && value == nil)
        root.results[shard.head.shard] = result
    }

    private func readPlacement(
        for root: SimulatedRoot, then: @escaping (inout RootMachine, PodPlacement?, MonotonicTime) -> Void
    ) {
        readDocument(of: root.job.id, through: root.place.host) { world, document in
            try world.change(root) { then(&$0, document.map(PodPlacement.init(inJob:)), $1) }
        }
    }
}
