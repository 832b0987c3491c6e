// A byte stream with or without encryption. Between nodes it uses TLS with the cluster's key. Unix sockets need no
// encryption, because the kernel identifies the peer.
import EventLoop
import Glibc
import Model
import Security

/// Runs a closure when the last reference to it is gone: see ``SecureStream/whileOpen``.
public final class EndNotice {
    private let end: () -> Void
    public init(_ end: @escaping () -> Void) { self.end = end }
    deinit { end() }
}

/// A connection that is being moved from one event loop to another. Sendable because the first loop has let go of it,
/// and only one loop continues it.
public struct DetachedStream: @unchecked Sendable {
    fileprivate let descriptor: Int32
    fileprivate let tls: TLSSession?
}

/// A stream in both directions on top of a ``ByteStream``. All data written in one turn of the loop leaves in one TLS
/// record and one system call. Confined to its loop. There are no callbacks after `close()`.
public final class SecureStream {
    /// Larger data is encrypted in pieces of this size, which stay in the processor's cache.
    private static let pieceBytes = 256 << 10
    private static let watchInterval: TimeSpan = .seconds(5)

    let loop: EventLoop
    public let stream: ByteStream
    private let tls: TLSSession?
    private var outgoing: [UInt8] = []
    private var flushScheduled = false
    private var established: Bool
    private var closed = false
    private var ended = false
    /// Whether ``shutdown()`` was called. During the handshake, the shutdown is postponed until the handshake
    /// is complete.
    private(set) var saidAll = false
    private var peerWatch: LoopTimer?
    /// Whether the peer has sent nothing yet, or nothing since this side last wrote.
    public private(set) var awaitsAnswer: Bool = true
    /// Set this on a Unix socket to a ``Relay``. Such a socket has no reset, so the relay closes both directions at
    /// once instead.
    public var takesHangUpForReset: Bool = false

    /// The handshake is complete. No data is delivered before. On a plain stream, this is called at once.
    public var onEstablished: (() -> Void)?
    public var onBytes: ((ArraySlice<UInt8>) -> Void)?
    /// On an unencrypted stream, this callback, if set, receives the bytes instead of ``onBytes``, which saves a copy.
    /// The bytes are valid only during the call.
    public var onPlainBytes: ((UnsafeRawBufferPointer) -> Void)?
    /// Receives the peer's first bytes before TLS does. If the callback returns true, it has taken over the connection,
    /// and the bytes are not passed to TLS.
    public var onFirstBytes: ((UnsafeRawBufferPointer) -> Bool)?
    /// The peer will send nothing more.
    public var onEnd: (() -> Void)?
    /// The stream has ended. The error is nil if both sides ended it in an orderly way. Never called after this side's
    /// own ``close()``.
    public var onClose: ((CoterieError?) -> Void)?
    public var onDrain: (() -> Void)?
    /// An object to keep alive as long as the stream is open.
    public var whileOpen: AnyObject?

    public init(loop: EventLoop, stream: ByteStream, tls: TLSSession?) {
        self.loop = loop
        self.stream = stream
        self.tls = tls
        established = tls == nil
    }

    /// Starts the handshake and reading. Set the callbacks first.
    public func start() {
        stream.onBytes = { [weak self] bytes in self?.received(bytes) }
        stream.onEnd = { [weak self] in self?.receivedEnd() }
        stream.onClose = { [weak self] error in
            self?.fail(error.map { CoterieError(.unavailable, "connection lost: \($0)") })
        }
        stream.onDrain = { [weak self] in self?.onDrain?() }
        stream.resumeReading()
        if tls != nil { advance() } else { onEstablished?() }
    }

    public var isEstablished: Bool { established }
    public var isEncrypted: Bool { tls != nil }
    /// The key with which the client at the other end proved who it is; nil without encryption.
    public var shownKey: ShownKey? { tls?.shownKey }
    public var isCongested: Bool { stream.isCongested || outgoing.count > stream.highWater }
    public var queuedBytes: Int { stream.queuedBytes + outgoing.count }

    public func pauseReading() { if !closed { stream.pauseReading() } }
    public func resumeReading() { if !closed { stream.resumeReading() } }

    /// Queues bytes. The data leaves at the end of the loop's turn, or at once if much has gathered. Ignored after
    /// ``shutdown()``.
    public func write(_ bytes: [UInt8]) {
        guard !closed, !saidAll else { return }
        if established, bytes.count >= SecureStream.pieceBytes {
            flush()
            return send(bytes)
        }
        outgoing.append(contentsOf: bytes)
        scheduleFlush()
    }

