// Maintains the job data on this node, by carrying out the plans of ``StoreMachine``. It also reads every file periodically,
// to find damage. Confined to the content store's event loop.
import Client
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterJobs

final class ContentController {
    static let scrubInterval = TimeSpan.seconds(86_400)

    private let loop: EventLoop
    private let copies: ContentCopies
    private let client: ClusterClient
    private let repairer: Repairer
    private let rounds: StoreRounds

    init(
        loop: EventLoop, copies: ContentCopies, cache: ResultCache, client: ClusterClient,
        log: @escaping @Sendable (String) -> Void
    ) {
        (self.loop, self.copies, self.client, repairer) = (loop, copies, client, Repairer(loop: loop, log: log))
        rounds = StoreRounds(copies, client: client, log: log)
        repairer.schedule(every: .milliseconds(250)) { [self] in await turn() }
        repairer.schedule(every: .seconds(1)) {
            cache.restIfIdle()
            copies.shipped.expire(now: loop.now)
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

    private func turn() async {
        await copies.disk.findMarks(in: copies.view.jobs)
        let (disk, jobs): (ContentDisk, ScatterJobMachine) = (copies.disk, copies.view.jobs)
        guard
            let plan = copies.machine.plan(
                room: disk.room, touched: disk.takeTouched(), now: loop.now, stored: disk.stored)
        else { return }
        for (key, names) in plan.removals {
            await disk.remove(names, key: key, isJobGone: jobs.job(withKey: key) == nil)
        }
        rounds.begin()
        repairer.repair(steps(of: plan))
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
            if copies.machine.deservesRoom(job.key) {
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
            guard copies.machine.isDue(repair, of: job.owner, now: loop.now) else { continue }
            // Reading proves that the file is sound before it is passed on.
            guard let bytes = await copies.disk.read(repair.blob.digest, key: job.key) else { continue }
            let added = try await copies.store(
                Payload(bytes), copies: repair.missing, besides: repair.holders, as: .next, for: copies.job(job),
                isRepair: true)
            for id in added.holders { copies.machine.copied(added.size, of: job.owner, to: id) }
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
                if await copies.disk.read(digest, key: key) == nil { copies.machine.lostFile() }
                await loop.sleep(.microseconds(Int64(1_000 + file.size / 40)))
            }
        }
    }
}
