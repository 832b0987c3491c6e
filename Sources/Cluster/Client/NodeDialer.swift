// Opens the streams on which the clients of this process talk to nodes.
import EventLoop
import Model
import Transport

/// Another way to nodes than plain TCP.
package protocol NodeRoute {
    /// Must have a deadline of its own.
    func connect(to address: SocketAddress, loop: EventLoop, then: @escaping (Result<ByteStream, UVError>) -> Void)
    /// After the route has failed: whether it has reached a host. Nil if it has not failed.
    var reachesHosts: Bool? { get }
}

package enum NodeDialer {
    /// Replaces plain TCP for all clients of this process, as the command line does for a cluster behind ssh. Set it
    /// before the first client connects.
    /// It has no lock, because it is written only once, before any client reads it.
    nonisolated(unsafe) package static var route: (any NodeRoute)?

    /// Connects without ``route``.
    package static func connectDirectly(
        to address: SocketAddress, loop: EventLoop, then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        ByteStream.connect(loop: loop, toNode: address, timeout: OpeningConnection.connectTimeout, then: then)
    }

    static func connect(
        to address: SocketAddress, usesRoute: Bool = true, loop: EventLoop,
        then: @escaping (Result<ByteStream, UVError>) -> Void
    ) {
        guard usesRoute, let route, !address.isUnix else { return connectDirectly(to: address, loop: loop, then: then) }
        route.connect(to: address, loop: loop, then: then)
    }
}
