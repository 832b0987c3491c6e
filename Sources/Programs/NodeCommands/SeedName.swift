// Looks up a host name of `--join` again: until it has an address, because after a power failure the name server may start
// last, and while the node has no leader, because the members may all have new addresses.
import Client
import EventLoop
import Model
import Node

final class SeedName {
    private static let interval: TimeSpan = .seconds(2)

    private let name: String
    private var address: SocketAddress?
    private let loop: EventLoop
    private let agent: Agent
    private let timer: LoopTimer

    init(_ name: String, at address: SocketAddress?, loop: EventLoop, agent: Agent) {
        self.name = name
        self.address = address
        self.loop = loop
        self.agent = agent
        timer = LoopTimer(loop: loop)
        if address == nil { agent.log(.warning, "the name of \(name) cannot be resolved yet; it is tried again") }
        wait()
    }

    private func wait() { timer.start(after: SeedName.interval) { [weak self] in self?.lookUp() } }

    private func lookUp() {
        guard address == nil || !agent.hasLeader else { return wait() }
        loop.blocking { [name] in
            try? lookUpAddress(name, for: "--join").get()
        } then: { [weak self] found in
            guard let self else { return }
            if let found, found != address {
                address = found
                agent.join(found, named: name)
            }
            wait()
        }
    }

    func close() { timer.close() }
}