    /// Queues the bytes of any collection. Slightly slower than the version for arrays.
    public func write(_ bytes: some Collection<UInt8>) {
        guard !closed, !saidAll else { return }
        outgoing.append(contentsOf: bytes)
        scheduleFlush()
    }

    /// Sends bytes without a copy, if the stream is not encrypted and no data is queued.
    func pass(_ bytes: UnsafeRawBufferPointer) {
        guard tls == nil, outgoing.isEmpty else { return write(bytes) }
        awaitsAnswer = true
        if !closed, !saidAll { stream.write(bytes) }
    }

    /// Queues a ``Wire/Frame`` without building a copy of it first.
    func write(frame kind: UInt8, _ channel: UInt32, _ payload: [UInt8]) {
        guard !closed, !saidAll else { return }
        let length = UInt32(payload.count + 5)
        for shift in [UInt32(0), 8, 16, 24] { outgoing.append(UInt8(truncatingIfNeeded: length >> shift)) }
        outgoing.append(kind)
        for shift in [UInt32(0), 8, 16, 24] { outgoing.append(UInt8(truncatingIfNeeded: channel >> shift)) }
        write(payload)
    }

    private func scheduleFlush() {
        if outgoing.count >= 256 << 10 {
            flush()
        } else if !flushScheduled {
            flushScheduled = true
            loop.beforeWaiting { [weak self] in self?.flush() }
        }
    }

    /// Sends the queued data now.
    public func flush() {
        flushScheduled = false
        guard !closed, established, !outgoing.isEmpty else { return }
        let plain = outgoing
        outgoing = []
        send(plain)
    }

    private func send(_ plain: [UInt8]) {
        guard !closed else { return }
        awaitsAnswer = true
        guard let tls else { return stream.write(plain) }
        do {
            for start in stride(from: 0, to: plain.count, by: SecureStream.pieceBytes) {
                try tls.write(plain[start...].prefix(SecureStream.pieceBytes))
                stream.write(tls.pump())
            }
        } catch {
            fail(SecureStream.refusal(error))
        }
    }

    /// Ends this direction. The peer receives the end after the queued data.
    public func shutdown() {
        guard !closed, !saidAll else { return }
        saidAll = true
        if established { finishWriting() }
    }

    /// Like ``shutdown()``, but sends the queued data and the end of the stream in one TCP segment, if possible.
    public func shutDownWithLastBytes() {
        guard !closed, !saidAll else { return }
        guard established else { return shutdown() }
        saidAll = true
        stream.shutDownWithNextBytes {
            flush()
            if !closed { announceEnd() }
        }
    }

    private func finishWriting() {
        flush()
        guard !closed else { return }
        announceEnd()
        stream.shutdown()
    }

    /// Announces the end within TLS. Without that, the peer must assume that an attacker has cut the connection.
    private func announceEnd() {
        guard let tls, established else { return }
        tls.shutdown()
        let bytes = tls.pump()
        if !bytes.isEmpty { stream.write(bytes) }
    }

    public func close() {
        guard !closed else { return }
        flush()
        guard !closed else { return }
        announceEnd()
        closed = true
        clear()
        stream.close()
    }

    /// Closes the stream with a reset. Data that the peer has not acknowledged is lost.
    func reset() {
        guard !closed else { return }
        closed = true
        clear()
        stream.resetOnClose()
        stream.close()
    }

    /// Whether the peer has reset the connection instead of ending it. Ask this in ``onEnd``.
    public var wasReset: Bool {
        guard tls == nil else { return false }
        return stream.endedWithReset(afterShutdown: saidAll) || takesHangUpForReset && !saidAll && stream.isHungUp
    }

    /// Cuts the stream when the peer's host has been silent for a minute, or once `isGivenUp` returns true. The first
    /// check comes after some seconds, so a short connection costs no system call.
    public func watchPeer(isGivenUp: (() -> Bool)? = nil) {
        guard !closed else { return }
        peerWatch?.close()
        let timer = LoopTimer(loop: loop)
        peerWatch = timer
        var isProbing = false
        timer.start(every: SecureStream.watchInterval) { [weak self, weak timer] in
            // After the peer's end, the other side of a relay may take as long as it likes to read the last bytes.
            guard let self, !ended else {
                timer?.close()
                return
            }
            if !isProbing {
                if isGivenUp == nil, stream.peerAddress?.isLoopback ?? true {
                    timer?.close()
                    return
                }
                stream.probeSilence()
                isProbing = true
            }
            if isGivenUp?() == true {
                cut(CoterieError(.unavailable, "connection lost: the pod's node is down"))
            } else if stream.isUnanswered {
                cut(CoterieError(.unavailable, "connection lost: the peer's host does not answer"))
            }
        }
    }

