// Simulates the nodes' content stores, which keep the input and results of scatter jobs as files (blobs), with two
// copies each. Each node has a storage budget, which the jobs' owners (credentials) share. This replaces `ContentDisk` and
// `ContentCopies`. A file is synced when it is written, so it survives crashes and power cuts.
import Model
import NodeCore
import Protocol
import ScatterJobs
import Wire

final class SimulatedContent {
    /// When a node has been down for this long, its blobs are copied to other nodes.
    static let grace = TimeSpan.milliseconds(700)

    /// An owner who has stored nothing must find room for input of the budget divided by this number. The two other
    /// owners leave at least half of the reserve, 1/32 of the budget, and input may fill 60 % of half of that.
    static let newcomerParts: Int = 128
    /// A refused write counts as waiting for disk space for this long after its last attempt.
    static let refusalLifetime: TimeSpan = .milliseconds(500)
    /// Like a real store's ten minutes, this is longer than a node needs to notice that it is cut off.
    static let oldAgeUnderLastingFaults: TimeSpan = .seconds(25)

    /// The stored blobs, by the key of their job and then by file name.
    private(set) var files: [UInt64: [String: (size: Int, writtenAt: MonotonicTime)]] = [:]
    private var touched: Set<UInt64> = []
    /// When a write last failed because too few nodes had room, and this node was full.
    var refusedAt: MonotonicTime?
    var process: SimulatedStoreProcess?
    /// Other files fill the disk until this time.
    var fullUntil: MonotonicTime = .zero
    /// The names of the files that were handed over and not written since, by the key of their job.
    var handedOver: [UInt64: Set<String>] = [:]
    /// The index of each owner's cached results.
    var indexes: [String: CacheIndex] = [:]

    func has(_ blob: Blob, of key: UInt64) -> Bool { files[key]?[blob.digest.digits] != nil }

    func wipe() {
        touched.formUnion(files.keys)
        files = [:]
    }

    func write(_ blob: Blob, of key: UInt64, now: MonotonicTime) {
        files[key, default: [:]][blob.digest.digits] = (blob.size, now)
        touched.insert(key)
        handedOver[key]?.remove(blob.digest.digits)
    }

    func bytes(where isCounted: (_ key: UInt64) -> Bool) -> Int {
        files.reduce(0) { $0 + (isCounted($1.key) ? $1.value.values.reduce(0) { $0 + $1.size } : 0) }
    }

    func takeTouched() -> Set<UInt64> { exchange(&touched, with: []) }

    func remove(_ names: [String], of key: UInt64) {
        touched.insert(key)
        for name in names { files[key]?[name] = nil }
        if files[key]?.isEmpty == true { files[key] = nil }
    }
}

extension World {
    /// With unequal disks, the first node has the usual budget divided by this number.
    private static let smallDiskParts: Int = 4

    func budget(of i: Int) -> Int {
        settings.storageBudget / (settings.hasUnequalDisks && i == 0 ? World.smallDiskParts : 1)
    }

    private var hasBudgets: Bool { settings.isHealthy || !stragglersAreIn }

    func room(of i: Int) -> StoreRoom {
        let store: SimulatedContent = scatter.stores[i]
        let byOwner: [(String, Int)] = ScatterScene.owners.map { owner in
            (owner, store.bytes { scatter.ownerOfJob[$0] == owner })
        }
        return StoreRoom(
            budget: hasBudgets ? budget(of: i) : 1 << 40, used: store.bytes { _ in true },
            byOwner: Dictionary(uniqueKeysWithValues: byOwner),
            headroom: now < store.fullUntil ? 0 : 1 << 40)
    }

    func isWorking(_ i: Int) -> Bool { hosts[i].isUp && hosts[i].pausedUntil <= now }
    func canTalk(_ i: Int, _ j: Int) -> Bool { isWorking(i) && isWorking(j) && connects(i, j) && carriesData(i, j) }

    func hasDisk(_ i: Int) -> Bool { !lasting.hungDisks.contains(i) && !lasting.failedDisks.contains(i) }

    /// The nodes that may get a copy of a blob: node `i`, and then in random order the reachable nodes that it knows as
    /// alive. Worker nodes are left out, and for a repair so are all nodes that keep no copies. The rest is sorted by
    /// ``StoreRole``.
    private func contentPeers(of i: Int, isRepair: Bool) -> [Int] {
        guard isWorking(i), !hosts[i].isCopy, let view = hosts[i].core?.contentView else { return [] }
        let alive = Set(view.peers.filter(\.isAlive).map(\.id))
        let others: [Int] = hosts.indices.filter { alive.contains(hosts[$0].id) && !hosts[$0].isCopy && canTalk(i, $0) }
        func role(_ host: Int) -> StoreRole { view.stores[hosts[host].id] ?? .store }
        let all: [Int] = ([i] + others.shuffled(using: &generator)).filter(hasDisk)
        return all.filter { isRepair ? role($0).keepsCopies : role($0) != .worker }.sorted {
            role($0) < role($1)
        }
    }

