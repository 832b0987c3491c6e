// Simulates unequal disks. This replaces `Evictor` and `RoomSurvey`, but uses the real ``StoreRoom`` and ``EvictionSearch``.
import Model
import NodeCore
import ScatterJobs

extension World {
    /// The first node has the usual budget divided by this number.
    private static let smallDiskParts: Int = 4

    func budget(of i: Int) -> Int {
        settings.storageBudget / (settings.hasUnequalDisks && i == 0 ? World.smallDiskParts : 1)
    }

    func room(of i: Int) -> StoreRoom {
        let store: SimulatedContent = scatter.stores[i]
        let byOwner: [(String, Int)] = ScatterScene.owners.map { owner in
            (owner, store.bytes { scatter.ownerOfJob[$0] == owner })
        }
        return StoreRoom(
            budget: budget(of: i), used: store.bytes { _ in true }, byOwner: Dictionary(uniqueKeysWithValues: byOwner),
            headroom: now < store.fullUntil ? 0 : 1 << 40)
    }

    /// Runs one round of a node's evictor.
    func evict(at i: Int, after content: ContentPlan, in view: ContentView) throws {
        let store: SimulatedContent = scatter.stores[i]
        if !isCalm, chance(0.02) { store.fullUntil = now + .seconds(1) }
        let peers: [Int] = hosts.indices.filter {
            $0 != i && canTalk(i, $0) && hasDisk($0) && view.stores[hosts[$0].id]?.keepsCopies == true
        }
        for surplus in content.surpluses { try giveUp(surplus, at: i, asking: peers) }
        let writes: [StoreRoom.WaitingWrite] = store.waitingWrites(now: now).compactMap {
            store.refused[$0.key]?.request
        }
        var needs: [RoomNeed] = room(of: i).needs(for: writes, of: view.jobs)
        guard !writes.isEmpty || needs.allSatisfy({ $0.tier == .spent }) else {
            throw Violation("node \(i) would remove results, and no write waits")
        }
        // The simulated jobs seldom fill all nodes, so pretend that they have.
        if !isCalm, chance(settings.chainsJobs ? 0.8 : 0.2) {
            needs.append(
                RoomNeed(
                    bytes: 1 + Int(generator.next() % 200), owner: nil, percent: chance(0.5) ? 0 : 50, tier: .keptResult
                ))
        }
        let rooms: [NodeID: StoreRoom] = Dictionary(peers.map { (hosts[$0].id, room(of: $0)) }) { $1 }
        guard let plan = store.evictionSearch.first(of: needs, on: hosts[i].id, jobs: view.jobs, rooms: rooms) else {
            var wish = ScatterJobCommand.Reclaim(node: hosts[i].id, bytes: 1 << 40, owner: nil)
            wish.streams = RoomPlan(node: hosts[i].id, jobs: view.jobs, refused: store.waitingWrites(now: now)).streams
            if !wish.streams.isEmpty { tell(i, ScatterJobCommand("", key: 0, .reclaim(wish))) }
            return
        }
        for command in plan.releases { tell(i, command) }
        for handover in plan.handovers { try carryOut(handover, from: i, to: peers) }
    }

    private func carryOut(_ handover: EvictionPlan.Handover, from i: Int, to peers: [Int]) throws {
        let key: UInt64 = handover.job.key
        var taken: [Blob] = []
        for blob in handover.blobs where canFetch(blob, of: key, through: i) {
            guard let target = peers.first(where: { blob.holders == [hosts[$0].id] }),
                try shortage(of: blob.size, as: .next, for: key, at: target) == 0
            else { continue }
            scatter.stores[target].write(blob, of: key, now: now)
            scatter.stores[i].handedOver[key, default: []].insert(blob.digest.digits)
            taken.append(blob)
        }
        if !taken.isEmpty { tell(i, ScatterJobCommand(handover.job.id, key: key, .handOver(taken, from: hosts[i].id))) }
    }

    private func giveUp(_ surplus: ContentPlan.Surplus, at i: Int, asking peers: [Int]) throws {
        let holders: [Int] = peers.filter { surplus.blob.holders.contains(hosts[$0].id) }
        guard holders.count(where: { scatter.stores[$0].has(surplus.blob, of: surplus.key) }) >= surplus.needed else {
            return
        }
        scatter.stores[i].remove([surplus.blob.digest.digits], of: surplus.key)
        statistics.givenUpCopies += 1
        guard scatter.stores.count(where: { $0.has(surplus.blob, of: surplus.key) }) < 2,
            let job = oracle.replica.scatterJobs.job(withKey: surplus.key)
        else { return }
        for batch in job.results where batch.blobs.first?.digest == surplus.blob.digest {
            try scatter.ledger.checkMayGo(batch, of: job.id)
        }
    }
}
