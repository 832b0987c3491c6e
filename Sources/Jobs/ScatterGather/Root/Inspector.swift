// Answers a client's requests about the running shards. Only a leaf knows which of its shards has begun, and has the
// output, so the root forwards each request to the leaves.
import EventLoop
import Model
import ScatterCore

final class Inspector {
    /// A leaf that runs a shard.
    struct Holder {
        /// The connection to the leaf; nil if the leaf is silent, or its release does not support inspection.
        var link: LeafLink?
        /// What the root knows of the shard that runs there, in case the leaf does not answer.
        var presumed: ShardActivity
    }

    private struct Pending {
        var client: LeafLink
        var holders: [LeafID: Holder]
        var timer: LoopTimer
    }

    private static let timeout: TimeSpan = .seconds(2)
    /// The most bytes of standard output, and likewise of standard error, from all leaves together in one answer.
    private static let tailBudget: Int = 8 << 20
    private static let pendingLimit: Int = 32

    private let loop: EventLoop
    private var pending: [Int: Pending] = [:]
    private var serial: Int = 0

    init(loop: EventLoop) { self.loop = loop }

    /// - Parameter holders: the leaves that run the shards that the request asks about.
    func ask(_ request: Inspection.Request, for client: LeafLink, of holders: [Holder]) {
        // If too many requests are pending, answer the oldest now with what the root knows.
        if pending.count >= Inspector.pendingLimit, let oldest = pending.keys.min() { finish(oldest) }
        serial += 1
        var passed: Inspection.Request = request
        passed.serial = serial
        passed.tailBytes = min(request.tailBytes, Inspector.tailBudget / max(1, holders.count))
        let seen: [String: [ShardActivity]] = Dictionary(grouping: request.seen, by: \.node)
        var asked: [LeafID: Holder] = [:]
        for holder in holders {
            guard let link = holder.link else {
                send([holder.presumed], to: client)
                continue
            }
            passed.seen = seen[holder.presumed.node] ?? []
            link.send(.inspection(.request(passed)))
            asked[link.id] = holder
        }
        let timer = LoopTimer(loop: loop)
        pending[serial] = Pending(client: client, holders: asked, timer: timer)
        guard !asked.isEmpty else { return finish(serial) }
        timer.start(after: Inspector.timeout) { [weak self, serial] in self?.finish(serial) }
    }

    func answered(_ answer: Inspection.Answer, by leaf: LeafID) {
        guard pending[answer.serial]?.holders.removeValue(forKey: leaf) != nil, let open = pending[answer.serial] else {
            return
        }
        send(answer.running, to: open.client)
        if open.holders.isEmpty { finish(answer.serial) }
    }

    func close() { for serial in pending.keys { finish(serial) } }

    private func finish(_ serial: Int) {
        guard let open = pending.removeValue(forKey: serial) else { return }
        open.timer.close()
        send(open.holders.values.map(\.presumed), to: open.client, isLast: true)
    }

    private func send(_ running: [ShardActivity], to client: LeafLink, isLast: Bool = false) {
        guard isLast || !running.isEmpty else { return }
        var answer = Inspection.Answer()
        (answer.running, answer.isLast) = (running, isLast)
        client.send(.inspection(.answer(answer)))
    }
}
