// A root's dealings with its leaves. Replaces `Dispatcher` and `LeafLink` around the real ``GatherMachine`` and ``SilentLeaves``.
import Model
import ScatterCore
import ScatterJobs

final class SimulatedDispatcher {
    /// The waits for silent leaves are shorter than a real root's, so that they end within a world.
    static let leafSilence: TimeSpan = .milliseconds(1_200)
    static let silentGrace: TimeSpan = .seconds(3)
    static let lease: TimeSpan = .seconds(3)
    static let adoptionTime: TimeSpan = .milliseconds(400)
    static let beatInterval: TimeSpan = .milliseconds(250)

    final class Link {
        let id: LeafID
        let incoming: SimulatedPipe<GatherMessage>
        let outgoing: SimulatedPipe<GatherMessage>
        let peer: PeerProtocol
        /// The life of the root's node, through which the stream goes.
        let life: Int
        var lastHeard: MonotonicTime
        /// Empty until the leaf has said hello.
        var pod: String = ""
        var node: String = ""
        var store: NodeID?
        var isWelcomed: Bool = false
        /// The attempt that waited for a slot at the leaf's last heartbeat.
        var queued: AttemptID?

        init(
            _ id: LeafID, incoming: SimulatedPipe<GatherMessage>, outgoing: SimulatedPipe<GatherMessage>,
            peer: PeerProtocol, life: Int, now: MonotonicTime
        ) {
            self.id = id
            self.incoming = incoming
            self.outgoing = outgoing
            self.peer = peer
            self.life = life
            lastHeard = now
        }

        func mayRun(_ attempt: AttemptID) -> Bool { peer.sendsAhead ? queued == nil : attempt != queued }
    }

    /// A result that is not committed yet. The value is nil for a shard that failed.
    struct Result {
        var value: UInt64?
        var holder: (leaf: LeafID, attempt: AttemptID)?
    }

    var machine: GatherMachine
    let opensAt: MonotonicTime
    var isOpen: Bool = false
    var beatAt: MonotonicTime = .zero
    var links: [Link] = []
    var silent: SilentLeaves
    var isReadingDocument: Bool = false
    private var leafCount: UInt64
    /// The attempts without a verdict, and what their leaves have sent.
    var attempts: [AttemptID: (leaf: LeafID, value: UInt64?)] = [:]
    var accepted: Set<Int> = []
    /// By shard.
    var results: [Int: Result] = [:]

    init(claiming job: ScatterJob, now: MonotonicTime) {
        var machine: GatherMachine = GatherMachine(claiming: job, elapsed: .zero, observesFitness: true, now: now)
        var count: UInt64 = 0
        func newLeaf() -> LeafID {
            count += 1
            return LeafID(count)
        }
        silent = SilentLeaves(of: job, machine: &machine, newLeaf: newLeaf, now: now)
        self.machine = machine
        leafCount = count
        opensAt = now + (job.epoch - job.run > 1 ? SimulatedDispatcher.adoptionTime : .zero)
    }

    func newLeaf() -> LeafID {
        leafCount += 1
        return LeafID(leafCount)
    }

    func link(_ id: LeafID) -> Link? { links.first { $0.id == id } }

    func status(now: MonotonicTime) -> RootStatus {
        var status: RootStatus = RootStatus()
        status.running = machine.busyCount
        status.retried = machine.progress(now: now).retried
        status.unfitNodes = machine.unfitNodes
        status.runningShards = machine.oldestAttempts(startedBy: now - SilentLeaves.youngShard).compactMap {
            attempt in
            guard let link = link(attempt.leaf) else { return silent[attempt.leaf] }
            return link.mayRun(attempt.id) ? RunningShard(shard: attempt.shard, pod: link.pod, node: link.node) : nil
        }
        return status
    }
}

extension World {
    func accept(
        from incoming: SimulatedPipe<GatherMessage>, answering outgoing: SimulatedPipe<GatherMessage>, isCurrent: Bool,
        at root: SimulatedRoot
    ) {
        guard let dispatcher = root.dispatcher else { return }
        let link: SimulatedDispatcher.Link = .init(
            dispatcher.newLeaf(), incoming: incoming, outgoing: outgoing,
            peer: PeerProtocol(isReplicated: true, isCurrent: isCurrent), life: hosts[root.place.host].life,
            now: time(at: root))
        dispatcher.links.append(link)
        incoming.onMessage = { [weak root, weak link] world, message in
            guard let root, let link, world.isOpen(link, of: root) else { return }
            guard let message else { return world.lose(link, of: root, isSilent: false) }
            try world.received(message, on: link, at: root)
        }
        incoming.onTurnEnd = { [weak root] world in if let root { try world.carryOutEffects(of: root) } }
    }