    /// The number of bytes that a node must free before a write fits into its budget. In a simulation with faults, the
    /// budget is lifted once the faults are over. Faults leave unreferenced blobs behind until their job ends, and
    /// those could otherwise keep the job from finishing.
    func shortage(of size: Int, as contentClass: ContentClass, for key: UInt64, at i: Int) throws -> Int {
        guard hasBudgets, let owner = scatter.ownerOfJob[key] else { return 0 }
        let own: Int = scatter.stores[i].bytes { scatter.ownerOfJob[$0] == owner }
        let all: Int = scatter.stores[i].bytes { _ in true }
        let shortages: [StorageShares.Shortage] = room(of: i).shortages(
            of: size, owner: owner, percent: contentClass.percent)
        guard !shortages.isEmpty || all + size <= budget(of: i) else {
            throw Violation("node \(i) exceeds its budget: it adds \(size) bytes to \(all)")
        }
        guard own > 0 || hasRoom(forNewcomer: owner, beside: all, at: i) else {
            throw Violation("node \(i) leaves \(owner) no room: others use \(all) of \(budget(of: i)) bytes")
        }
        return shortages.map(\.bytes).max() ?? 0
    }

    /// Counts a simulated byte as a MiB, because the real limits are rounded down to multiples of 100 bytes.
    private func hasRoom(forNewcomer owner: String, beside used: Int, at i: Int) -> Bool {
        let budget: Int = budget(of: i) << 20
        return StorageShares(budget: budget, owner: owner).shortages(
            of: budget / SimulatedContent.newcomerParts, percent: StorageShares.Percent.input, own: 0, all: used << 20
        ).isEmpty
    }

    /// Whether any write waits for disk space. Clients can free space by reading and acknowledging their results.
    var isShortOfRoom: Bool {
        scatter.stores.contains { $0.refusedAt.map { now - $0 < SimulatedContent.refusalLifetime } ?? false }
    }

    /// Stores a new blob on two nodes through node `i`. Nil if too few nodes are reachable and have room.
    func store(_ values: [Int: UInt64], size: Int, as contentClass: ContentClass, of job: ScatterJob, through i: Int)
        throws -> Blob?
    {
        let digest = ContentDigest(digits: String(repeating: hexadecimal(generator.next()), count: 4)) ?? .absent
        var blob = Blob(digest: digest, size: size, holders: [])
        guard let holders = try copy(blob, as: contentClass, of: job.key, from: i, count: 2, besides: []) else {
            return nil
        }
        blob.holders = holders
        scatter.values[digest] = values
        return blob
    }

    /// Adds a blob of another job to this job. Unlike the real hard link, the simulated link takes disk space again.
    /// Nil if too few nodes have that space.
    func link(_ blob: Blob, to job: ScatterJob, through i: Int) throws -> Blob? {
        try copy(blob, as: .next, of: job.key, from: i, count: 2, besides: []).map {
            Blob(digest: blob.digest, size: blob.size, holders: $0)
        }
    }

    private func copy(
        _ blob: Blob, as contentClass: ContentClass, of key: UInt64, from i: Int, count: Int, besides holders: [NodeID],
        isRepair: Bool = false
    ) throws -> [NodeID]? {
        let peers: [(node: Int, shortage: Int)] = try contentPeers(of: i, isRepair: isRepair).filter {
            !holders.contains(hosts[$0].id)
        }
        .map { ($0, try shortage(of: blob.size, as: contentClass, for: key, at: $0)) }
        let targets: [Int] = peers.filter { $0.shortage == 0 }.prefix(count).map(\.node)
        guard targets.count == count else {
            for (node, shortage) in peers where shortage > 0 {
                let request = StoreRoom.WaitingWrite(
                    key: key, owner: scatter.ownerOfJob[key] ?? "", size: blob.size, percent: contentClass.percent)
                _ = scatter.stores[node].process?.machine.refused.note(request, of: nil, now: now)
                scatter.stores[node].refusedAt = now
                statistics.refusedWrites += 1
            }
            return nil
        }
        if targets.contains(where: isWorker) { throw Violation("a worker gets a copy") }
        for target in targets { scatter.stores[target].write(blob, of: key, now: now) }
        return targets.map { hosts[$0].id }
    }

