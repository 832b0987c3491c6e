// The root's connection to one leaf. Shards go out in order, as fast as the leaf takes them.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

final class LeafLink {
    private enum Order {
        case shard(ShardGrant, total: Int?)
        case input(AttemptID, shard: Int)
    }

    let id: LeafID
    private(set) var node = ""
    private(set) var pod = ""
    private(set) var store: NodeID?
    /// Set by the leaf's hello.
    private(set) var peer: PeerProtocol = .oldest
    private weak var dispatcher: Dispatcher?
    private let loop: EventLoop
    private var channel: GatherChannel?
    private var orders = FIFO<Order>()
    /// Orders that are queued or being sent, and have not been cancelled.
    private var unsent: Set<AttemptID> = []
    /// The attempt that waited for a slot at the leaf's last heartbeat.
    private var queued: AttemptID?
    /// Those of them that the leaf has heard of.
    private var announced: Set<AttemptID> = []
    private let hasWork = LoopCondition()
    private var saidHello = false
    private var isWelcomed = false
    private var isStopped = false

    init(_ dispatcher: Dispatcher, _ id: LeafID, _ stream: any GatherStream) {
        (self.dispatcher, self.id, loop) = (dispatcher, id, dispatcher.handle.loop)
        let channel = GatherChannel(
            stream, loop: loop, onMessage: { [weak self] message in self?.received(message) },
            onClosed: { [weak self] _ in self?.disconnect(isSilent: false) })
        channel.onDrain = { [hasWork] in hasWork.signal() }
        channel.batchesWrites = true
        self.channel = channel
    }

    private func received(_ message: GatherMessage) {
        guard let dispatcher else { return }
        switch message {
        case .leafHello(let name, let node):
            // A leaf without a node name counts as a node of its own, named after its pod.
            (saidHello, pod, self.node) = (true, name, node.isEmpty ? name : node)
            peer = PeerProtocol(isReplicated: dispatcher.legacy == nil, isCurrent: channel?.peerIsCurrent == true)
            if isStopped { channel?.send(.stop) } else { welcome() }
        case .onNode(let node): store = node
        case .ask: dispatcher.ask(self)
        case .started(let attempt):
            queued = nil
            dispatcher.started(attempt, at: id)
        case .returned(let attempts):
            unsent.subtract(attempts)
            announced.subtract(attempts)
            dispatcher.returned(attempts, by: self)
        case .leaving: dispatcher.leaving(id)
        case .offer(let attempt, let shard, let number):
            guard let new = dispatcher.adopt(shard: shard, number: number, at: self) else {
                channel?.send(.cancel(attempt, grace: .zero))
                return
            }
            channel?.send(.adopted(attempt, as: new))
            loop.spawn { _ = try? await LeafLink.describe(new, shard: shard, to: dispatcher) }
        case .output(let attempt, let bytes): dispatcher.output(attempt, bytes, from: id)
        case .storedOutput(let attempt, let blobs): dispatcher.stored(attempt, blobs, from: id)
        case .inputWanted(let attempt, let shard):
            announced.insert(attempt)
            queue(.input(attempt, shard: shard), for: attempt)
        case .inspection(let inspection): dispatcher.inspect(inspection, from: self)
        case .direct(let message):
            if !dispatcher.direct.received(message, from: self) { channel?.fail("it may send no direct shards") }
        case .ended(let attempt, let outcome): dispatcher.ended(attempt, outcome, nil, from: id)
        case .finished(let attempt, let outcome, let facts): dispatcher.ended(attempt, outcome, facts, from: id)
        case .giveUp(let why, let standardError): dispatcher.gaveUp(self, why, standardError: standardError)
        case .alive: queued = nil
        case .queued(let attempt):
            queued = attempt
            dispatcher.blocked(id)
        default: channel?.fail("it sent a message that is not for a root")
        }
    }

    /// Lets the leaf begin, once the job's files are there.
    func welcome() {
        guard saidHello, !isWelcomed, !isStopped, let dispatcher, dispatcher.handle.job.isOpen else { return }
        isWelcomed = true
        dispatcher.welcomed(self)
        loop.spawn { [self] in
            do throws(CoterieError) {
                if let legacy = dispatcher.legacy {
                    try await legacy.welcome { message in
                        await untilDrained()
                        channel?.send(message)
                    }
                } else {
                    channel?.send(.durable(epoch: dispatcher.epoch))
                }
                while channel != nil {
                    switch orders.popFirst() {
                    case .shard(let grant, let total): try await send(grant, total: total, dispatcher)
                    case .input(let attempt, let shard):
                        try await send(dispatcher.input.range(of: shard), of: attempt, byReference: false, dispatcher)
                    case nil: await hasWork.wait()
                    }
                }
            } catch {
                // The input of a shard that has ended meanwhile may be gone.
                if error.code == .notFound { channel?.fail(error.message) } else { dispatcher.fail(error.message) }
            }
        }
    }

    var isCongested: Bool { channel?.isCongested == true }

    func untilDrained() async { while isCongested { await hasWork.wait() } }