    private func isOpen(_ link: SimulatedDispatcher.Link, of root: SimulatedRoot) -> Bool {
        hosts[root.place.host].isUp && hosts[root.place.host].life == link.life
    }

    func close(_ link: SimulatedDispatcher.Link, of root: SimulatedRoot) {
        link.incoming.onMessage = nil
        if hosts[root.place.host].isPowered { write(nil, to: link.outgoing) }
        root.dispatcher?.links.removeAll { $0 === link }
    }

    private func lose(_ link: SimulatedDispatcher.Link, of root: SimulatedRoot, isSilent: Bool) {
        guard let dispatcher = root.dispatcher else { return }
        let now: MonotonicTime = time(at: root)
        close(link, of: root)
        // The leaf may have started its next shard without being heard.
        if let next = dispatcher.machine.nextQueued(at: link.id), link.mayRun(next) {
            dispatcher.machine.started(next, now: now)
        }
        dispatcher.silent.disconnected(
            link.id, pod: link.pod, node: link.node, isSilent: isSilent, mayRun: link.mayRun,
            machine: &dispatcher.machine, now: now)
        if dispatcher.silent[link.id] != nil { figures.silentLeaves += 1 }
    }

    /// Lets time pass for a root that has claimed its job.
    func dispatch(_ root: SimulatedRoot) throws {
        guard let dispatcher = root.dispatcher else { return }
        let now: MonotonicTime = time(at: root)
        let mayDispatch: Bool =
            now >= dispatcher.opensAt && dispatcher.silent.allowsDispatch
            && now - root.confirmedAt < SimulatedDispatcher.lease
        if dispatcher.isOpen != mayDispatch {
            dispatcher.isOpen = mayDispatch
            if mayDispatch { dispatcher.machine.open(now: now) } else { dispatcher.machine.pause() }
        }
        for link in dispatcher.links {
            if isOpen(link, of: root) { welcome(link, at: root) } else { lose(link, of: root, isSilent: false) }
        }
        if dispatcher.beatAt <= now { beat(dispatcher, of: root, now: now) }
        if let deadline = dispatcher.machine.nextDeadline, deadline <= now { dispatcher.machine.tick(now: now) }
        try carryOutEffects(of: root)
    }

    private func beat(_ dispatcher: SimulatedDispatcher, of root: SimulatedRoot, now: MonotonicTime) {
        dispatcher.beatAt = now + SimulatedDispatcher.beatInterval
        for link in dispatcher.links {
            let isSilent: Bool = now - link.lastHeard > SimulatedDispatcher.leafSilence
            if isSilent { lose(link, of: root, isSilent: true) } else { write(.alive, to: link.outgoing) }
        }
        guard dispatcher.silent.needsDocument || dispatcher.machine.needsPlaces, !dispatcher.isReadingDocument else {
            return
        }
        dispatcher.isReadingDocument = true
        readDocument(of: root.job.id, through: root.place.host) { world, document in
            dispatcher.isReadingDocument = false
            guard let document, !root.client.isDone else { return }
            dispatcher.silent.read(document, askedAt: now, machine: &dispatcher.machine, now: world.time(at: root))
            if dispatcher.machine.needsPlaces { world.figures.unfitNodes += 1 }
            dispatcher.machine.read(places: document, now: world.time(at: root))
        }
    }

    private func welcome(_ link: SimulatedDispatcher.Link, at root: SimulatedRoot) {
        guard !link.pod.isEmpty, !link.isWelcomed, root.job.isOpen else { return }
        link.isWelcomed = true
        root.dispatcher?.machine.connected(link.id, node: link.node)
        write(.durable(epoch: root.epoch), to: link.outgoing)
    }