    func canFetch(_ blob: Blob, of key: UInt64, through i: Int) -> Bool {
        hosts.indices.contains { canTalk(i, $0) && hasDisk($0) && scatter.stores[$0].has(blob, of: key) }
    }

    /// Whether two nodes have each blob that the job needs.
    func hasAllCopies(_ job: ScatterJob) -> Bool {
        job.blobs.allSatisfy { blob in blob.isReleased || scatter.stores.count { $0.has(blob, of: job.key) } >= 2 }
    }

    /// Empties a node's store, as a fault. Does nothing if the store has the last copy of a blob, which happens while
    /// an earlier loss is not repaired yet.
    func loseContent(of i: Int) {
        guard settings.scatterJobs else { return }
        let store = scatter.stores[i]
        let others = scatter.stores.filter { $0 !== store }
        let isRedundant = store.files.allSatisfy { key, files in
            files.keys.allSatisfy { name in others.contains { $0.files[key]?[name] != nil } }
        }
        guard isRedundant, !store.files.isEmpty else { return }
        note(40, UInt64(i), text: "node \(i) loses its job data")
        store.wipe()
        statistics.lostStores += 1
    }

    /// - Parameter keys: the jobs whose files are listed; nil for all.
    func stored(at i: Int, of keys: Set<UInt64>?) -> [UInt64: [String: ContentPlan.Stored]] {
        let store = scatter.stores[i]
        // A real agent removes an unreferenced file only when it is old, which means ten minutes. That is longer than
        // all faults of a simulation last, so here files count as old only after the faults are over.
        let oldAge: TimeSpan = lasting.since == nil ? World.stragglers : SimulatedContent.oldAgeUnderLastingFaults
        var stored = store.files.filter { keys?.contains($0.key) ?? true }.mapValues { files in
            files.mapValues {
                ContentPlan.Stored(size: $0.size, isOld: stragglersAreIn && now - $0.writtenAt >= oldAge)
            }
        }
        if settings.keepsCheckpoints {
            for (key, files) in stored { for name in files.keys { stored[key]?[name]?.mark = scatter.marks[name] } }
        }
        for (key, names) in store.handedOver {
            for name in names { stored[key]?[name]?.isOld = true }
        }
        return stored
    }

    /// Removes, fetches and repairs blobs.
    func carryOut(_ plan: ContentPlan, at i: Int, jobs: ScatterJobMachine) throws {
        let store = scatter.stores[i]
        for (key, names) in plan.removals { try remove(names, of: key, at: i) }
        for (id, blob) in plan.fetches {
            guard let key = jobs[id]?.key, canFetch(blob, of: key, through: i),
                try shortage(of: blob.size, as: .next, for: key, at: i) == 0
            else { continue }
            store.write(blob, of: key, now: now)
            statistics.restoredCopies += 1
        }
        for job in jobs.jobs {
            let moved = try plan.repairs.filter {
                $0.job == job.id && store.process?.machine.isDue($0, of: job.owner, now: now) == true
            }.compactMap {
                repair in
                try copy(
                    repair.blob, as: .next, of: job.key, from: i, count: repair.missing, besides: repair.holders,
                    isRepair: true
                )
                .map { repair.repaired(adding: $0) }
            }
            statistics.movedCopies += moved.count
            if !moved.isEmpty { tell(i, ScatterJobCommand(job.id, key: job.key, .relocate(moved))) }
        }
    }

    private func remove(_ names: [String], of key: UInt64, at i: Int) throws {
        if let job = oracle.replica.scatterJobs.jobs.first(where: { $0.key == key }),
            job.blobs.contains(where: { !$0.isReleased && names.contains($0.digest.digits) })
        {
            throw Violation("gather \(job.id): node \(i) removes a blob that is still needed")
        }
        note(41, UInt64(i), key, UInt64(names.count), text: "node \(i) removes \(names.count) blobs")
        scatter.stores[i].remove(names, of: key)
    }

    /// Sends a command of the content controller to its own node. The controller ignores the answer, and plans again in
    /// its next round.
    func tell(_ i: Int, _ command: ScatterJobCommand) { tell(i, .scatter(command)) }

    func tell(_ i: Int, _ command: StateCommand) {
        let number = scatter.nextSession
        scatter.nextSession += 1
        let full = ClientCommand(
            session: SessionID(high: 2, low: number), sequence: 1, firstOutstanding: 1, command: command)
        feed(i, .request(RequestID(connection: 0, channel: UInt32(number) + 1), .command(full), .operator))
    }
}
