// Carries out ``ContentPlan``: repairs copies, removes data that no job needs, asks the cluster to release data when room
// is short, and reads every file once in a while to find damage. Confined to the content loop.
import Client
import EventLoop
import Model
import NodeCore
import Protocol
import ScatterJobs

final class ContentKeeper {
    /// A node's copies are replaced when it has been down for this long, so that a restart moves no data.
    static let grace = TimeSpan.seconds(20)
    static let scrubInterval = TimeSpan.seconds(86_400)
    /// A job with a merge fails when its writes have been refused for this long.
    static let mergeRoomTimeout = TimeSpan.seconds(2)

    private let loop: EventLoop
    private let copies: ContentCopies
    private let client: ClusterClient
    private let log: @Sendable (String) -> Void
    private var known: Set<UInt64> = []
    private var lastAlive: [NodeID: MonotonicTime] = [:]
    private var isRepairing = false
    private var isStopped = false
    private var planned: (revision: Int, living: Set<NodeID>, at: MonotonicTime)?
    private var lastProblem = ""

    init(loop: EventLoop, copies: ContentCopies, client: ClusterClient, log: @escaping @Sendable (String) -> Void) {
        (self.loop, self.copies, self.client, self.log) = (loop, copies, client, log)
        loop.spawn { [self] in
            while !isStopped {
                await turn()
                await loop.sleep(.milliseconds(250))
            }
        }
        loop.spawn { [self] in await scrub() }
    }

    func stop() {
        isStopped = true
        client.close()
    }

    /// Remembers the running jobs, so that the data of one that is deleted before the next plan goes at once too.
    func notice(_ jobs: ScatterJobMachine) { known.formUnion(jobs.running.compactMap { jobs[$0]?.key }) }

    private func turn() async {
        let (view, now) = (copies.view, loop.now)
        for peer in view.peers where peer.isAlive || lastAlive[peer.id] == nil { lastAlive[peer.id] = now }
        lastAlive = lastAlive.filter { entry in view.peers.contains { $0.id == entry.key } }
        guard view.isCurrent else { return }
        let living = Set(lastAlive.filter { now - $0.value < ContentKeeper.grace }.keys).union([copies.node])
        let wishes = copies.disk.wishes(of: copies.node)
        // Planning looks at every blob, so it is rare unless something has changed or room is short.
        let isChanged = planned?.revision != view.jobs.revision || planned?.living != living
        var pause: TimeSpan = !isChanged ? .seconds(10) : wishes.isEmpty ? .seconds(2) : .zero
        copies.refused.expire(now: now)
        if !copies.refused.isEmpty { pause = min(pause, .milliseconds(500)) }
        guard planned.map({ now - $0.at >= pause }) ?? true else { return }
        planned = (view.jobs.revision, living, now)

        let jobs = view.jobs.jobs
        for job in jobs { copies.disk.note(owner: job.owner, of: job.key) }
        let plan = ContentPlan(
            node: copies.node, jobs: view.jobs, stored: copies.disk.stored, known: known, living: living,
            members: view.members)
        known = Set(jobs.map(\.key))
        for (key, names) in plan.removals { await copies.disk.remove(names, key: key, isJobGone: !known.contains(key)) }
        if !plan.removals.isEmpty {
            planned?.revision = -1
        } else if let wish = wishes.first(where: { view.jobs.canReclaim($0, level: view.level) }) {
            client.command(.scatter(ScatterJobCommand("", key: 0, .reclaim(wish)))) { _ in }
        } else if !copies.refused.isEmpty {
            for command in commandsForRefusedWrites(view.jobs) { client.command(.scatter(command)) { _ in } }
        }
        guard !isRepairing, !plan.fetches.isEmpty || !plan.repairs.isEmpty else { return }
        isRepairing = true
        loop.spawn { [self] in
            await repair(plan)
            isRepairing = false
        }
    }

    /// Carries out ``RoomPlan``.
    private func commandsForRefusedWrites(_ jobs: ScatterJobMachine) -> [ScatterJobCommand] {
        let recent = copies.refused.waiting(on: copies.disk, for: .zero)
        var reclaim = ScatterJobCommand.Reclaim(node: copies.node, bytes: 1 << 40, owner: nil)
        reclaim.streams = RoomPlan(node: copies.node, jobs: jobs, refused: recent.map(\.write)).streams
        guard reclaim.streams.isEmpty else { return [ScatterJobCommand("", key: 0, .reclaim(reclaim))] }
        let lasting = copies.refused.waiting(on: copies.disk, for: ContentKeeper.mergeRoomTimeout)
        return RoomPlan(node: copies.node, jobs: jobs, refused: lasting.map(\.write)).oversized.map { job in
            let reason: String = lasting.first { $0.write.key == job.key }?.reason ?? ""
            let why: String =
                "the job's data does not fit, and a merge needs all results to be stored (\(copies.name): \(reason)); "
                + "\(ContentDisk.remedy(for: reason)), or delete the job and pipe the output of one without --merge "
                + "into the merge command"
            return ScatterJobCommand(job.id, key: job.key, .finish(epoch: job.epoch, JobEnd(.failed, because: why)))
        }
    }

    private func repair(_ plan: ContentPlan) async {
        var problem = ""
        for (id, blob) in plan.fetches where !isStopped {
            guard let job = copies.view.jobs[id] else { continue }
            do {
                let bytes = try await copies.fetch(blob, for: .init(key: job.key, owner: job.owner))
                if let why = copies.disk.refusal(of: bytes.count, owner: job.owner, as: .next) {
                    throw CoterieError(.tooLarge, why)
                }
                try await copies.disk.write(bytes, blob.digest, key: job.key, owner: job.owner)
            } catch { problem = "gather \(id): cannot restore this node's copy: \(error)" }
        }
        for (id, repairs) in Dictionary(grouping: plan.repairs, by: \.job) where !isStopped {
            do { try await replicate(repairs, of: id) } catch { problem = "gather \(id) has too few copies: \(error)" }
        }
        if !problem.isEmpty, problem != lastProblem { log(problem) }
        lastProblem = problem
    }

    private func replicate(_ repairs: [ContentPlan.Repair], of id: String) async throws(CoterieError) {
        guard let job = copies.view.jobs[id] else { return }
        var moved: [Blob] = []
        func record() {
            if !moved.isEmpty {
                client.command(.scatter(ScatterJobCommand(id, key: job.key, .relocate(moved)))) { _ in }
            }
            moved = []
        }
        defer { record() }
        for repair in repairs where !isStopped {
            // Reading proves that the file is sound before it is passed on.
            guard let bytes = await copies.disk.read(repair.blob.digest, key: job.key) else { continue }
            let added = try await copies.store(
                bytes, copies: repair.missing, besides: repair.holders, as: .next,
                for: .init(key: job.key, owner: job.owner))
            moved.append(repair.repaired(adding: added.holders))
            if moved.count == 64 { record() }
        }
    }

    /// Reading removes a damaged file, and the plan then fetches it again. At most 40 MB a second.
    private func scrub() async {
        while !isStopped {
            for (key, files) in copies.disk.stored {
                for (name, file) in files where !isStopped {
                    guard let digest = ContentDigest(digits: name) else { continue }
                    if await copies.disk.read(digest, key: key) == nil { planned = nil }
                    await loop.sleep(.microseconds(Int64(1_000 + file.size / 40)))
                }
            }
            await loop.sleep(ContentKeeper.scrubInterval)
        }
    }
}