    private func received(_ message: GatherMessage, on link: SimulatedDispatcher.Link, at root: SimulatedRoot) throws {
        guard let dispatcher = root.dispatcher else { return }
        let now: MonotonicTime = time(at: root)
        link.lastHeard = now
        switch message {
        case .leafHello(let pod, let node):
            link.pod = pod
            link.node = node
            welcome(link, at: root)
        case .onNode(let node) where link.peer.sendsAhead: link.store = node
        case .ask:
            dispatcher.silent.returned(pod: link.pod, machine: &dispatcher.machine, now: now)
            dispatcher.machine.ask(
                link.id, node: link.node, store: link.store, reportsStarts: link.peer.sendsAhead, now: now)
        case .started(let attempt) where link.peer.sendsAhead:
            link.queued = nil
            if dispatcher.attempts[attempt]?.leaf == link.id { dispatcher.machine.started(attempt, now: now) }
        case .returned(let attempts) where link.peer.sendsAhead:
            figures.returnedShards += attempts.count
            dispatcher.silent.returned(pod: link.pod, machine: &dispatcher.machine, now: now)
            dispatcher.machine.returned(attempts, by: link.id, now: now)
        case .leaving where link.peer.sendsAhead: dispatcher.machine.leaving(link.id, now: now)
        case .offer(let attempt, let shard, let number):
            guard
                let grant = dispatcher.machine.adopt(
                    shard: shard, number: number, at: link.id, node: link.node, now: now)
            else { return write(.cancel(attempt, grace: .zero), to: link.outgoing) }
            try begin(grant, at: root)
            figures.adoptedShards += 1
            write(.adopted(attempt, as: grant.attempt), to: link.outgoing)
        case .inputWanted(let attempt, _): write(.shardInputEnd(attempt), to: link.outgoing)
        case .output(let attempt, let bytes):
            guard dispatcher.attempts[attempt]?.leaf == link.id else { return }
            dispatcher.attempts[attempt]?.value = bytes.withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) }
        case .finished(let attempt, let outcome, _):
            guard dispatcher.attempts[attempt]?.leaf == link.id else { return }
            dispatcher.machine.ended(attempt, outcome, bytes: UInt64(MemoryLayout<UInt64>.size), now: now)
        case .giveUp: dispatcher.machine.abort()
        case .alive: link.queued = nil
        case .queued(let attempt):
            link.queued = attempt
            dispatcher.machine.blocked(link.id)
        default: throw Violation("\(link.pod) sends \(message), which its root does not know")
        }
    }

    private func begin(_ grant: ShardGrant, at root: SimulatedRoot) throws {
        try scatter.ledger.started(grant.shard, of: root.job.id, epoch: root.epoch)
        root.dispatcher?.attempts[grant.attempt] = (grant.leaf, nil)
    }

    private func carryOutEffects(of root: SimulatedRoot) throws {
        guard let dispatcher = root.dispatcher, !root.client.isDone else { return }
        let effects: [GatherEffect] = dispatcher.machine.takeEffects()
        for effect in effects { try carryOut(effect, of: dispatcher, root) }
        if !effects.isEmpty { dispatcher.machine.checkInvariants() }
    }

    private func carryOut(_ effect: GatherEffect, of dispatcher: SimulatedDispatcher, _ root: SimulatedRoot) throws {
        func send(_ message: GatherMessage, to leaf: LeafID) {
            if let link = dispatcher.link(leaf) { write(message, to: link.outgoing) }
        }
        switch effect {
        case .give(let grant):
            try begin(grant, at: root)
            let order: ShardOrder = ShardOrder(
                attempt: grant.attempt, shard: grant.shard, total: dispatcher.machine.total, number: grant.number,
                time: nil, inputBytes: UInt64(ScatterScene.shardBytes))
            send(.shard(order), to: grant.leaf)
            if chance(0.05) { send(.storedInput(grant.attempt, [.absent]), to: grant.leaf) }
            send(.shardInputEnd(grant.attempt), to: grant.leaf)
        case .cancel(let leaf, let attempt, _): send(.cancel(attempt, grace: .zero), to: leaf)
        case .recall(let leaf):
            guard dispatcher.link(leaf)?.peer.sendsAhead ?? true else {
                throw Violation("gather \(root.job.id): a leaf of an earlier release is recalled")
            }
            figures.recalls += 1
            send(.recall, to: leaf)
        case .accept(let shard, let id):
            guard let attempt = dispatcher.attempts.removeValue(forKey: id), let value = attempt.value,
                dispatcher.accepted.insert(shard).inserted
            else { throw Violation("gather \(root.job.id): shard \(shard) is accepted twice, or without a result") }
            dispatcher.results[shard] = .init(value: value, holder: (attempt.leaf, id))
        case .discard(let id): dispatcher.attempts[id] = nil
        case .gaveUp(let failure, _): if let shard = failure.shard { dispatcher.results[shard] = .init() }
        case .setupFailed: dispatcher.machine.abort()
        case .settled, .finished: break
        }
    }
}
