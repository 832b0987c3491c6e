// Connected streams: TCP connections, Unix sockets and pipes.
import CPlatform
import CUV
import Glibc
import Model

/// A connected stream on the loop.
///
///     ByteStream.connect(loop: loop, to: address, timeout: .seconds(1)) { result in
///         guard case .success(let stream) = result else { return }
///         stream.onBytes = { bytes in … }
///         stream.onClose = { error in … }
///         stream.resumeReading()                    // a new stream does not read
///         stream.write("hello".utf8)
///     }
///
/// A stream closes once: by ``close()``, by an error, or when both directions have ended. After that there are no more
/// callbacks. The loop keeps the stream alive until then.
///
/// A pipe has only one direction; the other one counts as ended. So the reading end closes itself after ``onEnd``. The
/// writing end closes after ``shutdown()``, when all data has left, and that is how the reader learns of the end.
///
/// Back-pressure: ``write(_:)`` accepts any amount of data. A writer should check ``isCongested``, and continue at
/// ``onDrain``.
public final class ByteStream: LoopHandleOwner {
    private enum Box {
        case tcp(HandleBox<uv_tcp_t, ByteStream>)
        case pipe(HandleBox<uv_pipe_t, ByteStream>)
    }

    let loop: EventLoop
    private let box: Box
    /// Whether shutdown(2) works here. Pipes do not support it.
    private let isSocket: Bool
    private var isReading = false
    private var isResting = false
    private var hasEnded = false
    private var hasShutDown = false
    private var isShuttingDown = false
    private var needsDrain = false
    public private(set) var isClosed = false
    /// Number of bytes written by the user that the kernel has not accepted yet.
    public private(set) var queuedBytes = 0

    /// With more queued bytes than this, a writer should pause.
    public var highWater = 1 << 20
    /// ``onDrain`` is called when the queue shrinks to this size.
    public var lowWater = 256 << 10 {
        didSet { if queuedBytes > lowWater { needsDrain = true } }
    }

    /// If true, the stream shares a read budget in each iteration of the loop with all other such streams: see
    /// ``ReadingTurns``. Set it for streams that relay unbounded amounts of data, so that they do not starve other
    /// work.
    public var sharesTurns = false

    /// Bytes have arrived. The buffer is valid only during the call.
    public var onBytes: ((UnsafeRawBufferPointer) -> Void)?
    /// The peer will send nothing more.
    public var onEnd: (() -> Void)?
    /// The stream has closed: with an error, or with nil because both directions have ended. Not called after
    /// ``close()``.
    public var onClose: ((UVError?) -> Void)?
    public var onDrain: (() -> Void)?

    private init(loop: EventLoop, box: Box, reads: Bool = true, writes: Bool = true, isSocket: Bool = true) {
        self.loop = loop
        self.box = box
        self.isSocket = isSocket
        hasEnded = !reads
        hasShutDown = !writes
        switch box {
        case .tcp(let box): box.attach(self)
        case .pipe(let box): box.attach(self)
        }
    }

    static func unconnectedTCP(_ loop: EventLoop) throws(UVError) -> ByteStream {
        ByteStream(loop: loop, box: .tcp(try HandleBox(loop) { uv_tcp_init($0, $1) }))
    }

    private static func unconnectedTCP(_ loop: EventLoop, _ socket: Int32) throws(UVError) -> ByteStream {
        let stream: ByteStream
        do throws(UVError) { stream = try unconnectedTCP(loop) } catch {
            Glibc.close(socket)
            throw error
        }
        guard case .tcp(let box) = stream.box, uv_tcp_open(box.raw, socket) >= 0 else {
            Glibc.close(socket)
            stream.close()
            throw .invalid
        }
        return stream
    }

    static func unconnectedPipe(_ loop: EventLoop) throws(UVError) -> ByteStream {
        ByteStream(loop: loop, box: .pipe(try HandleBox(loop) { uv_pipe_init($0, $1, 0) }))
    }

