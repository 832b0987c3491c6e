// Listens on a node's port at each address of a host with several networks, so that the other hosts can try which of
// them they reach. The kernel completes their connections; none is accepted. The sockets close with this object.
import CommandKit
import Glibc
import Model

final class AddressTrial {
    private static let addressLimit: Int = 8

    /// The addresses that listen, beginning with the preferred one. Empty if there is nothing to choose, unless `always` was given.
    private(set) var addresses: [SocketAddress] = []
    private var sockets: [Int32] = []

    init(preferring preferred: SocketAddress, always: Bool) {
        let others: [SocketAddress] = InterfaceAddress.all().filter { $0.host != preferred.host }
            .map { SocketAddress(host: $0.host, port: preferred.port) }
        guard always || !others.isEmpty else { return }
        for address in ([preferred] + others).prefix(AddressTrial.addressLimit) {
            guard let socket = PortProbe.listen(at: address) else { continue }
            addresses.append(address)
            sockets.append(socket)
        }
    }

    deinit { for socket in sockets { close(socket) } }
}
