// Drives each node's ``StoreMachine``, as `ContentController` and `StoreRounds` do. Answers can be late or missing.
import Model
import NodeCore
import ScatterJobs

/// The part of a node's store that a restart loses.
struct SimulatedStoreProcess {
    static let timing: StoreTiming = {
        var timing = StoreTiming()
        (timing.grace, timing.exclusion) = (SimulatedContent.grace, .seconds(2))
        timing.pauses = (.seconds(1), .zero, .zero)
        timing.survey = (.milliseconds(200), .milliseconds(50))
        (timing.round, timing.refusal) = (.milliseconds(300), SimulatedContent.refusalLifetime)
        return timing
    }()

    let life: Int
    var machine: StoreMachine
    /// For the check of deletions: the peers whose last answer told their room, and since when the others have been
    /// asked in vain.
    var heard: Set<NodeID> = []
    var missedSince: [NodeID: MonotonicTime] = [:]
    var view: StoreView = StoreView()
}

extension World {
    func keepContent(of i: Int) throws {
        let host: SimulatedHost = hosts[i]
        let store: SimulatedContent = scatter.stores[i]
        guard isWorking(i), !host.isCopy, !host.isFlushScheduled, var view = host.core?.contentView.storeView else {
            return
        }
        if store.process?.life != host.life {
            let machine = StoreMachine(node: host.id, name: host.name, timing: SimulatedStoreProcess.timing, now: now)
            store.process = SimulatedStoreProcess(life: host.life, machine: machine)
            store.indexes = [:]
        }
        if host.detachedSince != nil { view.isCurrent = false }
        store.process?.view = view
        if store.process?.machine.follow(view, now: now).isEmpty == false { view.jobs.checkInvariants() }
        if view.isCurrent { addPressure(at: i, view) }
        let next: ContentPlan? = store.process?.machine.plan(room: room(of: i), touched: store.takeTouched(), now: now)
        {
            stored(at: i, of: $0)
        }
        guard let plan = next else { return }
        store.process?.machine.checkInvariants()
        try carryOut(plan, at: i, jobs: view.jobs)
        if store.process?.machine.beginRound(now: now) == true { try takeStep(at: i) }
    }

    /// The simulated jobs seldom fill all nodes, so this adds other files, waiting writes, and requests to reclaim
    /// space.
    private func addPressure(at i: Int, _ view: StoreView) {
        let store: SimulatedContent = scatter.stores[i]
        guard settings.hasUnequalDisks else { return reclaimAtRandom(at: i, view) }
        guard !isCalm else { return }
        if chance(0.02) { store.fullUntil = now + .seconds(1) }
        guard chance(settings.chainsJobs ? 0.8 : 0.2) else { return }
        // No other node counts as having room for a write that may fill only 10 %.
        let percent: Int = chance(0.5) ? 10 : StorageShares.Percent.input
        let limit: Int = StorageShares(budget: budget(of: i), owner: "").limit / 100 * percent
        let size: Int = max(limit / 2, limit - store.bytes { _ in true }) + 1 + Int(generator.next() % 50)
        _ = store.process?.machine.refused.note(
            .init(key: 0, owner: "", size: size, percent: percent), of: nil, now: now)
        for owner in ScatterScene.owners {
            for shortage in room(of: i).shortages(of: size, owner: owner, percent: percent) {
                _ = store.process?.machine.canFree(shortage)
            }
        }
    }

    private func reclaimAtRandom(at i: Int, _ view: StoreView) {
        guard chance(0.3) else { return }
        var wish = ScatterJobCommand.Reclaim(node: hosts[i].id, bytes: 1 + Int(generator.next() % 500), owner: nil)
        if chance(0.2) {
            let refused: [RoomPlan.RefusedWrite] = view.jobs.jobs.filter { _ in chance(0.5) }.map {
                RoomPlan.RefusedWrite(key: $0.key, shortage: 1, isNext: true)
            }
            wish.streams = RoomPlan(node: hosts[i].id, jobs: view.jobs, refused: refused).streams
        }
        if view.jobs.canReclaim(wish, level: FeatureLevel.oldest) {
            tell(i, ScatterJobCommand("", key: 0, .reclaim(wish)))
        }
    }

    // MARK: - Steps