    /// Takes ownership of a connected descriptor: a stream socket, one end of a pipe, or a terminal. Anything else
    /// fails with `EINVAL`. The descriptor is closed with the stream, and also if this fails.
    public static func adopt(loop: EventLoop, descriptor: Int32) throws(UVError) -> ByteStream {
        let stream: ByteStream
        let status: Int32
        do throws(UVError) {
            switch try DescriptorKind(of: descriptor) {
            case .tcp: stream = try unconnectedTCP(loop)
            case .unix: stream = try unconnectedPipe(loop)
            case .pipe(let reads, let writes):
                let box: HandleBox<uv_pipe_t, ByteStream> = try HandleBox(loop) { uv_pipe_init($0, $1, 0) }
                stream = ByteStream(loop: loop, box: .pipe(box), reads: reads, writes: writes, isSocket: false)
            }
        } catch {
            Glibc.close(descriptor)
            throw error
        }
        switch stream.box {
        case .tcp(let box): status = uv_tcp_open(box.raw, descriptor)
        case .pipe(let box): status = uv_pipe_open(box.raw, descriptor)
        }
        guard status >= 0 else {
            Glibc.close(descriptor)
            stream.close()
            throw UVError(code: status)
        }
        stream.connected()
        return stream
    }

    var raw: UnsafeMutablePointer<uv_stream_t> {
        switch box {
        case .tcp(let box): box.raw.up()
        case .pipe(let box): box.raw.up()
        }
    }

    private static func owner(_ pointer: UnsafeMutableRawPointer?) -> ByteStream? {
        // TCP and pipe handles store their context pointer at the same offset.
        HandleBox<uv_stream_t, ByteStream>.owner(pointer)
    }

