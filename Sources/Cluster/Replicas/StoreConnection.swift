// The serving end of one stream of requests to a store of job data or logs: see ``Protocol/StoreProtocol``.
import Client
import EventLoop
import Model
import Protocol
import Transport
import Wire

/// A limit on the streams that one client has open to a store.
public struct StreamQuota: Equatable {
    let client: AnyHashable
    let streams: Int

    public init(client: some Hashable, streams: Int) { (self.client, self.streams) = (client, streams) }
}

/// Answers the requests of one stream. Confined to the store's loop.
public protocol StoreSession {
    /// Nil if the client may open any number of streams.
    var quota: StreamQuota? { get }
    func answer(_ request: [UInt8], attachment: Payload) async throws(CoterieError) -> Payload
}

final class StoreConnection<Session: StoreSession> {
    let session: Session
    private(set) var isClosed = false
    private let loop: EventLoop
    private let stream: SecureStream
    private let link: FrameLink
    private let store: StoreProtocol
    private var active = 0
    private var waiting = FIFO<(frame: Frame, attachment: Frame?)>()
    /// Bulk data that has arrived in a frame of its own, kept until the request to which it belongs follows.
    private var attachment: Frame?
    private var confirmedBytes: Int = 0

    init(_ stream: SecureStream, loop: EventLoop, speaking store: StoreProtocol, session: Session) {
        self.stream = stream
        self.loop = loop
        self.store = store
        self.session = session
        link = FrameLink(stream, frameLimit: store.frameBytes)
        link.onFrame = { [weak self] frame in
            guard let self else { return }
            guard frame.kind != FrameKind.presenceAsk.rawValue else { return confirmOften() }
            guard frame.kind != FrameKind.item.rawValue, frame.kind != StoreProtocol.compressedKind else {
                return attachment = frame
            }
            waiting.append((frame, attachment))
            attachment = nil
            advance()
        }
        link.onClose = { [weak self] _ in self?.close() }
        stream.onDrain = { [weak self] in
            self?.advance()
            self?.link.onArrival?()
        }
        link.start(avoidsCopies: true)
        link.send(kind: FrameKind.connected.rawValue)
        if store.compresses { beat() }
    }

    func close() {
        isClosed = true
        link.close()
    }

    /// Shows the client that the node is alive, and how much of its requests has arrived.
    func beat() {
        guard !stream.isCongested else { return }
        confirmedBytes = link.receivedBytes
        link.send(
            kind: FrameKind.present.rawValue, channel: Confirmations.channel(confirming: confirmedBytes),
            payload: store.compresses ? [StoreProtocol.compressedKind] : [])
    }

    private func confirmOften() {
        link.onArrival = { [weak self] in
            if let self, link.receivedBytes - confirmedBytes >= Confirmations.stepBytes { beat() }
        }
    }

    private func serve(_ request: Frame, attachment: Frame?) async throws(CoterieError) {
        let compresses: Bool = store.compresses && request.channel & StoreProtocol.compressionBit != 0
        // A client that asks for compression has tried it on its own data.
        var payload = Payload(attachment?.payload ?? [], packing: compresses ? .useless : .untried)
        if attachment?.kind == StoreProtocol.compressedKind {
            payload = try await Payload.expanding(payload.bytes, limit: store.frameBytes, on: loop)
        }
        let answer: Payload = try await session.answer(request.payload, attachment: payload)
        if compresses, let packed = await answer.packed(on: loop).frame {
            return link.send(kind: StoreProtocol.compressedKind, channel: request.channel, payload: packed)
        }
        link.send(kind: FrameKind.response.rawValue, channel: request.channel, payload: answer.bytes)
    }

    private func advance() {
        while !isClosed, active < store.concurrency, !stream.isCongested, let (frame, attachment) = waiting.popFirst() {
            active += 1
            loop.spawn { [self] in
                do throws(CoterieError) { try await serve(frame, attachment: attachment) } catch {
                    link.send(kind: FrameKind.refused.rawValue, channel: frame.channel, payload: error.encoded)
                }
                active -= 1
                advance()
            }
        }
        if waiting.isEmpty { stream.resumeReading() } else { stream.pauseReading() }
    }
}
