// Opens the streams on which the clients of this process talk to nodes.
import EventLoop
import Model
import Transport

package enum NodeDialer {
    package typealias Dial = (SocketAddress, EventLoop, @escaping (Result<ByteStream, UVError>) -> Void) -> Void

    /// Replaces plain TCP for all clients of this process, as the command line does for a cluster behind ssh. Set it
    /// before the first client connects. It must have a deadline of its own.
    /// It has no lock, because it is written only once, before any client reads it.
    nonisolated(unsafe) package static var route: Dial?

    /// Connects without ``route``.
    package static func connectDirectly(
        to address: SocketAddress, loop: EventLoop, then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        ByteStream.connect(loop: loop, toNode: address, timeout: OpeningConnection.connectTimeout, then: then)
    }

    static func connect(
        to address: SocketAddress, loop: EventLoop, then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        guard let route, !address.isUnix else { return connectDirectly(to: address, loop: loop, then: then) }
        route(address, loop, then)
    }
}
