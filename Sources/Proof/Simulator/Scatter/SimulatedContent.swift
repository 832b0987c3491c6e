// The content stores of nodes. Replaces `ContentDisk`, `ContentCopies` and `ContentKeeper` around the real ``ContentPlan``,
// ``StorageShares`` and ``RoomPlan``. A file is synced when it is written, so it survives crashes and power cuts.
import Model
import NodeCore
import Protocol
import ScatterJobs
import Wire

final class SimulatedContent {
    /// A node's copies are replaced when it has been down for this long.
    static let grace = TimeSpan.milliseconds(700)

    /// Every budget leaves this much to a credential that has nothing.
    static let smallBytes: Int = 100
    /// A write that has not been repeated for this long no longer waits for room.
    static let refusalLifetime: TimeSpan = .milliseconds(500)

    /// By the key of their job and their name.
    private(set) var files: [UInt64: [String: (size: Int, writtenAt: MonotonicTime)]] = [:]
    /// The latest write of each job that found too few nodes with room, this one being full.
    var refused: [UInt64: (write: RoomPlan.RefusedWrite, at: MonotonicTime)] = [:]
    /// What the keeper remembers in this life of the process.
    var life = 0
    var known: Set<UInt64> = []
    var lastAlive: [NodeID: MonotonicTime] = [:]
    var search: ReclaimSearch = ReclaimSearch()
    /// The index of each owner's cached results.
    var indexes: [String: CacheIndex] = [:]

    func has(_ blob: Blob, of key: UInt64) -> Bool { files[key]?[blob.digest.digits] != nil }
    func wipe() { files = [:] }

    func write(_ blob: Blob, of key: UInt64, now: MonotonicTime) {
        files[key, default: [:]][blob.digest.digits] = (blob.size, now)
    }

    func bytes(where isCounted: (_ key: UInt64) -> Bool) -> Int {
        files.reduce(0) { $0 + (isCounted($1.key) ? $1.value.values.reduce(0) { $0 + $1.size } : 0) }
    }

    func waitingWrites(now: MonotonicTime) -> [RoomPlan.RefusedWrite] {
        refused.values.filter { now - $0.at < SimulatedContent.refusalLifetime }.map(\.write).sorted { $0.key < $1.key }
    }

    func remove(_ names: [String], of key: UInt64) {
        for name in names { files[key]?[name] = nil }
        if files[key]?.isEmpty == true { files[key] = nil }
    }
}

extension World {
    func isWorking(_ i: Int) -> Bool { hosts[i].isUp && hosts[i].pausedUntil <= now }
    func canTalk(_ i: Int, _ j: Int) -> Bool { isWorking(i) && isWorking(j) && reaches(i, j) && reaches(j, i) }

    /// Node `i`, and then in random order the nodes that it knows as alive and that answer, as far as their standings allow.
    private func contentPeers(of i: Int, isRepair: Bool) -> [Int] {
        guard isWorking(i), !hosts[i].isCopy, let view = hosts[i].core?.contentView else { return [] }
        let alive = Set(view.peers.filter(\.isAlive).map(\.id))
        let others: [Int] = hosts.indices.filter { alive.contains(hosts[$0].id) && !hosts[$0].isCopy && canTalk(i, $0) }
        func standing(_ host: Int) -> ContentStanding { view.stores[hosts[host].id] ?? .store }
        let all: [Int] = [i] + others.shuffled(using: &generator)
        return all.filter { isRepair ? standing($0).keepsCopies : standing($0) != .worker }.sorted {
            standing($0) < standing($1)
        }
    }

    /// The bytes that must leave a node before a write fits into its budget. Faults leave blobs behind that no job names, and
    /// that stay until their job ends. So after faults the operator lifts the budget.
    private func shortage(of size: Int, as contentClass: ContentClass, for key: UInt64, at i: Int) throws -> Int {
        guard settings.isHealthy || !stragglersAreIn, let owner = scatter.ownerOfJob[key] else { return 0 }
        let own: Int = scatter.stores[i].bytes { scatter.ownerOfJob[$0] == owner }
        let all: Int = scatter.stores[i].bytes { _ in true }
        let shortages: [StorageShares.Shortage] = StorageShares(budget: settings.storageBudget, owner: owner)
            .shortages(of: size, percent: contentClass.percent, own: own, all: all)
        let isLockedOut: Bool = own == 0 && size <= SimulatedContent.smallBytes
        guard shortages.isEmpty ? all + size <= settings.storageBudget : !isLockedOut else {
            throw Violation(
                "node \(i) exceeds its budget, or leaves \(owner) no room: \(own) of \(all) bytes are its own")
        }
        return shortages.map(\.bytes).max() ?? 0
    }

    /// Whether a write waits for room, which clients can make by reading their results.
    var isShortOfRoom: Bool { scatter.stores.contains { !$0.waitingWrites(now: now).isEmpty } }

    /// Stores a new blob on two nodes through node `i`. Nil if there are too few.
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

