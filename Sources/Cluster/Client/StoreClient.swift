// Requests to a store of job data or logs, several at a time on one stream. The stream is opened when it is needed.
import EventLoop
import Model
import Protocol
import Transport
import Wire

public final class StoreClient {
    /// How long the store may send nothing before the stream counts as broken. A working node sends a `present` frame
    /// every second.
    static let silence = TimeSpan.seconds(5)
    /// While this much of an answer is here, the node's confirmations wait behind its rest, and cannot pace an upload.
    private static let longAnswerBytes: Int = 64 << 10

    /// Over a longer round trip, each of several streams needs so long to gain speed that one stream is quicker.
    private static let nearRoundTrip: TimeSpan = .milliseconds(20)

    private struct Pending {
        var deadline: MonotonicTime
        /// How many bytes of the stream the node must receive to have the whole request.
        var endByte: Int
        var onArrival: (() -> Void)?
        var continuation: CheckedContinuation<Result<Frame, CoterieError>, Never>
    }

    /// The node's address, if the stream leads straight to another machine nearby, through no relay or tunnel.
    package private(set) var nearAddress: SocketAddress?
    /// Whether an upload leaves room for other connections in the same tunnel: see ``Transport/UploadWindow``.
    package var limitsUploads: Bool = true
    private let loop: EventLoop
    private let client: ClusterClient
    private let service: String
    private let streams: StoreProtocol
    private let timeout: TimeSpan
    private let timer: LoopTimer
    private var stream: RawStream?
    private var upload: PacedUpload?
    /// Whether the node was asked for frequent confirmations, by which the upload is paced.
    private var isPaced: Bool = false
    private var dialling: LoopFuture<Void>?
    private var decoder: FrameDecoder
    private var pending: [UInt32: Pending] = [:]
    private var next: UInt32 = 0
    private var lastHeard: MonotonicTime
    private var isClosed = false
    private var isRemote: Bool = false
    /// Whether the store has announced that it accepts compressed attachments.
    private var canCompress = false
    private let heard: LoopCondition = LoopCondition()

    /// - Parameter timeout: the longest time for one request, once it has arrived or has stopped arriving.
    public init(
        loop: EventLoop, client: ClusterClient, service: String, speaking streams: StoreProtocol, timeout: TimeSpan
    ) {
        self.loop = loop
        self.client = client
        self.service = service
        self.timeout = timeout
        (self.streams, decoder) = (streams, FrameDecoder(limit: streams.frameBytes))
        timer = LoopTimer(loop: loop)
        lastHeard = loop.now
    }

    /// Begins to open the stream, unless it is open. Every request does that too.
    public func open() {
        guard stream == nil, dialling == nil else { return }
        dialling = LoopFuture(on: loop) { () throws(CoterieError) in try await self.dial() }
    }

    nonisolated(nonsending) package func awaitOpen() async throws(CoterieError) {
        open()
        try await dialling?.value()
    }

    /// The node at the other end of the open stream.
    package var node: NodeID? { stream?.node }

    /// Whether the stream is open, and the node's heartbeats arrive.
    package var isResponsive: Bool { stream != nil && loop.now - lastHeard < StoreClient.silence / 2 }

    /// Sends a request and returns the answer. Throws `unavailable` if the stream breaks; the request may then have
    /// been carried out.
    nonisolated(nonsending) public func send(_ request: [UInt8], attachment: [UInt8] = []) async throws(CoterieError)
        -> [UInt8]
    {
        try await exchange(request, attachment: Payload(attachment)).bytes
    }

    /// Like ``send(_:attachment:)``, but keeps compressed forms.
    /// - Parameter onArrival: called if the node confirms nearly all of the attachment before it answers.
    nonisolated(nonsending) public func exchange(
        _ request: [UInt8], attachment: Payload, onArrival: (() -> Void)? = nil
    ) async throws(CoterieError) -> Payload {
        try await awaitOpen()
        guard let stream, let upload else { throw broken("is closed") }
        let compresses: Bool = streams.compresses && isRemote
        let packed: [UInt8]? = canCompress && compresses ? await attachment.packed(on: loop).frame : nil
        guard stream === self.stream else { throw broken("was lost") }
        next = (next + 1) % StoreProtocol.compressionBit
        let channel: UInt32 = compresses ? next | StoreProtocol.compressionBit : next
        let sent: [UInt8] = packed ?? attachment.bytes
        var head = ByteWriter()
        if !sent.isEmpty {
            head.u32(UInt32(5 + sent.count))
            head.u8(packed == nil ? FrameKind.item.rawValue : StoreProtocol.compressedKind)
            head.u32(channel)
            upload.write(head.take(), now: loop.now)
            upload.write(sent, now: loop.now)
        }
        Frame(kind: FrameKind.request.rawValue, channel: channel, payload: request).encode(into: &head)
        upload.write(head.bytes, now: loop.now)
        if pending.isEmpty {
            lastHeard = loop.now
            timer.start(every: .milliseconds(500)) { [weak self] in self?.checkDeadlines() }
        }
        let answer: Frame = try await withCheckedContinuation {
            pending[channel] = Pending(
                deadline: loop.now + timeout, endByte: upload.writtenBytes, onArrival: onArrival, continuation: $0)
        }.get()
        guard answer.kind == StoreProtocol.compressedKind else {
            return Payload(answer.payload, packing: compresses && canCompress ? .useless : .untried)
        }
        return try await Payload.expanding(answer.payload, limit: streams.frameBytes, on: loop)
    }

