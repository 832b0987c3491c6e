// Passes open descriptors between processes, for example between a node and the first process of a pod.
import CPlatform
import CUV
import Glibc

/// A Unix stream socket that carries descriptors along with the bytes (SCM_RIGHTS).
public final class DescriptorSocket: LoopHandleOwner {
    private let loop: EventLoop
    private let fd: Int32
    private let box: HandleBox<uv_poll_t, DescriptorSocket>
    private var queue: [(bytes: [UInt8], descriptors: [Int32])] = []
    private var isClosed = false
    /// Sending has failed. Data that arrived before is still read, then the failure is reported.
    private var isBroken = false
    /// The events that libuv currently waits for.
    private var interest: Int32 = 0

    /// Bytes have arrived, possibly with descriptors. The receiver must close these descriptors.
    public var onMessage: (([UInt8], [Int32]) -> Void)?
    /// The peer is gone, and the socket is closed. The error is nil after an orderly end.
    public var onClose: ((UVError?) -> Void)?

    /// Takes ownership of a connected socket. The socket is closed if this fails.
    public init(loop: EventLoop, adopting descriptor: Int32) throws(UVError) {
        self.loop = loop
        fd = descriptor
        let flags = fcntl(descriptor, F_GETFL)
        _ = fcntl(descriptor, F_SETFL, flags | O_NONBLOCK)
        do throws(UVError) {
            box = try HandleBox(loop) { uv_poll_init($0, $1, descriptor) }
        } catch {
            Glibc.close(descriptor)
            throw error
        }
        box.attach(self)
        update()
    }

    /// Creates a pair of sockets: one on the loop, and a descriptor for a child process. The caller must close
    /// the descriptor.
    public static func pair(loop: EventLoop) throws(UVError) -> (ours: DescriptorSocket, theirs: Int32) {
        let pair = try UnixSocket.pair()
        do throws(UVError) {
            return (try DescriptorSocket(loop: loop, adopting: pair.0), pair.1)
        } catch {
            Glibc.close(pair.1)
            throw error
        }
    }

    private func update() {
        guard !isClosed, !isBroken else { return }
        let events = Int32(UV_READABLE.rawValue) | (queue.isEmpty ? 0 : Int32(UV_WRITABLE.rawValue))
        guard events != interest else { return }
        interest = events
        uv_poll_start(box.raw, events) { handle, status, events in
            HandleBox<uv_poll_t, DescriptorSocket>.owner(handle)?.ready(status, events)
        }
    }

    private func ready(_ status: Int32, _ events: Int32) {
        if status < 0 {
            // The peer is gone. libuv then stops polling, and reports EBADF for POLLERR whatever the cause was. Read
            // the remaining data; the read after that gives the real error.
            receive(rounds: DescriptorSocket.lastRounds)
            return fail(UVError(code: status))
        }
        // Read first, because sending may find that the peer is gone.
        if events & Int32(UV_READABLE.rawValue) != 0 { receive(rounds: 16) }
        if events & Int32(UV_WRITABLE.rawValue) != 0 { flush() }
    }

    /// The number of reads after the connection has failed: enough to empty a socket's buffer, unless its messages are
    /// tiny.
    private static let lastRounds = 4096

    /// Reads a limited number of messages. If more are waiting, the loop calls again, because polling is
    /// level-triggered.
    private func receive(rounds: Int) {
        for _ in 0..<rounds {
            guard !isClosed else { return }
            // The buffer is not zeroed, which would be wasteful: each new connection to a Service sends a one-byte
            // message here.
            let buffer = UnsafeMutableRawPointer.allocate(byteCount: 65_536, alignment: 1)
            defer { buffer.deallocate() }
            var descriptors = [Int32](repeating: -1, count: 16)
            var count: Int32 = 0
            let got = coterie_receive_descriptors(fd, buffer, 65_536, &descriptors, 16, &count)
            if got == -Int(EAGAIN) { return }
            if got < 0 { return fail(UVError(code: Int32(got))) }
            if got == 0 { return fail(nil) }
            let received = Array(descriptors.prefix(Int(count)))
            if let onMessage {
                onMessage(Array(UnsafeRawBufferPointer(start: buffer, count: got)), received)
            } else {
                for descriptor in received { Glibc.close(descriptor) }
            }
        }
    }

    /// Queues a message with at most 32 descriptors. The descriptors are duplicated, so the caller still owns and
    /// closes the originals. If one cannot be duplicated (`EMFILE`, `EBADF`), the connection fails, because the
    /// receiver would otherwise match later descriptors to the wrong messages.
    public func send(_ bytes: [UInt8], descriptors: [Int32] = []) {
        guard !isClosed, !isBroken, !bytes.isEmpty else { return }
        var copies: [Int32] = []
        for descriptor in descriptors {
            let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 3)
            guard copy >= 0 else {
                let error = UVError(errno: errno)
                for copy in copies { Glibc.close(copy) }
                return failLater(error)
            }
            copies.append(copy)
        }
        send(bytes, handingOver: copies)
    }

    /// Like ``send(_:descriptors:)``, but closes the descriptors when they are sent, and so needs no free ones.
    package func send(_ bytes: [UInt8], handingOver descriptors: [Int32]) {
        guard !isClosed, !isBroken, !bytes.isEmpty else { return descriptors.forEach { Glibc.close($0) } }
        queue.append((bytes, descriptors))
        flush()
    }

    private func flush() {
        while !isClosed, !isBroken, let first = queue.first {
            let sent = coterie_send_descriptors(
                fd, first.bytes, first.bytes.count, first.descriptors, Int32(first.descriptors.count))
            if sent == -Int(EAGAIN) { break }
            if sent < 0 { return failLater(UVError(code: Int32(sent))) }
            for descriptor in first.descriptors { Glibc.close(descriptor) }
            if sent == first.bytes.count {
                queue.removeFirst()
            } else {
                queue[0] = (Array(first.bytes[sent...]), [])
            }
        }
        update()
    }

    private func dropQueue() {
        for item in queue { for descriptor in item.descriptors { Glibc.close(descriptor) } }
        queue = []
    }

    /// Reports an error from the loop, never during the caller's own call, and after the data that arrived before.
    private func failLater(_ error: UVError) {
        guard !isBroken else { return }
        isBroken = true
        dropQueue()
        loop.beforeWaiting { [weak self] in
            self?.receive(rounds: DescriptorSocket.lastRounds)
            self?.fail(error)
        }
    }

    private func fail(_ error: UVError?) {
        guard !isClosed else { return }
        let report = onClose
        close()
        report?(error)
    }

    public func close() {
        guard !isClosed else { return }
        isClosed = true
        onMessage = nil
        onClose = nil
        dropQueue()
        box.close()
        Glibc.close(fd)
    }
}
