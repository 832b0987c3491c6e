// Makes room on this node by carrying out ``EvictionPlan``, and removes the copies that other nodes have taken over.
// Confined to the content store's event loop.
import Client
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterJobs

final class Evictor {
    /// A round ends after this long, so that a slow link does not hold up the next plan.
    private static let roundTime: TimeSpan = .seconds(5)
    /// A node whose handovers have all failed for ``ContentController/grace`` is left out for this long.
    private static let exclusion: TimeSpan = .seconds(120)

    private let copies: ContentCopies
    private let client: ClusterClient
    private let survey: RoomSurvey
    private var search: EvictionSearch = EvictionSearch()
    private var problems: ProblemLog
    /// The first and the last of each node's consecutive failures.
    private var failures: [NodeID: (first: MonotonicTime, last: MonotonicTime)] = [:]

    init(_ copies: ContentCopies, client: ClusterClient, log: @escaping (String) -> Void) {
        self.copies = copies
        self.client = client
        survey = RoomSurvey(copies)
        problems = ProblemLog(log)
    }

    var needs: [RoomNeed] { copies.disk.room.needs(for: copies.refused.writes, of: copies.view.jobs) }

    /// Runs one round. Returns false if no further round can free anything at present.
    /// - Parameter jobs: the records of the last ``ContentPlan``. With newer ones, data that is released but not yet
    ///   removed would look like a further need.
    func run(jobs: ScatterJobMachine, surpluses: [ContentPlan.Surplus], living: Set<NodeID>) async -> Bool {
        let end: MonotonicTime = copies.loop.now + Evictor.roundTime
        var hasRemoved: Bool = false
        for surplus in surpluses where copies.loop.now < end {
            if await remove(surplus) { hasRemoved = true }
        }
        guard !hasRemoved else { return true }
        await survey.refresh(living: living)
        let now: MonotonicTime = copies.loop.now
        failures = failures.filter { now - $0.value.last < Evictor.exclusion }
        let rooms: [NodeID: StoreRoom] = copies.rooms.filter { id, _ in
            failures[id].map { $0.last - $0.first < ContentController.grace } ?? true
        }
        let all: [RoomNeed] = needs
        let due: [RoomNeed] = all.filter { $0.tier == .spent || survey.isComplete }
        guard let plan = search.first(of: due, on: copies.node, jobs: jobs, rooms: rooms) else { return due != all }
        var commands: [ScatterJobCommand] = plan.releases
        for handover in plan.handovers {
            let blobs: [Blob] = await transfer(handover, until: now + Evictor.roundTime)
            guard !blobs.isEmpty else { continue }
            commands.append(
                ScatterJobCommand(handover.job.id, key: handover.job.key, .handOver(blobs, from: copies.node)))
        }
        // A command that fails is planned again.
        let calls: [LoopFuture<Void>] = commands.map { command in
            LoopFuture(on: copies.loop) { [client] in _ = try? await client.command(.scatter(command)) }
        }
        for call in calls { try? await call.value() }
        return true
    }

    private func remove(_ surplus: ContentPlan.Surplus) async -> Bool {
        await copies.disk.giveUp(surplus.blob.digest, key: surplus.key) {
            let calls = askEach(surplus.blob.holders, on: copies.loop) { [copies] id throws(CoterieError) in
                try await copies.send(
                    ContentRequest(.confirm, surplus.blob), to: id, for: .init(key: surplus.key, owner: ""))
            }
            var confirmed: Int = 0
            for (_, call) in calls where (try? await call.value()) != nil { confirmed += 1 }
            return confirmed >= surplus.needed
        }
    }

    /// Has the new holders verify and sync the blobs. Returns those that can be handed over.
    private func transfer(_ handover: EvictionPlan.Handover, until end: MonotonicTime) async -> [Blob] {
        let job = ContentCopies.Job(key: handover.job.key, owner: handover.job.owner)
        var taken: [Blob] = []
        for blob in handover.blobs where copies.loop.now < end {
            guard let target = blob.holders.first else { continue }
            do throws(CoterieError) {
                // The offer keeps a file that several jobs share one file on the new node too.
                let answer: [UInt8] = try await copies.send(ContentRequest(.offer, blob), to: target, for: job)
                // If this node has lost its copy, the new holder fetches one, as this node would have.
                if (try? OfferAnswer(encoded: answer))?.blob == nil,
                    let bytes = await copies.disk.read(blob.digest, key: job.key)
                {
                    _ = try await copies.send(ContentRequest(.put, blob, bytes: bytes, as: .next), to: target, for: job)
                    copies.rooms[target]?.add(blob.size, for: job.owner)
                }
            } catch {
                failures[target] = (failures[target]?.first ?? copies.loop.now, copies.loop.now)
                problems.report("cannot move job data to a node with more room: \(error)")
                break
            }
            failures[target] = nil
            copies.disk.age(blob.digest, key: job.key)
            taken.append(blob)
        }
        return taken
    }
}
