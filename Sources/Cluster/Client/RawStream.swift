// A stream of bytes between two services of the cluster.
import EventLoop
import Glibc
import Model
import Transport

/// A byte stream in both directions, with back-pressure and half-close. Bytes that arrive before anyone reads are
/// buffered; at a limit, reading from the network pauses. Confined to its loop.
///
/// Read with call-backs (``start(onBytes:onEnd:onClose:)``), or pass the stream on (``release()``).
public final class RawStream {
    /// Number of unread bytes at which reading from the network pauses.
    static let bufferLimit = 256 << 10

    private let loop: EventLoop
    private let stream: SecureStream
    private var wasReleased = false
    private var buffer: [UInt8]
    private var hasEnded = false
    private var isGone = false
    private var failure: CoterieError?
    private var isPaused = false
    private var bytesHandler: ((ArraySlice<UInt8>) -> Void)?
    private var endHandler: (() -> Void)?
    private var closeHandler: ((CoterieError?) -> Void)?
    /// Called after congestion, when the queued bytes have been sent.
    public var onDrain: (() -> Void)?
    /// The node through which the stream was dialled.
    public internal(set) var node: NodeID?

    /// `pending` holds bytes of the stream that arrived together with the last frame before it.
    public init(loop: EventLoop, _ stream: SecureStream, pending: [UInt8]) {
        self.loop = loop
        self.stream = stream
        buffer = pending
        stream.onBytes = { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in self?.ended() }
        stream.onClose = { [weak self] error in self?.gone(error) }
        stream.onDrain = { [weak self] in self?.onDrain?() }
    }

    deinit { if !wasReleased { stream.close() } }

    /// Whether the other end may be on another machine. Only a node's own sockets are not encrypted; any other local
    /// socket may be the ssh relay or a forwarded port, unless the caller knows the route to be direct.
    func mayLeaveMachine(isDirect: Bool) -> Bool {
        guard stream.isEncrypted, isDirect, let peer = stream.stream.peerAddress else { return stream.isEncrypted }
        return !peer.isLoopback && peer.host != stream.stream.localAddress?.host
    }

    /// The other end, if TCP leads straight to another machine. Nil for a Unix socket, and for a port of this machine,
    /// which may be a tunnel.
    var directPeer: (address: SocketAddress, roundTrip: TimeSpan)? {
        guard let peer = stream.stream.peerAddress, !peer.isUnix, mayLeaveMachine(isDirect: true),
            let descriptor = stream.stream.descriptor
        else { return nil }
        var info: tcp_info = tcp_info()
        var size: socklen_t = socklen_t(MemoryLayout<tcp_info>.size)
        guard getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &size) == 0 else { return nil }
        return (peer, .microseconds(Int64(info.tcpi_rtt)))
    }

    // MARK: - Writing

    public var isCongested: Bool { stream.isCongested }

    /// Queues bytes, without any limit: check ``isCongested``.
    public func write(_ bytes: some Collection<UInt8>) { if !isGone { stream.write(bytes) } }

    /// Like ``write(_:)``, but faster for large arrays.
    public func write(whole bytes: [UInt8]) { if !isGone { stream.write(bytes) } }

    /// Closes the sending side. The peer sees the end after the queued bytes.
    public func shutdown() { if !isGone { stream.shutdown() } }

    /// Closes the stream. No call-back follows.
    public func close() {
        guard !isGone else { return }
        isGone = true
        bytesHandler = nil
        endHandler = nil
        closeHandler = nil
        onDrain = nil
        buffer = []
        stream.close()
    }

    // MARK: - Reading

    /// Delivers bytes to call-backs from now on, beginning with the buffered ones, in the next turn of the loop at the
    /// earliest. `onClose` is called once, with nil after an orderly end, but not after ``close()``.
    public func start(
        onBytes: @escaping (ArraySlice<UInt8>) -> Void, onEnd: @escaping () -> Void,
        onClose: @escaping (CoterieError?) -> Void
    ) {
        bytesHandler = onBytes
        endHandler = onEnd
        closeHandler = onClose
        loop.beforeWaiting { [weak self] in self?.deliver() }
    }

    /// Like ``start(onBytes:onEnd:onClose:)``, but bytes are not copied, and are valid only during the call.
    public func startBorrowing(
        onBytes: @escaping (UnsafeRawBufferPointer) -> Void, onEnd: @escaping () -> Void,
        onClose: @escaping (CoterieError?) -> Void
    ) {
        start(onBytes: { $0.withUnsafeBytes(onBytes) }, onEnd: onEnd, onClose: onClose)
        stream.onPlainBytes = { [weak self] bytes in
            if self?.buffer.isEmpty == true { onBytes(bytes) } else { self?.received(ArraySlice(bytes)) }
        }
    }

    public func pauseReading() {
        isPaused = true
        if !isGone { stream.pauseReading() }
    }

    public func resumeReading() { resumeIfPaused() }

    /// Hands the underlying stream to the caller, for example for a ``Transport/Relay``, together with the unread
    /// bytes. Call this right when the stream is received, before its end can arrive.
    public func release() -> (stream: SecureStream, pending: [UInt8]) {
        wasReleased = true
        isGone = true
        stream.onBytes = nil
        stream.onEnd = nil
        stream.onClose = nil
        stream.onDrain = nil
        defer { buffer = [] }
        return (stream, buffer)
    }

    // MARK: - Events of the underlying stream

    private func received(_ bytes: ArraySlice<UInt8>) {
        if let bytesHandler, buffer.isEmpty { return bytesHandler(bytes) }
        buffer.append(contentsOf: bytes)
        if buffer.count >= RawStream.bufferLimit { pauseReading() }
    }

    private func deliver() {
        guard !isGone || failure != nil || hasEnded || !buffer.isEmpty else { return }
        if !buffer.isEmpty, let bytesHandler {
            let bytes = buffer
            buffer = []
            bytesHandler(bytes[...])
        }
        resumeIfPaused()
        if hasEnded, let endHandler {
            self.endHandler = nil
            endHandler()
        }
        if isGone, let closeHandler {
            self.closeHandler = nil
            closeHandler(failure)
        }
    }

    private func ended() {
        hasEnded = true
        if bytesHandler != nil { deliver() }
    }

    private func gone(_ error: CoterieError?) {
        isGone = true
        failure = error
        if bytesHandler != nil { deliver() }
    }

    private func resumeIfPaused() {
        guard isPaused else { return }
        isPaused = false
        if !isGone { stream.resumeReading() }
    }
}