    /// Runs `work` later, unless the node's process has ended by then.
    private func inStore(_ i: Int, after delay: TimeSpan, _ work: @escaping (World) throws -> Void) {
        let life: Int = hosts[i].life
        onMachine(i, after: delay) { world in
            guard world.hosts[i].isUp, world.hosts[i].life == life else { return }
            if world.isWorking(i) { try work(world) } else { world.inStore(i, after: .milliseconds(50), work) }
        }
    }

    private func answerDelay() -> TimeSpan {
        .milliseconds(!isCalm && chance(0.05) ? Int64(generator.next() % 1_000) : 1)
    }

    /// The host of a peer, if it answers node `i` this time.
    private func answering(_ id: NodeID, to i: Int) -> Int? {
        hosts.indices.first {
            hosts[$0].id == id && !hosts[$0].isCopy && canTalk(i, $0) && hasDisk($0) && (isCalm || chance(0.95))
        }
    }

    private func takeStep(at i: Int) throws {
        guard let step = scatter.stores[i].process?.machine.nextStep(room: room(of: i), now: now) else { return }
        var delay: TimeSpan = .milliseconds(2)
        switch step {
        case .confirm(let surplus): try giveUp(surplus, at: i)
        case .askRoom(let peers): for id in peers { askRoom(of: id, from: i) }
        case .wait(let end): delay = end - now
        case .transfer(let blob, let job, let target):
            let isTaken: Bool = try transfer(blob, of: job.key, from: i, to: target)
            scatter.stores[i].process?.machine.transferred(blob, to: target, isTaken: isTaken, now: now)
            delay = answerDelay()
        case .send(let commands):
            if commands.contains(where: { $0.action == .release(withResults: true) }) { try checkSurvey(of: i) }
            for command in commands { tell(i, command) }
        }
        inStore(i, after: delay) { try $0.takeStep(at: i) }
    }

    private func askRoom(of id: NodeID, from i: Int) {
        let store: SimulatedContent = scatter.stores[i]
        let room: StoreRoom? = answering(id, to: i).map(self.room(of:))
        if store.process?.missedSince[id] == nil { store.process?.missedSince[id] = now }
        inStore(i, after: answerDelay()) { _ in
            store.process?.machine.roomAnswered(by: id, room: room)
            store.process?.heard.remove(id)
            guard room != nil else { return }
            store.process?.heard.insert(id)
            store.process?.missedSince[id] = nil
        }
    }

    private func checkSurvey(of i: Int) throws {
        guard let process = scatter.stores[i].process else { return }
        for (id, isAlive) in process.view.peers
        where isAlive && !process.view.leaving.contains(id) && !process.heard.contains(id) {
            guard now - (process.missedSince[id] ?? now) < SimulatedContent.grace else { continue }
            throw Violation("node \(i) removes results, and does not know whether another node has room")
        }
    }

    private func transfer(_ blob: Blob, of key: UInt64, from i: Int, to id: NodeID) throws -> Bool {
        guard canFetch(blob, of: key, through: i), let target = answering(id, to: i),
            try shortage(of: blob.size, as: .next, for: key, at: target) == 0
        else { return false }
        scatter.stores[target].write(blob, of: key, now: now)
        scatter.stores[i].handedOver[key, default: []].insert(blob.digest.digits)
        return true
    }

    private func giveUp(_ surplus: ContentPlan.Surplus, at i: Int) throws {
        let name: String = surplus.blob.digest.digits
        let holders: [Int] = surplus.blob.holders.compactMap { answering($0, to: i) }
        let count: Int = holders.count { scatter.stores[$0].has(surplus.blob, of: surplus.key) }
        guard scatter.stores[i].process?.machine.confirmed(surplus, by: count) == true,
            stored(at: i, of: [surplus.key])[surplus.key]?[name]?.isOld == true
        else { return }
        scatter.stores[i].remove([name], of: surplus.key)
        statistics.givenUpCopies += 1
        guard scatter.stores.count(where: { $0.has(surplus.blob, of: surplus.key) }) < 2,
            let job = oracle.replica.scatterJobs.job(withKey: surplus.key)
        else { return }
        for batch in job.results where batch.blobs.first?.digest == surplus.blob.digest {
            try scatter.ledger.checkMayGo(batch, of: job.id)
        }
    }
}
