// The processes of nodes: start, crash, and the turns of their event loops.
import Consensus
import Journal
import Model
import NodeCore
import NodeDocuments
import Wire

extension World {
    func start(_ i: Int) throws {
        let host = hosts[i]
        host.begin()
        host.pausedUntil = now
        let opened: (storage: SimulatedStorage, recovery: NodeRecovery)?
        do {
            opened = try SimulatedStorage.open(
                host.disks, id: host.id, chunkBytes: settings.chunkBytes, mayBeDamaged: host.isMarkedDamaged,
                maySnapshotsBe: host.areSnapshotsSpoiled)
        } catch JournalError.noSpace {
            // The real agent reports the full disk and exits; its supervisor starts it again.
            return schedule(after: .milliseconds(200), .start(i))
        }
        guard let (storage, recovery) = opened else { return try refused(i) }
        host.opened(isTermLost: recovery.log.recovery?.isTermLost ?? false)
        if recovery.log.recovery != nil { statistics.recoveries += 1 }
        if storage.wasTorn { statistics.tornTails += 1 }
        let life = host.life
        storage.onStart = { [weak self] thread in self?.diskStarted(i, life, thread) }
        var options = NodeOptions(
            cluster: "simulated", id: host.id, name: host.name, address: host.address, expect: host.expect,
            startCounter: UInt64(host.startsBefore + life), version: "1")
        if settings.quickGossip { options.membership = .quick }
        options.highestLevel = host.level
        options.isWorker = isWorker(i)
        options.queueMemory = settings.queueMemory
        if settings.scatterJobs {
            let cpuMilli: UInt64 = UInt64(settings.cores) * 1_000
            options.capacity = ResourceAmounts(memoryBytes: ScatterScene.memoryBytes, cpuMilli: cpuMilli)
        }
        options.silentNodeGrace = settings.silentNodeGrace
        options.raft.run = RunID(rawValue: host.id.high &+ UInt64(life) &+ (host.isCopy ? 1 << 32 : 0))
        options.snapshotEntries = settings.snapshotEntries
        options.deadVoterGrace = settings.deadVoterGrace
        options.promotionDelay = .milliseconds(Int64(200 + generator.next() % 1_000))
        options.raft.maxAppendEntries = [1, 3, 64, 4_096][Int(generator.next() % 4)]
        // With one or two entries for each slow sync, the clients' retries alone would outrun the followers for ever.
        if settings.syncTime >= .milliseconds(100) {
            options.raft.maxAppendEntries = max(options.raft.maxAppendEntries, 64)
        }
        options.raft.maxInflightMessages = [1, 2, 32, 256][Int(generator.next() % 4)]
        options.raft.trailingEntries = [0, 5, 50][Int(generator.next() % 3)]
        options.raft.snapshotRetry = .milliseconds(300)
        storage.highestLevel = host.level
        host.storage = storage
        options.podLease = settings.podLease
        let core = try NodeCore(
            options: options, recovery: recovery, generator: generator.fork(), now: host.localTime(now))
        host.core = core
        note(
            3, UInt64(i), recovery.log.hardState.term,
            text: "start \(i) life \(life) \(recovery.log.hardState.term) \(recovery.log.entries.count)")
        try oracle.started(host, recovery)
        // Every node has node 0 as a seed address. A second, random seed address helps while node 0 is down.
        var known = [0, Int(generator.next() % UInt64(hosts.count))]
        // If nodes die for good, every node knows all others, so that the remaining ones can always find each other.
        // A copy that knew only its original's address would find nobody.
        if settings.losses > 0 || host.isCopy || !settings.lastingFaults.isEmpty { known = Array(hosts.indices) }
        var seeds = known.filter { $0 != i }.map { hosts[$0].address }
        if settings.reflections > 0 { seeds.append(World.mirror) }
        feed(i, .join(seeds))
        try startPods(of: host)
        if settings.wallClockSteps { tellWallClock(i) }
    }

    /// Kills the process; data that was not synced may be lost. If `powered` is false, the whole machine goes down, so
    /// nothing refuses connections to the dead process.
    func crash(_ i: Int, powered: Bool, midWrite: Bool = false) {
        let host = hosts[i]
        guard host.isUp else { return }
        note(4, UInt64(i), text: "crash \(i) powered \(powered)")
        statistics.crashes += 1
        host.storage?.crash(using: &generator, midWrite: midWrite)
        host.disks.crash(using: &generator)
        host.isPowered = powered
        if powered, settings.workloads { host.orphans = host.pods }
        host.end()
        processGone(i, orderly: false)
    }

    /// Ends a process after an orderly shutdown. Its peers know that it stops on purpose.
    func stopped(_ i: Int) {
        note(5, UInt64(i), text: "stopped \(i)")
        let host = hosts[i]
        host.storage?.crash(using: &generator)
        host.disks.crash(using: &generator)
        host.end()
        processGone(i, orderly: true)
        schedule(after: random(10_000..<600_000), .start(i))
    }

    /// Passes one input to a node. The effects of all inputs that arrive within a few microseconds are carried out
    /// together, as at the end of a turn of a real event loop.
    func feed(_ i: Int, _ input: NodeInput) {
        let host = hosts[i]
        guard host.isUp else { return }
        host.core?.handle(input, now: host.localTime(now))
        // After a pause, a real process handles its backlog over several turns of the loop.
        if host.pausedUntil == now, traffic.chance(0.3) { turnEnds = i }
        guard !host.isFlushScheduled else { return }
        host.isFlushScheduled = true
        schedule(after: latency(1..<40), .flush(i, life: host.life))
    }