    /// Makes a blob of another job a part of this one. Unlike a hard link, it takes room again. Nil if too few nodes have that.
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
                let write: RoomPlan.RefusedWrite = .init(key: key, shortage: shortage, isNext: contentClass == .next)
                scatter.stores[node].refused[key] = (write, now)
                figures.refusedWrites += 1
            }
            return nil
        }
        if targets.contains(where: isWorker) { throw Violation("a worker gets a copy") }
        for target in targets { scatter.stores[target].write(blob, of: key, now: now) }
        return targets.map { hosts[$0].id }
    }

    func canFetch(_ blob: Blob, of key: UInt64, through i: Int) -> Bool {
        hosts.indices.contains { canTalk(i, $0) && scatter.stores[$0].has(blob, of: key) }
    }

    /// Whether two nodes have each blob that the job needs.
    func hasAllCopies(_ job: ScatterJob) -> Bool {
        job.blobs.allSatisfy { blob in blob.isReleased || scatter.stores.count { $0.has(blob, of: job.key) } >= 2 }
    }

    /// Empties a node's store, unless it has the last copy of something: then an earlier loss is not repaired yet.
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
        figures.lostStores += 1
    }

    /// One turn of a node's keeper.
    func keepContent(of i: Int) throws {
        let (host, store) = (hosts[i], scatter.stores[i])
        guard isWorking(i), !host.isCopy, !host.isFlushScheduled, let view = host.core?.contentView else { return }
        if store.life != host.life {
            (store.life, store.known, store.lastAlive) = (host.life, [], [:])
            store.indexes = [:]
        }
        for peer in view.peers where peer.isAlive || store.lastAlive[peer.id] == nil { store.lastAlive[peer.id] = now }
        guard view.isCurrent else { return }
        view.jobs.checkInvariants()
        let living = view.peers.map(\.id).filter { now - (store.lastAlive[$0] ?? now) < SimulatedContent.grace }
        // The agent waits ten minutes before it calls a file old, which is longer than all faults of a world.
        let stored = store.files.mapValues { files in
            files.mapValues {
                ContentPlan.Stored(size: $0.size, isOld: stragglersAreIn && now - $0.writtenAt >= World.stragglers)
            }
        }
        let plan = ContentPlan(
            node: host.id, jobs: view.jobs, stored: stored, known: store.known, living: Set(living + [host.id]),
            leaving: Set(view.stores.filter { !$0.value.keepsCopies }.keys), members: view.members)
        store.known = Set(view.jobs.jobs.map(\.key))
        for (key, names) in plan.removals { try remove(names, of: key, at: i) }
        for (id, blob) in plan.fetches {
            guard let key = view.jobs[id]?.key, canFetch(blob, of: key, through: i),
                try shortage(of: blob.size, as: .next, for: key, at: i) == 0
            else { continue }
            store.write(blob, of: key, now: now)
            figures.restoredCopies += 1
        }
        for job in view.jobs.jobs {
            let moved = try plan.repairs.filter { $0.job == job.id }.compactMap { repair in
                try copy(
                    repair.blob, as: .next, of: job.key, from: i, count: repair.missing, besides: repair.holders,
                    isRepair: true
                )
                .map { repair.repaired(adding: $0) }
            }
            figures.movedCopies += moved.count
            if !moved.isEmpty { tell(i, ScatterJobCommand(job.id, key: job.key, .relocate(moved))) }
        }
        var wish = ScatterJobCommand.Reclaim(node: host.id, bytes: 1 + Int(generator.next() % 500), owner: nil)
        let waiting: [RoomPlan.RefusedWrite] = store.waitingWrites(now: now)
        if !waiting.isEmpty {
            if view.level >= 3 { wish.streams = RoomPlan(node: host.id, jobs: view.jobs, refused: waiting).streams }
        } else if view.level >= 3, chance(0.2) {
            let refused: [RoomPlan.RefusedWrite] = view.jobs.jobs.filter { _ in chance(0.5) }.map {
                RoomPlan.RefusedWrite(key: $0.key, shortage: 1, isNext: true)
            }
            wish.streams = RoomPlan(node: host.id, jobs: view.jobs, refused: refused).streams
        }
        guard !waiting.isEmpty || chance(0.3) else { return }
        let isUseful: Bool = store.search.first(of: [wish], in: view.jobs, level: view.level) != nil
        guard isUseful == view.jobs.canReclaim(wish, level: view.level) else {
            throw Violation("node \(i) overlooks data that could be released")
        }
        if isUseful { tell(i, ScatterJobCommand("", key: 0, .reclaim(wish))) }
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

    /// A keeper's command to its own node. It ignores the answer, and plans again.
    private func tell(_ i: Int, _ command: ScatterJobCommand) { tell(i, .scatter(command)) }

    func tell(_ i: Int, _ command: StateCommand) {
        let number = scatter.nextSession
        scatter.nextSession += 1
        let full = ClientCommand(
            session: SessionID(high: 2, low: number), sequence: 1, firstOutstanding: 1, command: command)
        feed(i, .request(RequestID(connection: 0, channel: UInt32(number) + 1), .command(full), .operator))
    }
}