    private func dial() async throws(CoterieError) {
        defer { dialling = nil }
        guard !isClosed else { return }
        let failure: CoterieError? = await withCheckedContinuation { continuation in
            client.dial(service, timeout: min(timeout / 10, .seconds(5))) { [self] result in
                switch result {
                case .success(let stream):
                    if isClosed { stream.close() } else { opened(stream) }
                    continuation.resume(returning: nil)
                case .failure(let error): continuation.resume(returning: error)
                }
            }
        }
        if let failure { throw failure }
        // The store's first frame says whether it takes compressed data. Stores that predate compression send it late.
        if isRemote, streams.compresses, !canCompress { await heard.wait(atMost: .milliseconds(20), on: loop) }
    }

    private func opened(_ stream: RawStream) {
        (self.stream, canCompress) = (stream, false)
        (upload, isPaced) = (PacedUpload(to: stream), false)
        isRemote = stream.mayLeaveMachine(isDirect: client.hasDirectRoutes)
        nearAddress = stream.directPeer.flatMap { $0.roundTrip <= StoreClient.nearRoundTrip ? $0.address : nil }
        decoder = FrameDecoder(limit: streams.frameBytes)
        stream.startBorrowing(
            onBytes: { [weak self] in self?.received($0) }, onEnd: { [weak self] in self?.interrupt("was closed") },
            onClose: { [weak self] _ in self?.interrupt("was lost") })
    }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        lastHeard = loop.now
        decoder.feed(raw: bytes)
        do throws(WireError) {
            while let frame = try decoder.next() {
                guard frame.kind != FrameKind.present.rawValue else {
                    canCompress = frame.payload == [StoreProtocol.compressedKind]
                    confirmed(channel: frame.channel)
                    heard.signal()
                    continue
                }
                let answer: Result<Frame, CoterieError> =
                    frame.kind == FrameKind.response.rawValue || frame.kind == StoreProtocol.compressedKind
                    ? .success(frame)
                    : .failure(
                        try CoterieError(payload: frame.payload))
                // On a user's slow link, a request waits behind the data of the others.
                if client.lastOutage != nil {
                    for channel in pending.keys { pending[channel]?.deadline = loop.now + timeout }
                }
                pending.removeValue(forKey: frame.channel)?.continuation.resume(returning: answer)
            }
        } catch {
            interrupt("carried a malformed reply")
        }
        upload?.isLimited = limitsUploads && isPaced && decoder.pendingBytes < StoreClient.longAnswerBytes
        upload?.send(now: loop.now)
    }

    private func confirmed(channel: UInt32) {
        guard isRemote, !client.hasDirectRoutes, let upload, let more = upload.confirm(channel: channel, now: loop.now)
        else { return }
        if !isPaced {
            isPaced = true
            upload.write(Frame(kind: FrameKind.presenceAsk.rawValue, channel: 0, payload: []).encoded, now: loop.now)
        }
        // A confirmation may be one byte short.
        for (channel, request) in pending where more > 0 && request.endByte > upload.confirmedBytes + 1 {
            pending[channel]?.deadline = loop.now + timeout
        }
        // The end of a request is confirmed only with the next heartbeat.
        for (channel, request) in pending where request.endByte <= upload.confirmedBytes + Confirmations.stepBytes {
            pending[channel]?.onArrival = nil
            request.onArrival?()
        }
    }

    private func checkDeadlines() {
        if pending.isEmpty {
            timer.stop()
        } else if loop.now - lastHeard > StoreClient.silence
            || pending.values.contains(where: { $0.deadline < loop.now })
        {
            interrupt("timed out")
        }
    }

    private func broken(_ what: String) -> CoterieError {
        CoterieError(.unavailable, "the connection to the \(streams.name) \(what)").caused(
            by: client.lastOutage == nil ? nil : .connectionLost)
    }

    /// Closes the stream and fails the open requests. The next request opens a new stream.
    private func interrupt(_ what: String) {
        stream?.close()
        (stream, upload) = (nil, nil)
        let open = pending.values
        pending = [:]
        for request in open { request.continuation.resume(returning: .failure(broken(what))) }
    }

    public func close() {
        isClosed = true
        timer.close()
        interrupt("was closed")
    }
}