    func flush(_ i: Int) throws {
        let host = hosts[i]
        host.isFlushScheduled = false
        guard var effects = host.core?.takeUrgentEffects() else { return }
        if host.core?.hasBacklog ?? false, traffic.chance(0.3) {
            // Give the disk time to write, and other inputs time to arrive, before committed entries are applied.
            host.isFlushScheduled = true
            schedule(after: latency(1..<2_000), .flush(i, life: host.life))
        } else {
            effects += host.core?.takeEffects() ?? []
        }
        let outline = host.core?.outline() ?? NodeOutline()
        note(
            6, UInt64(i), UInt64(effects.count), outline.term, outline.commitIndex,
            text: "turn \(i) \(effects.count) \(outline.term) \(outline.commitIndex)")
        try oracle.observe(effects, of: host, in: self)
        for effect in effects {
            guard host.isUp else { return }
            try perform(effect, i)
        }
        guard let deadline = host.core?.outline().nextDeadline else { return }
        let due = host.worldTime(deadline)
        if due != host.timerAt, due != .distantFuture {
            host.timerAt = due
            host.timerGeneration += 1
            schedule(at: due, .timer(i, generation: host.timerGeneration))
        }
    }

    func perform(_ effect: NodeEffect, _ i: Int) throws {
        let host = hosts[i]
        switch effect {
        case .datagram(let bytes, let to): try sendDatagram(bytes, from: i, to: to)
        case .peerFrame(let kind, let payload, let to, let address):
            try sendFrame(kind, payload, from: i, to: to, at: address)
        case .persist(let request): host.storage?.persist(request)
        case .found(let request):
            note(7, UInt64(i), text: "found \(i)")
            try checkPromises(of: request, by: host)
            host.storage?.found(request)
        case .persistPromise(let promise): host.storage?.persistPromise(promise)
        case .persistLineage(let lineage): host.storage?.persistLineage(lineage)
        case .makeSnapshot(let metadata, let image):
            try oracle.snapshotMade(metadata, image.encoded, by: i)
            host.storage?.makeSnapshot(metadata, image.encoded)
        case .sendSnapshot(let send): host.storage?.readSnapshot(send)
        case .storeSnapshotChunk(let chunk): host.storage?.storeChunk(chunk)
        case .respond(let id, let response): try respond(id, response, from: i)
        case .respondFromState(let id, let query, let viewer):
            guard let core = host.core else { break }
            let source: NodeCore = core.isLongList(query) ? core.copy(forList: query) : core
            try respond(id, source.answerQuery(query, for: viewer), from: i)
        case .localResult(let id, let result): try localResult(id, result, from: i)
        case .localReadReady(let id, let error): try localReadReady(id, error, from: i)
        case .assignments(let records):
            try host.pods?.input(.assigned(records))
            try checkPods()
        case .changed(let topics): if !topics.isDisjoint(with: [.members, .leader]) { keepStreams(of: host) }
        case .testLink(let test): run(test, from: i)
        case .useSmallSegments(let areNeeded):
            host.usesSmallSegments = areNeeded
            // The agent closes its streams with full segments at once, instead of waiting for each to stall.
            for peer in hosts.indices
            where areNeeded && links[link(i, peer)].isOpen && !links[link(i, peer)].hasSmallSegments {
                breakLink(from: i, to: peer, confirm: true)
            }
        case .detached(let why): host.detachedSince = why == nil ? nil : host.detachedSince ?? now
        case .event, .audit, .trimMemory: break
        case .log(let level, let text):
            note(8, UInt64(i), text: "log \(i) \(level.rawValue) \(text)")
            // Nodes log errors only for things that cannot happen between healthy nodes. The exception is a failing
            // disk, which the simulation causes itself.
            let isExpected =
                text.hasPrefix("the disk failed") || settings.queueMemory != nil && text.hasPrefix("puts are refused")
            if level == .error, !host.isFenced, !host.isCopy, !isExpected {
                throw Violation("node \(i) logs: \(text)")
            }
        case .stopped: stopped(i)
        case .fenced where host.isCopy: crash(i, powered: true)
        case .fenced(let why) where settings.upgrade != nil: try refusedForLevel(host, why)
        case .fenced(let why): throw Violation("node \(i) has no place in its cluster: \(why)")
        // Simulated disks never lose synced data undetectably, so a node's history can never conflict with its
        // cluster's.
        case .persistFence: throw Violation("node \(i) has another history than its cluster")
        case .withdraw: if !host.isFenced { throw Violation("node \(i) withdraws without a fence") }
        }
    }

    /// Checks that a node bootstraps a cluster only after every future voter has written its promise to disk. A promise
    /// is a node's consent to join this bootstrap attempt.
    private func checkPromises(of request: PersistRequest, by founder: SimulatedHost) throws {
        guard let payload = request.entries.first?.payload else {
            throw Violation("a cluster is founded without an entry")
        }
        for voter in try RaftConfiguration(decoding: payload).voters {
            guard let i = index(of: voter) else {
                if retired.contains(where: { $0.id == voter }) { continue }
                throw Violation("a stranger is to vote")
            }
            guard let promise = try SimulatedStorage.readPromise(hosts[i].disks.promises),
                promise.initiator == founder.id,
                promise.voters.contains(voter)
            else { throw Violation("node \(founder.index) founds a cluster without the promise of node \(i)") }
        }
    }

}
