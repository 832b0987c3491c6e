// Asks the other nodes how much room they have for job data. Confined to the content store's event loop.
import EventLoop
import Model
import NodeCore
import Protocol
import ScatterJobs

final class RoomSurvey {
    /// How long an answer is used, and how long a refresh waits for the answers.
    private static let lifetime: TimeSpan = .milliseconds(500)
    private static let answerTimeout: TimeSpan = .seconds(1)

    private let copies: ContentCopies
    private let answered: LoopCondition = LoopCondition()
    private var askedAt: MonotonicTime?
    private var pending: Set<NodeID> = []
    /// When each node got the first question that it has not answered.
    private var silentSince: [NodeID: MonotonicTime] = [:]

    init(_ copies: ContentCopies) {
        self.copies = copies
    }

    /// Whether the room of every node that may still answer is known. A node that restarts may well have room.
    var isComplete: Bool { silentSince.keys.allSatisfy { copies.rooms[$0] != nil || isGivenUp($0) } }

    private func isGivenUp(_ id: NodeID) -> Bool {
        silentSince[id].map { copies.loop.now - $0 > ContentController.grace } ?? false
    }

    /// Brings ``ContentCopies/rooms`` up to date.
    func refresh(living: Set<NodeID>) async {
        let loop: EventLoop = copies.loop
        let began: MonotonicTime = loop.now
        guard askedAt.map({ began - $0 >= RoomSurvey.lifetime }) ?? true else { return }
        askedAt = began
        let stores: Set<NodeID> = living.filter { $0 != copies.node && copies.view.stores[$0]?.keepsCopies == true }
        let asked: Set<NodeID> = stores.subtracting(pending)
        silentSince = silentSince.filter { stores.contains($0.key) }
        for id in asked {
            pending.insert(id)
            silentSince[id] = silentSince[id] ?? began
            loop.spawn { [self] in await ask(id) }
        }
        while !pending.isDisjoint(with: asked), case let left = RoomSurvey.answerTimeout - (loop.now - began),
            left > .zero
        {
            await answered.wait(atMost: left, on: loop)
        }
        // A slow node's previous answer counts while the next is on its way, or the survey would never be complete.
        copies.rooms = copies.rooms.filter { stores.contains($0.key) && !isGivenUp($0.key) }
    }

    private func ask(_ id: NodeID) async {
        if let answer = try? await copies.send(ContentRequest(.room), to: id, for: .init(key: 0, owner: "")),
            let room = try? StoreRoom(encoded: answer)
        {
            copies.rooms[id] = room
            silentSince[id] = nil
        } else {
            copies.rooms[id] = nil
        }
        pending.remove(id)
        answered.signal()
    }
}
