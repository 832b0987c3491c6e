// The root's connection to one leaf or client. It passes messages to the ``RootMachine``, and carries out the machine's
// transfers, which wait for the content store and for the peer.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs

final class LeafLink {
    /// The input that was found for the shard that is being sent.
    private enum Input {
        case stored(ShardRange)
        case direct([UInt8])
    }

    let id: LeafID
    private weak var dispatcher: Dispatcher?
    private var channel: GatherChannel?
    private var nextStep: RootEffect.Transfer?
    private var found: Input?
    private var hasTask: Bool = false
    private let hasWork: LoopCondition = LoopCondition()

    init(_ dispatcher: Dispatcher, _ id: LeafID, _ stream: any GatherStream) {
        self.dispatcher = dispatcher
        self.id = id
        let channel = GatherChannel(
            stream, loop: dispatcher.handle.loop, onMessage: { [weak self] message in self?.received(message) },
            onClosed: { [weak self] _ in self?.disconnect() })
        channel.onDrain = { [hasWork] in hasWork.signal() }
        channel.batchesWrites = true
        self.channel = channel
    }

    var silence: TimeSpan { channel?.silence ?? .zero }
    var isCongested: Bool { channel?.isCongested == true }

    func untilDrained() async { while isCongested { await hasWork.wait() } }

    func send(_ message: GatherMessage) { channel?.send(message) }

    private func received(_ message: GatherMessage) {
        if case .hostFiles(let list) = message, let dispatcher { return dispatcher.keep(hostFiles: list) }
        if case .leafHello(_, let node) = message { compressIfRemote(node) }
        dispatcher?.change { $0.received(message, from: id, now: $1) }
    }

    private func compressIfRemote(_ node: String) {
        guard let handle = dispatcher?.handle, node != dispatcher?.node,
            handle.job.createdAtLevel >= FeatureLevel.directTransfers
        else { return }
        handle.loop.spawn { [weak self] in if await handle.spansMachines() { self?.channel?.beginCompression() } }
    }

    func disconnect() {
        dispatcher?.change { $0.disconnected(id, now: $1) }
        close()
    }

    func close() {
        channel?.close()
        channel = nil
        hasWork.signal()
    }

    // MARK: - Transfers

    /// All steps run in one task, because a task for each would slow down a job of short shards. So does each `await`,
    /// even if it does not wait.
    func begin(_ step: RootEffect.Transfer) {
        nextStep = step
        guard !hasTask, let dispatcher else { return hasWork.signal() }
        hasTask = true
        dispatcher.handle.loop.spawn { [self] in
            do throws(CoterieError) {
                while channel != nil {
                    if let step = nextStep.take() { try await carryOut(step, dispatcher) } else { await hasWork.wait() }
                }
            } catch {
                dispatcher.change { $0.transferFailed(to: id, error, now: $1) }
            }
        }
    }

    private func carryOut(_ step: RootEffect.Transfer, _ dispatcher: Dispatcher) async throws(CoterieError) {
        switch step {
        case .findInput(let attempt, let shard):
            if dispatcher.isSending(attempt, to: id), let input = try await find(shard, dispatcher) {
                return dispatcher.change { $0.inputFound(input, for: id, now: $1) }
            }
        case .sendInput(let attempt, let byReference):
            switch found.take() {
            case .stored(let range): try await send(range, of: attempt, byReference: byReference, dispatcher)
            case .direct(let bytes): await send(bytes[...], of: attempt, dispatcher)
            case nil: preconditionFailure("an input is found before it is sent")
            }
        }
        dispatcher.change { root, _ in root.transferEnded(to: id) }
    }

    /// Nil for a direct shard that has ended meanwhile.
    private func find(_ shard: Int, _ dispatcher: Dispatcher) async throws(CoterieError) -> ShardInput? {
        if DirectShards.numbers.contains(shard) {
            guard let bytes = dispatcher.direct.input(of: shard) else { return nil }
            found = .direct(bytes)
            return ShardInput(bytes: UInt64(bytes.count))
        }
        let (range, input) = try await dispatcher.find(shard)
        found = .stored(range)
        return input
    }

    private func send(_ range: ShardRange, of attempt: AttemptID, byReference: Bool, _ dispatcher: Dispatcher)
        async throws(CoterieError)
    {
        if dispatcher.input.hasHeader {
            await send(try await dispatcher.input.headerBytes()[...], of: attempt, dispatcher)
        }
        if byReference {
            let parts: [BlobPart] = dispatcher.input.parts(of: range)
            for start in stride(from: 0, to: parts.count, by: GatherLimits.blobCount) {
                send(.storedInput(attempt, Array(parts[start...].prefix(GatherLimits.blobCount))))
            }
        }
        var rest = range
        while !byReference, rest.count > 0, dispatcher.isSending(attempt, to: id) {
            let bytes = try await dispatcher.input.bytes(in: rest)
            await send(bytes, of: attempt, dispatcher)
            rest.start += UInt64(bytes.count)
        }
    }

    private func send(_ bytes: ArraySlice<UInt8>, of attempt: AttemptID, _ dispatcher: Dispatcher) async {
        var rest = bytes
        while !rest.isEmpty, dispatcher.isSending(attempt, to: id) {
            send(.shardInput(attempt, Array(rest.prefix(GatherLimits.chunkBytes))))
            rest = rest.dropFirst(GatherLimits.chunkBytes)
            if isCongested { await untilDrained() }
        }
    }
}