    /// Gives up the connection so that another loop can continue it. If unsent data remains, this closes the connection
    /// and returns nil.
    public func detach() -> DetachedStream? {
        flush()
        let isQuiet = !closed && established && queuedBytes == 0
        let copy: Int32 = isQuiet ? stream.descriptor.map { fcntl($0, F_DUPFD_CLOEXEC, 3) } ?? -1 : -1
        closed = true
        clear()
        stream.close()
        return copy < 0 ? nil : DetachedStream(descriptor: copy, tls: tls)
    }

    /// Continues a connection that another loop has detached.
    public convenience init(loop: EventLoop, continuing detached: DetachedStream) throws(UVError) {
        self.init(
            loop: loop, stream: try ByteStream.adopt(loop: loop, descriptor: detached.descriptor), tls: detached.tls)
        established = true
    }

    /// Ends the stream as if the connection had broken: ``onClose`` is called, unlike after ``close()``.
    public func cut(_ error: CoterieError) { fail(error) }

    private func received(_ bytes: UnsafeRawBufferPointer) {
        awaitsAnswer = false
        guard let tls else {
            if let onPlainBytes { onPlainBytes(bytes) } else { onBytes?(Array(bytes)[...]) }
            return
        }
        if let onFirstBytes {
            self.onFirstBytes = nil
            if onFirstBytes(bytes) { return }
        }
        tls.feed(bytes)
        advance()
    }

    private func advance() {
        guard let tls, !closed else { return }
        do {
            let plain = try tls.step()
            let out = tls.pump()
            if !out.isEmpty { stream.write(out) }
            if !established && tls.isEstablished {
                established = true
                onEstablished?()
                if saidAll && !closed { finishWriting() } else if !closed { flush() }
            }
            if !plain.isEmpty && !closed { onBytes?(plain[...]) }
            if tls.isClosed && !closed { receivedEnd() }
        } catch {
            // There may be an alert that tells the peer why it was refused.
            let out = tls.pump()
            if !out.isEmpty { stream.write(out) }
            fail(SecureStream.refusal(error))
        }
    }

    private static func refusal(_ error: any Error) -> CoterieError {
        switch error as? SecurityError {
        case .wrongKey:
            CoterieError(
                .notAllowed, "\(SecurityError.wrongKey)",
                hint: "use the key of this cluster, which may have been replaced: copy keys/cluster.key of a node")
        case .handshake:
            CoterieError(.notAllowed, "TLS handshake refused: \(error)", hint: "does the peer have the cluster's key?")
        default: CoterieError(.unavailable, "TLS: \(error)")
        }
    }

    private func receivedEnd() {
        guard !closed, !ended else { return }
        ended = true
        if !established {
            // Report the peer as unavailable, and not as having another key. A key mismatch is announced by a TLS
            // alert, so a silent close more likely means that the peer's process has just died.
            fail(CoterieError(.unavailable, "the peer closed the connection during the handshake"))
        } else if let tls, !tls.isClosed {
            // The TCP stream ended without TLS's `close_notify`. Treat that as an error, so that an attacker who cuts a
            // connection cannot pass off truncated data as complete.
            fail(CoterieError(.unavailable, "the connection was cut: the peer has not said that it was at its end"))
        } else {
            onEnd?()
        }
    }

    private func fail(_ error: CoterieError?) {
        guard !closed else { return }
        closed = true
        let report = onClose
        let kept = whileOpen
        clear()
        stream.close()
        // Release `whileOpen` only after `onClose` has run, because that object may be the callback's receiver.
        withExtendedLifetime(kept) { report?(error) }
    }

    private func clear() {
        peerWatch.take()?.close()
        onEstablished = nil
        onBytes = nil
        onPlainBytes = nil
        onFirstBytes = nil
        onEnd = nil
        onClose = nil
        onDrain = nil
        whileOpen = nil
    }
}
