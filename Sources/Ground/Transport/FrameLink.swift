// Sends and receives frames over a secure stream. A client can also ask the node to connect it to a service, after
// which the same connection carries raw bytes instead of frames.
import EventLoop
import Model
import Wire

/// A connection that carries ``Wire/Frame``s. Owns its ``SecureStream``.
public final class FrameLink {
    public let stream: SecureStream
    /// Maximum number of bytes that may arrive while no `onFrame` handler is set.
    static let unheardBytes = 256 << 10
    /// A frame's length, kind and channel.
    private static let headBytes: Int = 9
    private var decoder: FrameDecoder
    private var raw = false
    /// The bytes of all frames since the link began, including a frame that has only partly arrived.
    public private(set) var sentBytes: Int = 0
    public private(set) var receivedBytes: Int = 0

    public var onEstablished: (() -> Void)?
    public var onFrame: ((Frame) -> Void)?
    /// Called when bytes have arrived, after the frames that they complete.
    public var onArrival: (() -> Void)?
    /// The connection has ended. The error is nil after an orderly end. Called once, and never after this side's own
    /// ``close()``.
    public var onClose: ((CoterieError?) -> Void)?

    public init(_ stream: SecureStream, frameLimit: Int = Limits.frameBytes) {
        self.stream = stream
        decoder = FrameDecoder(limit: frameLimit)
    }

    /// Sets the maximum size of frames from now on. The limit is low at first, because an unknown peer should not fill
    /// the memory before it has identified itself.
    public func raiseFrameLimit(to limit: Int) { decoder.limit = limit }

    /// - Parameter avoidsCopies: saves one copy of the received bytes on an unencrypted link. Use it for bulk data, and
    ///   only on a link that never becomes a raw stream.
    public func start(avoidsCopies: Bool = false) {
        stream.onEstablished = { [weak self] in self?.onEstablished?() }
        stream.onBytes = { [weak self] bytes in bytes.withUnsafeBytes { self?.received($0) } }
        if avoidsCopies { stream.onPlainBytes = { [weak self] bytes in self?.received(bytes) } }
        stream.onEnd = { [weak self] in self?.finish(nil) }
        stream.onClose = { [weak self] error in self?.finish(error) }
        stream.start()
    }

    public func send(kind: UInt8, channel: UInt32 = 0, payload: [UInt8] = []) {
        sentBytes += FrameLink.headBytes + payload.count
        stream.write(frame: kind, channel, payload)
    }

    public func close() {
        onFrame = nil
        onArrival = nil
        onClose = nil
        onEstablished = nil
        stream.close()
    }

    /// Continues the connection as a raw stream without frames. Returns the stream, and the bytes that arrived after
    /// the last frame. The caller must set the stream's callbacks.
    public func becomeRaw() -> (stream: SecureStream, pending: [UInt8]) {
        raw = true
        onFrame = nil
        onArrival = nil
        onClose = nil
        return (stream, decoder.takePending())
    }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        receivedBytes += bytes.count
        decoder.feed(raw: bytes)
        do {
            while !raw, let onFrame, let frame = try decoder.next() { onFrame(frame) }
        } catch {
            finish(CoterieError(.badInput, "malformed frame: \(error)"))
        }
        // `onFrame` is nil while a client waits to be connected to a service, so its bytes pile up in the decoder. Such
        // a client has no reason to send much, so limit the pile.
        if !raw, onFrame == nil, decoder.pendingBytes > FrameLink.unheardBytes {
            finish(CoterieError(.badInput, "more than \(FrameLink.unheardBytes) bytes before the service answered"))
        }
        onArrival?()
    }

    private func finish(_ error: CoterieError?) {
        let report = onClose
        close()
        report?(error)
    }
}