    func connected() {
        guard case .tcp(let box) = box else { return }
        uv_tcp_nodelay(box.raw, 1)
        // Use the congestion control "reno" on loopback. Some systems default to BBR, which paces packets with a timer.
        // Loopback has no congestion, and those timers were measured to cost a cluster on one machine 15 % of its
        // commit rate.
        guard let descriptor, peerAddress?.isLoopback ?? false else { return }
        _ = "reno".withCString { setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_CONGESTION, $0, 4) }
    }

    // MARK: - Connecting

    /// Connects to an address. `then` is called once, on the loop, and never during this call. After the timeout it
    /// gets `ETIMEDOUT`, and a connection that is established later is closed.
    ///
    /// If `socket` is given, that unconnected TCP socket is used instead of a new one. For example, a socket that was
    /// created in a pod's network namespace can reach addresses in that pod. The socket is closed with the stream, and
    /// also if this fails.
    public static func connect(
        loop: EventLoop, to address: SocketAddress, from socket: Int32? = nil, timeout: TimeSpan,
        then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        let attempt: Connecting
        do throws(UVError) {
            if let socket {
                attempt = Connecting(try unconnectedTCP(loop, socket), then)
            } else if case .unix = address.host {
                attempt = Connecting(try unconnectedPipe(loop), then)
            } else {
                attempt = Connecting(try unconnectedTCP(loop), then)
            }
        } catch {
            loop.beforeWaiting { then(.failure(error)) }
            return
        }
        attempt.start(address, timeout: timeout)
    }

    private final class Connecting {
        private let stream: ByteStream
        private var then: ((Result<ByteStream, UVError>) -> Void)?
        private let timer: LoopTimer

        init(_ stream: ByteStream, _ then: @escaping (Result<ByteStream, UVError>) -> Void) {
            self.stream = stream
            self.then = then
            timer = LoopTimer(loop: stream.loop)
        }

        func start(_ address: SocketAddress, timeout: TimeSpan) {
            timer.start(after: timeout) { self.finish(UV_ETIMEDOUT.rawValue) }
            let request = UnsafeMutablePointer<uv_connect_t>.allocate(capacity: 1)
            request.pointee.data = Unmanaged.passRetained(self).toOpaque()
            let callback: uv_connect_cb = { request, status in
                guard let request, let data = request.pointee.data else { return }
                TurnMeter.of(request.pointee.handle?.pointee.loop)?.begin()
                let attempt = Unmanaged<Connecting>.fromOpaque(data).takeRetainedValue()
                request.deallocate()
                attempt.finish(status)
            }
            var status: Int32 = 0
            switch stream.box {
            case .tcp(let box):
                status =
                    address.withSystemAddress { uv_tcp_connect(request, box.raw, $0, callback) } ?? UV_EINVAL.rawValue
            case .pipe(let box):
                guard case .unix(let path) = address.host else { break }
                do throws(UVError) {
                    try checkSocketPath(path)
                    uv_pipe_connect(request, box.raw, path, callback)
                } catch {
                    status = error.code
                }
            }
            guard status < 0 else { return }
            Unmanaged.passUnretained(self).release()
            request.deallocate()
            // Report the error from the loop, never during the caller's own call.
            stream.loop.beforeWaiting { self.finish(status) }
        }

        private func finish(_ status: Int32) {
            guard let then else { return }
            self.then = nil
            timer.close()
            // When connecting to a port of this machine on which nobody listens, the kernel may choose the same port
            // for this end, and connect the socket to itself (TCP's simultaneous open). There would never be an answer,
            // and the port would stay occupied.
            let isSelf = status >= 0 && stream.peerAddress != nil && stream.peerAddress == stream.localAddress
            let status = isSelf ? UV_ECONNREFUSED.rawValue : status
            if status >= 0 {
                stream.connected()
                then(.success(stream))
            } else {
                stream.close()
                then(.failure(UVError(code: status)))
            }
        }
    }

    // MARK: - Reading

    /// Starts reading, or continues after ``pauseReading()``.
    public func resumeReading() {
        guard !isClosed, !isReading, !hasEnded else { return }
        isReading = true
        if !isResting { beginReading() }
    }

    private func beginReading() {
        let status = uv_read_start(
            raw,
            { handle, _, buffer in
                guard let stream = ByteStream.owner(handle), let buffer else { return }
                let slab = stream.loop.slab
                // An empty buffer makes libuv read nothing and report ENOBUFS, which pauses the stream.
                let room = stream.sharesTurns && stream.loop.readingTurns.isSpent ? 0 : slab.count
                buffer.pointee = uv_buf_init(slab.baseAddress?.assumingMemoryBound(to: CChar.self), UInt32(room))
            },
            { handle, count, buffer in
                guard let stream = ByteStream.owner(handle), let buffer else { return }
                stream.received(count, buffer.pointee.base)
            })
        if status < 0 { failLater(UVError(code: status)) }
    }

    public func pauseReading() {
        guard !isClosed, isReading else { return }
        isReading = false
        uv_read_stop(raw)
    }

    private func rest() {
        guard !isClosed, !isResting else { return }
        isResting = true
        uv_read_stop(raw)
        loop.readingTurns.add(self)
    }

    /// Resumes reading after ``ReadingTurns`` has paused this stream to let other streams read.
    func endRest() {
        isResting = false
        if isReading { beginReading() }
    }

    /// Passes the bytes that have already arrived to `body`, without waiting for more. A pipe may never end if another
    /// process has inherited its writing end. The number of reads is limited, because that process may still be
    /// writing.
    public func readRemaining(_ body: (UnsafeRawBufferPointer) -> Void) {
        for _ in 0..<64 {
            guard let descriptor else { return }
            let count = read(descriptor, loop.slab.baseAddress, loop.slab.count)
            guard count > 0 else { return }
            body(UnsafeRawBufferPointer(start: loop.slab.baseAddress, count: count))
        }
    }

    private func received(_ count: Int, _ base: UnsafeMutablePointer<CChar>?) {
        if count > 0 {
            onBytes?(UnsafeRawBufferPointer(start: base, count: count))
            if sharesTurns, loop.readingTurns.mustRest(after: count) { rest() }
        } else if count == Int(UV_ENOBUFS.rawValue) {
            rest()
        } else if count == Int(UV_EOF.rawValue) {
            hasEnded = true
            isReading = false
            uv_read_stop(raw)
            onEnd?()
            finishIfBothEnded()
        } else if count < 0 {
            fail(UVError(code: Int32(count)))
        }
    }

    // MARK: - Writing

    public var isCongested: Bool { queuedBytes > highWater }

    public func write(_ bytes: some Collection<UInt8>) {
        let done: Void? = bytes.withContiguousStorageIfAvailable { write(UnsafeRawBufferPointer($0)) }
        if done == nil { write(Array(bytes)) }
    }

    /// Sends an array. The part that the kernel does not accept at once is queued without a copy. The exception is an
    /// array with much spare capacity: its unsent part is copied, so that the queue does not keep all that memory
    /// allocated.
    public func write(_ bytes: [UInt8]) {
        let unsent: Int = bytes.withUnsafeBytes { writeAtOnce($0) }
        guard unsent > 0 else { return }
        queue(bytes.capacity < 2 * bytes.count ? bytes.suffix(unsent) : Array(bytes.suffix(unsent))[...])
    }

    /// Sends bytes. The part that the kernel does not accept at once is copied and queued. Does nothing after
    /// ``shutdown()`` or on a closed stream.
    public func write(_ bytes: UnsafeRawBufferPointer) {
        let unsent: Int = writeAtOnce(bytes)
        guard unsent > 0 else { return }
        queue(Array(UnsafeRawBufferPointer(rebasing: bytes.suffix(unsent)).assumingMemoryBound(to: UInt8.self))[...])
    }

    /// Writes as much as the kernel accepts now, and returns the number of bytes that must be queued.
    private func writeAtOnce(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard !isClosed, !isShuttingDown, !bytes.isEmpty else { return 0 }
        guard queuedBytes == 0 else { return bytes.count }
        var buffer = uv_buf_init(
            UnsafeMutablePointer(mutating: bytes.baseAddress?.assumingMemoryBound(to: CChar.self)),
            UInt32(clamping: bytes.count))
        let written = uv_try_write(raw, &buffer, 1)
        guard written < 0, written != UV_EAGAIN.rawValue else { return bytes.count - max(0, Int(written)) }
        // Report the error from the loop, never during the caller's own call.
        failLater(UVError(code: written))
        return 0
    }

    private func queue(_ rest: ArraySlice<UInt8>) {
        let request = WriteRequest(rest, self)
        queuedBytes += rest.count
        if queuedBytes > lowWater { needsDrain = true }
        let status = request.submit(raw)
        if status < 0 {
            queuedBytes -= rest.count
            failLater(UVError(code: status))
        }
    }

    func wrote(_ count: Int, _ status: Int32) {
        queuedBytes -= count
        guard !isClosed else { return }
        if status < 0 { return failWriting(UVError(code: status)) }
        if needsDrain && queuedBytes <= lowWater {
            needsDrain = false
            onDrain?()
        }
        if isShuttingDown && !isSocket && queuedBytes == 0 { didShutDown() }
    }

    /// Ends this direction after the queued data.
    public func shutdown() {
        guard !isClosed, !isShuttingDown, !hasShutDown else { return }
        isShuttingDown = true
        guard isSocket else {
            // A pipe has no shutdown(2), so its end is announced by closing it. If data is still queued, `wrote` does
            // that later.
            if queuedBytes == 0 { loop.beforeWaiting { [weak self] in self?.didShutDown() } }
            return
        }
        let request = UnsafeMutablePointer<uv_shutdown_t>.allocate(capacity: 1)
        request.pointee.data = Unmanaged.passRetained(self).toOpaque()
        let status = uv_shutdown(request, raw) { request, _ in
            guard let request, let data = request.pointee.data else { return }
            TurnMeter.of(request.pointee.handle?.pointee.loop)?.begin()
            let stream = Unmanaged<ByteStream>.fromOpaque(data).takeRetainedValue()
            request.deallocate()
            // An error means that the peer is gone, so this direction has ended as well.
            stream.didShutDown()
        }
        if status < 0 {
            request.deallocate()
            Unmanaged.passUnretained(self).release()
            loop.beforeWaiting { [weak self] in self?.didShutDown() }
        }
    }

    /// Like ``shutdown()``, but sends the last bytes and the end of the stream in one TCP segment, if possible. So a
    /// peer that has read the last bytes also knows of the end. Write the last bytes in the closure.
    public func shutDownWithNextBytes(_ write: () -> Void) {
        if case .tcp = box, let descriptor {
            var on: Int32 = 1
            setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_CORK, &on, socklen_t(MemoryLayout<Int32>.size))
        }
        write()
        shutdown()
    }

    /// Whether data or the end of the stream has arrived but has not been read yet.
    public var hasUnreadInput: Bool {
        guard isSocket, let descriptor else { return false }
        var byte: UInt8 = 0
        let count = recv(descriptor, &byte, 1, Int32(MSG_PEEK) | Int32(MSG_DONTWAIT))
        return count >= 0
    }

    private func didShutDown() {
        guard !isClosed else { return }
        hasShutDown = true
        finishIfBothEnded()
    }

    // MARK: - Ending

    private func finishIfBothEnded() {
        guard hasEnded, hasShutDown, !isClosed else { return }
        fail(nil)
    }

    private func failLater(_ error: UVError) { loop.beforeWaiting { [weak self] in self?.failWriting(error) } }

    /// Handles a failed write. The peer may have sent the reason before it closed, so the remaining input is delivered
    /// before the error is reported.
    private func failWriting(_ error: UVError) {
        if isReading { readRemaining { onBytes?($0) } }
        fail(error)
    }

    private func fail(_ error: UVError?) {
        guard !isClosed else { return }
        let report = onClose
        close()
        report?(error)
    }

    /// Closes the stream at once. Queued data is lost.
    public func close() {
        guard !isClosed else { return }
        isClosed = true
        isReading = false
        onBytes = nil
        onEnd = nil
        onClose = nil
        onDrain = nil
        switch box {
        case .tcp(let box): box.close()
        case .pipe(let box): box.close()
        }
    }

    // MARK: - Properties of the connection

    /// The descriptor, for direct system calls. Nil once the stream is closed. The stream still owns it.
    public var descriptor: Int32? {
        guard !isClosed else { return nil }
        var value: uv_os_fd_t = -1
        return uv_fileno(raw.up(), &value) == 0 ? value : nil
    }

    /// The effective user of the process at the other end of a Unix socket, or of a TCP connection within this machine.
    /// Nil if the process runs elsewhere, or its user is unknown, for instance because it has closed its TCP socket.
    public var peerUID: UInt32? {
        guard let descriptor else { return nil }
        var uid: UInt32 = 0
        let status =
            switch box {
            case .pipe: coterie_peer_uid(descriptor, &uid)
            case .tcp: coterie_tcp_peer_uid(descriptor, &uid)
            }
        return status == 0 ? uid : nil
    }

    /// The process that connected to this Unix socket. 0 if that process is outside the pid namespace of this one; nil
    /// for TCP and closed streams.
    public var peerProcess: Int32? {
        guard case .pipe = box, let descriptor else { return nil }
        // Process id, uid and gid of the client.
        var credentials: (Int32, UInt32, UInt32) = (0, 0, 0)
        var size = socklen_t(MemoryLayout.size(ofValue: credentials))
        return getsockopt(descriptor, SOL_SOCKET, SO_PEERCRED, &credentials, &size) == 0 ? credentials.0 : nil
    }

    public var peerAddress: SocketAddress? {
        guard case .tcp(let box) = box, !isClosed else { return nil }
        return SocketAddress.reading { uv_tcp_getpeername(box.raw, $0, $1) }
    }

    /// Where the peer wanted to connect to, before the kernel redirected the connection. Nil if it was not redirected.
    public var originalDestination: SocketAddress? {
        guard let descriptor else { return nil }
        var storage = sockaddr_storage()
        guard coterie_original_destination(descriptor, &storage) == 0 else { return nil }
        return withUnsafePointer(to: &storage) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { SocketAddress(system: $0) }
        }
    }

    public var localAddress: SocketAddress? {
        guard case .tcp(let box) = box, !isClosed else { return nil }
        return SocketAddress.reading { uv_tcp_getsockname(box.raw, $0, $1) }
    }
}
