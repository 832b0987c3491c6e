// Maintains the job data on this node, by carrying out ``ContentPlan``. It restores missing copies, removes data that
// no job needs, asks the cluster to release (delete) data when room is short, and periodically reads every file to find
// damage. Confined to the content store's event loop.
import Client
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterJobs

final class ContentController {
    /// The copies on a node that is down are recreated elsewhere only after this long, so that a restart moves no data.
    static let grace = TimeSpan.seconds(20)
    static let scrubInterval = TimeSpan.seconds(86_400)
    /// A job with a merge fails when its writes have been refused for this long.
    static let mergeRoomTimeout = TimeSpan.seconds(2)

    private let loop: EventLoop
    private let copies: ContentCopies
    private let client: ClusterClient
    private let repairer: Repairer
    private let evictor: Evictor
    private var isEvicting: Bool = false
    private var known: Set<UInt64> = []
    private var search: ReclaimSearch = ReclaimSearch()
    private var planned: (revision: Int, living: Set<NodeID>, leaving: Set<NodeID>, at: MonotonicTime)?
    /// The jobs and the member count that the last plan saw, and the keys of the jobs that must be planned again.
    private var last: (jobs: ScatterJobMachine, members: Int, unsettled: Set<UInt64>) = (ScatterJobMachine(), 0, [])

    init(
        loop: EventLoop, copies: ContentCopies, cache: ResultCache, client: ClusterClient,
        log: @escaping @Sendable (String) -> Void
    ) {
        (self.loop, self.copies, self.client, repairer) = (loop, copies, client, Repairer(loop: loop, log: log))
        evictor = Evictor(copies, client: client, log: log)
        repairer.schedule(every: .milliseconds(250)) { [self] in await turn() }
        repairer.schedule(every: .seconds(1)) {
            cache.restIfIdle()
            copies.disk.restIfIdle()
        }
        repairer.schedule(every: ContentController.scrubInterval) { [self] in await scrub() }
    }

    /// Why copies could not be made.
    var blocker: String? { repairer.problem }

    func stop() {
        repairer.stop()
        client.close()
    }

    /// Remembers which jobs are running. Data of a remembered job is removed as soon as the job is deleted, even if no
    /// plan ever saw the job. Before the first plan, this remembers all jobs and records the owner of each job's data
    /// on disk. Data reuse and the owners' shares of the disk need those owners.
    func notice(_ jobs: ScatterJobMachine) {
        let running: [UInt64] = jobs.running.compactMap { jobs[$0]?.key }
        known.formUnion(running)
        last.unsettled.formUnion(running)
        guard planned == nil else { return }
        known.formUnion(jobs.jobs.map(\.key))
        noteOwners(of: jobs.jobs)
    }

    private func noteOwners(of jobs: [ScatterJob]) {
        for job in jobs { copies.disk.note(owner: job.owner, of: job.key) }
    }

    private func turn() async {
        let view = copies.view
        let now = loop.now
        guard view.isCurrent else { return }
        let others: [NodeID] = view.peers.map(\.id).filter { !copies.peers.isLost($0, after: ContentController.grace) }
        let living: Set<NodeID> = Set(others + [copies.node])
        let leaving: Set<NodeID> = living.filter { view.stores[$0]?.keepsCopies == false }
        let movesCopies: Bool = view.level >= FeatureLevel.clusterRoom
        let wishes: [ScatterJobCommand.Reclaim] = movesCopies ? [] : copies.wishes
        let isShort: Bool = movesCopies ? !evictor.needs.isEmpty : !wishes.isEmpty
        // Planning is rare unless something has changed or room is short.
        let isChanged = planned?.revision != view.jobs.revision || planned?.living != living
        var pause: TimeSpan = !isChanged ? .seconds(10) : isShort ? .zero : .seconds(2)
        if planned?.leaving != leaving { pause = .zero }
        copies.refused.expire(now: now)
        if !copies.refused.isEmpty { pause = min(pause, .milliseconds(500)) }
        guard planned.map({ now - $0.at >= pause }) ?? true else { return }
        // If the nodes are unchanged, plan only the jobs whose record or files have changed, and those that the last
        // plan marked as needing another look.
        let hasSameNodes: Bool =
            planned?.living == living && planned?.leaving == leaving && last.members == view.members
        let changed: Set<UInt64> = view.jobs.changedKeys(since: last.jobs).union(copies.disk.takeTouched())
        let scope: Set<UInt64>? = hasSameNodes ? changed.union(last.unsettled) : nil
        planned = (view.jobs.revision, living, leaving, now)

        noteOwners(of: scope?.compactMap(view.jobs.job(withKey:)) ?? view.jobs.jobs)
        let plan = ContentPlan(
            node: copies.node, jobs: view.jobs, stored: copies.disk.stored(of: scope), known: known, living: living,
            leaving: leaving,
            members: view.members, scope: scope, hasWaitingWrite: !copies.refused.isEmpty)
        last = (view.jobs, view.members, plan.unsettled)
        for key in scope ?? known.union(changed) {
            if view.jobs.job(withKey: key) == nil { known.remove(key) } else { known.insert(key) }
        }
        for (key, names) in plan.removals {
            await copies.disk.remove(names, key: key, isJobGone: view.jobs.job(withKey: key) == nil)
        }
        if !plan.removals.isEmpty { planned?.revision = -1 }
        if movesCopies {
            if isChanged || isShort || !plan.unsettled.isEmpty { evict(plan, jobs: view.jobs, living: living) }
        } else if plan.removals.isEmpty {
            reclaim(wishes, in: view)
        }
        repairer.repair(steps(of: plan))
    }

