// Carries out the steps with which ``StoreMachine`` makes room on this node. Confined to the content store's event loop.
import Client
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

final class StoreRounds {
    private let copies: ContentCopies
    private let client: ClusterClient
    private let answered: LoopCondition = LoopCondition()
    private var problems: ProblemLog
    private var loop: EventLoop { copies.loop }

    init(_ copies: ContentCopies, client: ClusterClient, log: @escaping (String) -> Void) {
        self.copies = copies
        self.client = client
        problems = ProblemLog(log)
    }

    func begin() {
        guard copies.machine.beginRound(now: loop.now) else { return }
        loop.spawn { [self] in
            while let step = copies.machine.nextStep(room: copies.disk.room, now: loop.now) { await carryOut(step) }
        }
    }

    private func carryOut(_ step: StoreStep) async {
        switch step {
        case .confirm(let surplus):
            await copies.disk.giveUp(surplus.blob.digest, key: surplus.key) {
                let count: Int = await confirmations(of: surplus)
                return copies.machine.confirmed(surplus, by: count)
            }
        case .askRoom(let peers): for id in peers { loop.spawn { [self] in await askRoom(of: id) } }
        case .wait(let end): await answered.wait(atMost: max(end - loop.now, .milliseconds(1)), on: loop)
        case .transfer(let blob, let job, let target):
            let isTaken: Bool = await transfer(blob, of: .init(key: job.key, owner: job.owner), to: target)
            copies.machine.transferred(blob, to: target, isTaken: isTaken, now: loop.now)
        case .send(let commands):
            let calls: [LoopFuture<Void>] = commands.map { command in
                LoopFuture(on: loop) { [client] in _ = try? await client.command(.scatter(command)) }
            }
            for call in calls { try? await call.value() }
        }
    }

    private func confirmations(of surplus: ContentPlan.Surplus) async -> Int {
        let calls = askEach(surplus.blob.holders, on: loop) { [copies] id throws(CoterieError) in
            try await copies.send(
                ContentRequest(.confirm, surplus.blob), to: id, for: .init(key: surplus.key, owner: ""))
        }
        var count: Int = 0
        for (_, call) in calls where (try? await call.value()) != nil { count += 1 }
        return count
    }

    private func askRoom(of id: NodeID) async {
        let answer: [UInt8]? = try? await copies.send(ContentRequest(.room), to: id, for: .init(key: 0, owner: ""))
        copies.machine.roomAnswered(by: id, room: answer.flatMap { try? StoreRoom(encoded: $0) })
        answered.signal()
    }

    private func transfer(_ blob: Blob, of job: ContentCopies.Job, to target: NodeID) async -> Bool {
        do throws(CoterieError) {
            // The offer keeps a file that several jobs share one file on the new node too.
            let answer: [UInt8] = try await copies.send(ContentRequest(.offer, blob), to: target, for: job)
            // If this node has lost its copy, the new holder fetches one, as this node would have.
            if (try? OfferAnswer(encoded: answer))?.blob == nil,
                let bytes = await copies.disk.read(blob.digest, key: job.key)
            {
                _ = try await copies.send(ContentRequest(.put, blob, bytes: bytes, as: .next), to: target, for: job)
                copies.machine.copied(blob.size, of: job.owner, to: target)
            }
        } catch {
            problems.report("cannot move job data to a node with more room: \(error)")
            return false
        }
        copies.disk.age(blob.digest, key: job.key)
        return true
    }
}