    /// Names the attempt after its input, and returns the input's place.
    @discardableResult
    private static func describe(_ attempt: AttemptID, shard: Int, to dispatcher: Dispatcher) async throws(CoterieError)
        -> ShardRange
    {
        let range = try await dispatcher.input.range(of: shard)
        let isNamed: Bool = dispatcher.handle.job.spec.sharder == .arguments && range.count > 0
        let beginning: ArraySlice<UInt8> = isNamed ? try await dispatcher.input.beginning(of: range) : []
        dispatcher.describe(attempt, inputBytes: range.count, beginning: beginning)
        return range
    }

    private func send(_ grant: ShardGrant, total: Int?, _ dispatcher: Dispatcher) async throws(CoterieError) {
        let attempt = grant.attempt
        guard unsent.contains(attempt) else { return }
        if DirectShards.numbers.contains(grant.shard) { return await send(direct: grant, dispatcher) }
        let header = try await dispatcher.input.headerBytes()
        let range = try await LeafLink.describe(attempt, shard: grant.shard, to: dispatcher)
        guard unsent.contains(attempt) else { return }
        announced.insert(attempt)
        let order = ShardOrder(
            attempt: attempt, shard: grant.shard, total: total, number: grant.number,
            time: grant.deadline.map { max($0 - loop.now, .milliseconds(1)) },
            inputBytes: range.count + UInt64(header.count))
        channel?.send(.shard(order))
        let byReference: Bool = peer.isReplicated && range.count >= InputReader.largeShardBytes
        try await send(range, of: attempt, byReference: byReference, dispatcher)
    }

    private func send(direct grant: ShardGrant, _ dispatcher: Dispatcher) async {
        guard let input = dispatcher.direct.input(of: grant.shard) else { return }
        dispatcher.describe(grant.attempt, inputBytes: UInt64(input.count), beginning: [])
        announced.insert(grant.attempt)
        let order: ShardOrder = ShardOrder(
            attempt: grant.attempt, shard: grant.shard, total: nil, number: grant.number,
            time: grant.deadline.map { max($0 - loop.now, .milliseconds(1)) }, inputBytes: UInt64(input.count))
        channel?.send(.shard(order))
        await send(input[...], of: grant.attempt)
        endInput(of: grant.attempt)
    }

    private func send(_ range: ShardRange, of attempt: AttemptID, byReference: Bool, _ dispatcher: Dispatcher)
        async throws(CoterieError)
    {
        await send(try await dispatcher.input.headerBytes()[...], of: attempt)
        if byReference {
            let parts: [BlobPart] = dispatcher.input.parts(of: range)
            for start in stride(from: 0, to: parts.count, by: GatherLimits.blobCount) {
                channel?.send(.storedInput(attempt, Array(parts[start...].prefix(GatherLimits.blobCount))))
            }
        }
        var rest = range
        while !byReference, rest.count > 0, unsent.contains(attempt) {
            let bytes = try await dispatcher.input.bytes(in: rest)
            await send(bytes, of: attempt)
            rest.start += UInt64(bytes.count)
        }
        endInput(of: attempt)
    }

    private func endInput(of attempt: AttemptID) {
        announced.remove(attempt)
        if unsent.remove(attempt) != nil { channel?.send(.shardInputEnd(attempt)) }
    }

    private func send(_ bytes: ArraySlice<UInt8>, of attempt: AttemptID) async {
        var rest = bytes
        while !rest.isEmpty, unsent.contains(attempt) {
            channel?.send(.shardInput(attempt, Array(rest.prefix(GatherLimits.chunkBytes))))
            rest = rest.dropFirst(GatherLimits.chunkBytes)
            await untilDrained()
        }
    }

    func send(_ inspection: Inspection) { channel?.send(.inspection(inspection)) }

    func send(direct message: DirectMessage) { channel?.send(.direct(message)) }

    func give(_ grant: ShardGrant, total: Int?) { queue(.shard(grant, total: total), for: grant.attempt) }

    private func queue(_ order: Order, for attempt: AttemptID) {
        orders.append(order)
        unsent.insert(attempt)
        hasWork.signal()
    }

    func cancel(_ attempt: AttemptID, grace: TimeSpan) {
        if unsent.remove(attempt) != nil, !announced.contains(attempt) {
            // The leaf knows nothing of this shard, but its request was used up.
            dispatcher?.ask(self)
        } else {
            channel?.send(.cancel(attempt, grace: grace))
        }
    }

    func recall() { channel?.send(.recall) }

    func release(_ attempts: [AttemptID]) {
        guard peer.isReplicated else { return }
        for start in stride(from: 0, to: attempts.count, by: 10_000) {
            channel?.send(.release(Array(attempts[start...].prefix(10_000))))
        }
    }

    func beat(silence: TimeSpan) {
        guard let channel else { return }
        guard channel.silence > silence else { return channel.send(.alive) }
        disconnect(isSilent: true)
    }

    func disconnect(isSilent: Bool) {
        dispatcher?.disconnected(self, isSilent: isSilent)
        close()
    }

    /// Whether the leaf's oldest attempt may have begun.
    func mayRun(_ attempt: AttemptID) -> Bool {
        (peer.sendsAhead ? queued == nil : attempt != queued) && !unsent.contains(attempt)
    }

    /// Tells the leaf to stop, because no work is left.
    func stop() {
        isStopped = true
        if saidHello { channel?.send(.stop) }
    }

    func close() {
        channel?.close()
        (channel, unsent) = (nil, [])
        hasWork.signal()
    }
}
