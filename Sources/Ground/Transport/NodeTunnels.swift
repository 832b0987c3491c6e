// The ssh tunnels of a node of `up --through-ssh`, as the other processes on its host see them. The tunnels' process
// listens at a Unix socket for each node that this host cannot reach directly, so the directory is the table of routes.
import EventLoop
import Glibc
import Model
import Synchronization

package enum NodeTunnels {
    private static let used: Mutex<String?> = Mutex(nil)

    /// Exists while the node has the setting.
    package static func directory(in data: String) -> String { data + "/tunnels" }
    package static func socket(to address: SocketAddress, in data: String) -> String {
        "\(directory(in: data))/to-\(address)"
    }

    /// Lets all later connections of this process use the tunnels of the node with this data directory.
    package static func use(of data: String) { used.withLock { $0 = data } }

    /// The socket that leads to the node at this address; nil if the node is to be reached directly.
    package static func socket(to address: SocketAddress) -> String? {
        guard let data = used.withLock({ $0 }), case let path = socket(to: address, in: data) else { return nil }
        return access(path, F_OK) == 0 ? path : nil
    }

    /// Returns false, and never calls `then`, if no tunnel leads to the address.
    static func connect(
        to address: SocketAddress, loop: EventLoop, timeout: TimeSpan,
        then: @escaping (Result<ByteStream, UVError>) -> Void
    ) -> Bool {
        guard let path = socket(to: address) else { return false }
        return ByteStream.connect(loop: loop, throughRelayAt: path, request: [], timeout: timeout, then: then)
    }
}

extension ByteStream {
    /// Connects to a relay's socket, and reads its answer: 0 if the stream now leads to a node, or else an errno value.
    /// Returns false, and never calls `then`, if no relay listens there.
    package static func connect(
        loop: EventLoop, throughRelayAt path: String, request: [UInt8], timeout: TimeSpan,
        then: @escaping (Result<ByteStream, UVError>) -> Void
    ) -> Bool {
        guard let descriptor = try? UnixSocket.connect(to: path),
            let stream = try? ByteStream.adopt(loop: loop, descriptor: descriptor)
        else { return false }
        let timer = LoopTimer(loop: loop)
        func finish(_ code: Int32) {
            timer.close()
            stream.pauseReading()
            stream.onBytes = nil
            stream.onEnd = nil
            stream.onClose = nil
            guard code != 0 else { return then(.success(stream)) }
            stream.close()
            then(.failure(UVError(errno: code)))
        }
        timer.start(after: timeout) { finish(ETIMEDOUT) }
        // Nothing follows the answer, because nodes and consoles never speak first.
        stream.onBytes = { finish(Int32($0[0])) }
        stream.onEnd = { finish(ECONNRESET) }
        stream.onClose = { _ in finish(ECONNRESET) }
        stream.write(request)
        stream.resumeReading()
        return true
    }

    /// Whether this stream to a node goes through a tunnel, although the node can be reached directly by now.
    package func isNeedlesslyTunnelled(to address: SocketAddress) -> Bool {
        peerProcess != nil && NodeTunnels.socket(to: address) == nil
    }
}
