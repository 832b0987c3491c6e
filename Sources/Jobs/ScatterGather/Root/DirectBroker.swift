// Handles direct shards, which clients send straight to the root in a ``DirectMessage`` instead of storing them. It
// keeps each shard's input until the shard has ended, and sends the result to its client. It may also *decline* a
// shard, and the client then sends it again as stored input.
import EventLoop
import Model
import ScatterCore

final class DirectBroker {
    private struct Shard {
        var client: LeafID
        /// The shard's number as its client chose it.
        var number: Int
        var input: [UInt8]
    }

    private struct Answer {
        var head: ShardResult
        var body: ResultBuffer?
        /// Tells the leaf that it may drop the result. A leaf that holds many results requests no more shards, so a
        /// slow client slows the job down.
        var release: (() -> Void)?
    }

    private final class Client {
        let link: LeafLink
        var answers: FIFO<Answer> = FIFO()
        /// How much of the first answer's body has been sent; nil before its head.
        var sent: Int?
        var awaitsDrain: Bool = false
        /// The beginning of the next shard's input.
        var input: [UInt8] = []

        init(_ link: LeafLink) { self.link = link }
    }

    /// Beyond these limits on unfinished direct shards, further shards are declined.
    private static let limit: (shards: Int, bytes: Int) = (16_384, 32 << 20)

    private unowned let dispatcher: Dispatcher
    private var clients: [LeafID: Client] = [:]
    private var shards: [Int: Shard] = [:]
    private var inputBytes: Int = 0
    private var demand: DirectDemand = DirectDemand()

    init(_ dispatcher: Dispatcher) { self.dispatcher = dispatcher }

    func currentDemand() -> Int {
        demand.note(open: shards.count, now: dispatcher.handle.loop.now)
        return demand.count
    }

    func input(of shard: Int) -> [UInt8]? { shards[shard]?.input }

    /// Returns false if the link must be closed.
    func received(_ message: DirectMessage, from link: LeafLink) -> Bool {
        switch message {
        case .open(let key):
            guard key == dispatcher.handle.job.key, dispatcher.handle.job.takesDirectShards,
                clients[link.id] == nil
            else { return false }
            clients[link.id] = Client(link)
            link.send(.direct(.opened(epoch: dispatcher.epoch)))
            return true
        case .shard(let number, let input):
            guard let client = clients[link.id], client.answers.count < DirectBroker.limit.shards else { return false }
            add(Shard(client: link.id, number: number, input: exchange(&client.input, with: []) + input), for: client)
            return true
        case .body(let piece):
            guard let client = clients[link.id], client.input.count + piece.count < DirectShards.inputLimit else {
                return false
            }
            client.input += piece
            return true
        case .opened, .head: return false
        }
    }

    func disconnected(_ link: LeafID) {
        guard let client = clients.removeValue(forKey: link) else { return }
        for answer in client.answers.takeAll() { answer.release?() }
        let own: [Int] = shards.filter { $0.value.client == link }.keys.sorted()
        dispatcher.change { $0.cancelDirectShards(own, now: $1) }
    }

    /// - Parameter body: nil if the leaf has put the result into the content store, which it must not do with a
    ///   direct shard. The shard is then declined.
    func finished(_ head: ShardResult, _ body: ResultBuffer?, release: (() -> Void)? = nil) {
        let removed: Shard? = shards.removeValue(forKey: head.shard)
        inputBytes -= removed?.input.count ?? 0
        guard let shard = removed, let client = clients[shard.client] else { return release?() ?? () }
        var head: ShardResult = body == nil ? DirectBroker.declined(shard) : head
        head.shard = shard.number
        client.answers.append(Answer(head: head, body: body, release: release))
        sendAnswers(to: client)
    }

    private static func declined(_ shard: Shard) -> ShardResult {
        ShardResult(shard: shard.number, state: .cancelled, node: "", attempts: 0, label: "", facts: AttemptFacts())
    }

    private func add(_ shard: Shard, for client: Client) {
        let hasRoom: Bool =
            shards.count < DirectBroker.limit.shards && inputBytes + shard.input.count <= DirectBroker.limit.bytes
        guard hasRoom, let number = dispatcher.change({ $0.addDirectShard(now: $1) }) else {
            client.answers.append(Answer(head: DirectBroker.declined(shard)))
            return sendAnswers(to: client)
        }
        shards[number] = shard
        inputBytes += shard.input.count
        if demand.note(open: shards.count, now: dispatcher.handle.loop.now) { dispatcher.tellStatusSoon() }
    }

    private func sendAnswers(to client: Client) {
        while let answer = client.answers.first, !client.awaitsDrain {
            guard !client.link.isCongested else { return awaitDrain(of: client) }
            if client.sent == nil { client.link.send(.direct(.head(answer.head))) }
            let sent: Int = client.sent ?? 0
            let count: Int = min(answer.head.facts.bodyBytes - sent, GatherLimits.chunkBytes)
            guard count > 0 else {
                client.answers.popFirst()
                client.sent = nil
                answer.release?()
                continue
            }
            guard let bytes = try? answer.body?.read(at: UInt64(sent), limit: count), bytes.count == count else {
                return client.link.disconnect()
            }
            client.sent = sent + count
            client.link.send(.direct(.body(bytes)))
        }
    }

    private func awaitDrain(of client: Client) {
        client.awaitsDrain = true
        dispatcher.handle.loop.spawn { [weak self] in
            await client.link.untilDrained()
            client.awaitsDrain = false
            self?.sendAnswers(to: client)
        }
    }
}
