// The operations for direct shards, which go straight to a scatter job's root pod without being stored. One
// long-running request connects the client to the root and streams the results. Short requests to the same node send
// the shards. Any failure ends the long-running request.
import API
import Client
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

extension Operation {
    static let directShards: [Operation] = [
        Operation(
            method: "GET", path: "/v1/gathers/{id}/direct",
            summary: "Open a channel for direct shards, and read answers", parameters: [.optional("mine", .flag)],
            response: .bytes("application/octet-stream")
        ) { call in
            try await call.withJob(call.serveChannel)
            return nil
        },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/direct", summary: "Run shards without storing them",
            parameters: [.required("channel", .string), .required("first", .range(0, ScatterGatherSpec.shardLimit))],
            body: .bytes("application/octet-stream"), response: nothing
        ) { try await $0.sendDirectShards() },
    ]
}

extension Call {
    private static let directBodyLimit: Int = DirectShards.inputLimit + 4

    fileprivate func serveChannel(_ handle: JobHandle) async throws {
        guard !parameters.isSet("mine") || handle.job.owner == caller.owner else {
            throw CoterieError(.notAllowed, "gather \(name) was not created with this token")
        }
        guard handle.job.takesDirectShards, !handle.job.inputEnded, !handle.job.state.isTerminal else {
            throw CoterieError(
                .conflict, "gather \(name) takes no direct shards", hint: "append the shards instead")
        }
        let channel = DirectChannel(handle)
        caller.channels[channel.id] = channel
        defer {
            caller.channels[channel.id] = nil
            channel.close()
        }
        try await channel.connect(through: client)
        exchange.beginStream(type: "application/octet-stream")
        while let bytes = await channel.read() { try await exchange.write(bytes) }
        exchange.endStream()
    }

    fileprivate func sendDirectShards() async throws -> JSONValue {
        guard let channel = caller.channels[parameters.string("channel") ?? ""], channel.job == name else {
            // The channel is not open. Open the job before saying so, so that a caller without permission gets the
            // permission error instead.
            return try await withJob { _ in throw DirectChannel.closed }
        }
        let first: Int = parameters.count("first") ?? 0
        let shards: [ArraySlice<UInt8>] = try await readShards(limit: Call.directBodyLimit)
        guard first + shards.count <= ScatterGatherSpec.shardLimit else {
            throw CoterieError(.badInput, "the numbers of direct shards are below \(ScatterGatherSpec.shardLimit)")
        }
        for (number, shard) in zip(first..., shards) { try await channel.send(shard, as: number) }
        return .object([])
    }
}

/// A connection to a root, whose answers it turns into the records of a result stream.
final class DirectChannel {
    fileprivate static let closed: CoterieError = CoterieError(
        .conflict, "this channel is not open on this node", hint: "open another, and send the shards again")
    /// How long a root may be missing or silent.
    private static let timeout: TimeSpan = .seconds(5)
    private static let heartbeat: TimeSpan = .seconds(1)

    let id: String = String(UInt64.random(in: 0 ... .max), radix: 16)
    private let handle: JobHandle
    private let timer: LoopTimer
    private let drained: LoopCondition = LoopCondition()
    private var stream: RawStream?
    /// The epoch of the root, which rises when the root is replaced; nil until the root has answered.
    private var epoch: Int?
    private var heardAt: MonotonicTime = .zero
    private var unread: [UInt8] = []
    /// The bytes of the present record that are still to come.
    private var missing: Int = 0
    private var isPaused: Bool = false

    fileprivate init(_ handle: JobHandle) {
        self.handle = handle
        timer = LoopTimer(loop: handle.loop)
    }

    fileprivate var job: String { handle.id }

    /// Connects to the job's root. If there is no root, the channel stays closed.
    fileprivate func connect(through client: ClusterClient) async throws(CoterieError) {
        guard let stream = try await client.dialRoot(of: job, timeout: DirectChannel.timeout) else { return }
        self.stream = stream
        heardAt = handle.loop.now
        stream.onDrain = { [drained] in drained.signal() }
        stream.readGatherMessages(
            limit: GatherLimits.messageBytes, onMessage: { [weak self] in self?.received($0) },
            onEnd: { [weak self] in self?.close() })
        stream.write(GatherMessage.direct(.open(key: handle.job.key)).encoded)
        timer.start(every: DirectChannel.heartbeat) { [weak self] in self?.beat() }
        // Follow the job's changes. That also ends the channel when the caller's credential is revoked.
        handle.follow()
    }

    fileprivate func send(_ input: ArraySlice<UInt8>, as number: Int) async throws(CoterieError) {
        while stream?.isCongested == true { await drained.wait() }
        guard let stream else { throw DirectChannel.closed }
        var rest: ArraySlice<UInt8> = input
        while rest.count > DirectShards.pieceBytes {
            stream.write(GatherMessage.direct(.body(Array(rest.prefix(DirectShards.pieceBytes)))).encoded)
            rest = rest.dropFirst(DirectShards.pieceBytes)
        }
        stream.write(GatherMessage.direct(.shard(number, Array(rest))).encoded)
    }

    /// The next bytes for the client; nil at the end.
    fileprivate func read() async -> [UInt8]? {
        while unread.isEmpty {
            let isCurrent: Bool = !handle.job.state.isTerminal && handle.job.epoch <= epoch ?? .max
            guard stream != nil, isCurrent, (try? handle.checkOpen()) != nil else { return nil }
            await handle.changed.wait()
        }
        if isPaused {
            isPaused = false
            heardAt = handle.loop.now
            stream?.resumeReading()
        }
        defer { unread = [] }
        return unread
    }

    fileprivate func close() {
        stream?.close()
        stream = nil
        timer.close()
        drained.signal()
        handle.changed.signal()
    }

    private func beat() {
        let isSilent: Bool = !isPaused && handle.loop.now - heardAt > DirectChannel.timeout
        guard !isSilent, (try? handle.checkOpen()) != nil else { return close() }
        stream?.write(GatherMessage.alive.encoded)
        if missing == 0, !isPaused { pass([0, 0, 0, 0]) }
    }

    private func received(_ message: GatherMessage) {
        heardAt = handle.loop.now
        switch message {
        case .direct(.opened(let epoch)) where self.epoch == nil:
            self.epoch = epoch
            pass(Call.record(["channel": .string(id)]))
        case .direct(.head(let result)) where missing == 0:
            missing = result.facts.bodyBytes
            let declined: JSONValue = ["declined": JSONValue(result.shard)]
            pass(Call.record(result.state == .cancelled ? declined : Call.head(result, position: 0, run: 1)))
        case .direct(.body(let bytes)) where bytes.count <= missing:
            missing -= bytes.count
            pass(bytes)
        case .alive: break
        default: close()
        }
    }

    private func pass(_ bytes: [UInt8]) {
        unread += bytes
        if unread.count >= WebExchange.bufferBytes, !isPaused {
            isPaused = true
            stream?.pauseReading()
        }
        handle.changed.signal()
    }
}