    /// Starts a round of the evictor, beside the plans, because it waits for other nodes.
    private func evict(_ plan: ContentPlan, jobs: ScatterJobMachine, living: Set<NodeID>) {
        guard !isEvicting else {
            planned?.revision = -1
            return
        }
        isEvicting = true
        loop.spawn { [self] in
            defer { isEvicting = false }
            if await evictor.run(jobs: jobs, surpluses: plan.surpluses, living: living) {
                planned?.revision = -1
            } else if !copies.refused.isEmpty, plan.removals.isEmpty {
                for command in commandsForRefusedWrites(jobs) { client.command(.scatter(command)) { _ in } }
            }
        }
    }

    private func reclaim(_ wishes: [ScatterJobCommand.Reclaim], in view: ContentView) {
        if let wish = search.first(of: wishes, in: view.jobs, level: view.level) {
            client.command(.scatter(ScatterJobCommand("", key: 0, .reclaim(wish)))) { _ in }
        } else if !copies.refused.isEmpty {
            for command in commandsForRefusedWrites(view.jobs) { client.command(.scatter(command)) { _ in } }
        }
    }

    /// Carries out ``RoomPlan``.
    private func commandsForRefusedWrites(_ jobs: ScatterJobMachine) -> [ScatterJobCommand] {
        let recent = copies.refused.waiting(on: copies.disk, for: .zero)
        var reclaim = ScatterJobCommand.Reclaim(node: copies.node, bytes: 1 << 40, owner: nil)
        reclaim.streams = RoomPlan(node: copies.node, jobs: jobs, refused: recent.map(\.write)).streams
        guard reclaim.streams.isEmpty else { return [ScatterJobCommand("", key: 0, .reclaim(reclaim))] }
        let lasting = copies.refused.waiting(on: copies.disk, for: ContentController.mergeRoomTimeout)
        return RoomPlan(node: copies.node, jobs: jobs, refused: lasting.map(\.write)).oversized.map { job in
            let shortage: StorageShares.Shortage? = lasting.first { $0.write.key == job.key }?.shortage
            let reason: String = shortage?.reason ?? ""
            let why: String =
                "the job's data does not fit, and a merge needs all results to be stored (\(copies.name): \(reason)); "
                + "\(StorageShares.remedy(for: shortage?.cause)), or delete the job and pipe the output of one without --merge "
                + "into the merge command"
            return ScatterJobCommand(job.id, key: job.key, .finish(epoch: job.epoch, JobEnd(.failed, because: why)))
        }
    }

    private func steps(of plan: ContentPlan) -> [Repairer.Step] {
        let fetches: [Repairer.Step] = plan.fetches.map { id, blob in
            Repairer.Step(failure: "gather \(id): cannot restore this node's copy") { () throws(CoterieError) in
                try await self.restore(blob, of: id)
            }
        }
        return fetches
            + Dictionary(grouping: plan.repairs, by: \.job).map { id, repairs in
                Repairer.Step(failure: "gather \(id) has too few copies") { () throws(CoterieError) in
                    try await self.replicate(repairs, of: id)
                }
            }
    }

    private func restore(_ blob: Blob, of id: String) async throws(CoterieError) {
        guard let job = copies.view.jobs[id] else { return }
        let bytes: [UInt8] = try await copies.fetch(blob, for: .init(key: job.key, owner: job.owner))
        if let why = copies.disk.shortages(of: bytes.count, owner: job.owner, as: .next).first?.reason {
            if copies.deservesRoom(copies.job(job)) {
                await copies.askForRoom(ContentRequest(.makeRoom, blob, as: .next), on: copies.node, owner: job.owner)
            }
            throw CoterieError(.tooLarge, why)
        }
        try await copies.disk.write(bytes, blob.digest, key: job.key, owner: job.owner, isRecorded: true)
    }

    private func replicate(_ repairs: [ContentPlan.Repair], of id: String) async throws(CoterieError) {
        guard let job = copies.view.jobs[id] else { return }
        var moved: [Blob] = []
        var recordedAt: MonotonicTime = loop.now
        func record() {
            if !moved.isEmpty {
                client.command(.scatter(ScatterJobCommand(id, key: job.key, .relocate(moved)))) { _ in }
            }
            (moved, recordedAt) = ([], loop.now)
        }
        defer { record() }
        for repair in repairs where !repairer.isStopped {
            let roomy: Int = copies.rooms.count {
                !repair.holders.contains($0.key) && $0.value.canSpare(repair.blob.size, for: job.owner)
            }
            guard !repair.isOptional || roomy >= repair.missing else { continue }
            // Reading proves that the file is sound before it is passed on.
            guard let bytes = await copies.disk.read(repair.blob.digest, key: job.key) else { continue }
            let added = try await copies.store(
                Payload(bytes), copies: repair.missing, besides: repair.holders, as: .next, for: copies.job(job),
                isRepair: true)
            for id in added.holders { copies.rooms[id]?.add(added.size, for: job.owner) }
            moved.append(repair.repaired(adding: added.holders))
            if moved.count == 64 || loop.now - recordedAt >= .seconds(1) { record() }
        }
    }

    /// Reads every stored file, at no more than 40 MB a second. Reading removes a damaged file, and the next plan
    /// fetches it again.
    private func scrub() async {
        for (key, files) in copies.disk.stored() {
            for (name, file) in files where !repairer.isStopped {
                guard let digest = ContentDigest(digits: name) else { continue }
                if await copies.disk.read(digest, key: key) == nil { planned = nil }
                await loop.sleep(.microseconds(Int64(1_000 + file.size / 40)))
            }
        }
    }
}
