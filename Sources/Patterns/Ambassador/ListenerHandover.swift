// Passes an ambassador's listening socket to its successor in the same pod, through the node: see `Pods/KeptListener`.
// The node offers that only during an in-place update.
import CPlatform
import Client
import EventLoop
import Glibc
import Model
import PatternKit

enum ListenerHandover {
    private static let timeoutMilliseconds: Int32 = 2_000

    /// Continues the predecessor's socket if it has this address, and otherwise opens one.
    static func open(loop: EventLoop, at address: SocketAddress, inherited: InheritedListeners) throws(CoterieError)
        -> Listener
    {
        if let descriptor = exchange([])?.first, let listener = try? Listener(loop: loop, adopting: descriptor) {
            if listener.localAddress == address { return listener }
            listener.close()
        }
        return try openListener(loop: loop, at: address, environment: inherited)
    }

    /// Stops accepting. Waiting connections are left to the successor, or else accepted first.
    static func close(_ listener: Listener?) {
        guard let listener, let descriptor = listener.descriptor else { return }
        // Closing a Unix socket removes its file, so a successor could not use it.
        if listener.localAddress?.port ?? 0 != 0, exchange([descriptor]) != nil {
            listener.close()
        } else {
            listener.closeAfterAccepting()
        }
    }

    /// Returns the descriptors in the node's answer; nil if there is no answer.
    private static func exchange(_ descriptors: [Int32]) -> [Int32]? {
        guard let text = environmentVariable("COTERIE_ADDRESS"),
            case .unix(let path)? = SocketAddress(text: text)?.host,
            let slash = path.lastIndex(of: "/"), let container = environmentVariable("COTERIE_CONTAINER"),
            let socket = try? UnixSocket.connect(to: "\(path[...slash])\(container).handover")
        else { return nil }
        defer { Glibc.close(socket) }
        var (byte, received, count): (UInt8, Int32, Int32) = (0, -1, 0)
        var answer = pollfd(fd: socket, events: Int16(POLLIN), revents: 0)
        guard coterie_send_descriptors(socket, &byte, 1, descriptors, Int32(descriptors.count)) == 1,
            poll(&answer, 1, timeoutMilliseconds) == 1,
            coterie_receive_descriptors(socket, &byte, 1, &received, 1, &count) == 1
        else { return nil }
        return count == 1 ? [received] : []
    }
}
