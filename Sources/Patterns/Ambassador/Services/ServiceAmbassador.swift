// The Service proxy (`coterie ambassador services`), called the ambassador. One runs on each node. When a program in a
// pod connects to a Service's address, the kernel redirects the connection to a listening socket inside that pod. The
// agent hands that socket to this process, which forwards each connection to a pod of this node or to the ambassador of
// another node. So pod traffic passes through no agent, and connections survive an agent's restart.
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import Protocol
import Security
import Transport
import Wire

public final class ServiceAmbassador: SuppliedContainer {
    /// How long node ports stay open after the agent has gone, if no pod is left that needs the ambassador.
    private static let timeout = TimeSpan.seconds(30)
    /// An accepted connection waits this long for a pod that does not listen yet, or whose agent is restarting.
    private let limits = ForwardedConnections.Limits(
        connectTimeout: .seconds(3), retries: 100, retryDelay: .milliseconds(100), connections: 50_000)

    private let loop: EventLoop
    private let version: String
    private let initPath: String
    private var host: HostNetwork
    private let client: ClusterClient
    private let agents: Listener
    private lazy var connections = ForwardedConnections(loop: loop, limits: limits) { [weak self] in self?.report($0) }
    private lazy var flows: ServiceFlows = ServiceFlows(loop: loop) { [weak self] in
        self?.agent?.send(AmbassadorMessage.flow(service: $0, $1).line)
    }
    private let timer: LoopTimer
    private let watchTimer: LoopTimer
    /// The connection to the agent; nil while there is none.
    private var agent: DescriptorLines?
    private var keys: Keyring?
    private var table = ServiceTable()
    /// The JSON list of Services from which `table` was built. `zone` holds its DNS records, built at the first query.
    private var document = JSONValue.null
    private var zone: ClusterZone?
    /// The Service addresses that accept connections. Nil before the first table.
    private var openAddresses: Set<SocketAddress>?
    private var watch: WatchHandle?
    private var isRetired = false
    /// The listener in the network namespace of each pod of this node, by the pod's key.
    private var podListeners: [String: PodListener] = [:]
    /// The pods that reach Services from the host network, by the pods' keys.
    private var hostPods: [String: ServiceRequests] = [:]
    private var nodePorts: [SocketAddress: PublishedPort] = [:]
    /// The previous ambassador's listening sockets. Connections wait in their backlogs until the table of Services has
    /// arrived.
    private var inheritedPorts: [SocketAddress: Int32] = [:]
    /// The number of open connections from other nodes.
    private var tunnels = 0
    /// The number of connections to each pod.
    private var load: [String: Int] = [:]
    /// Pods that did not answer, each with the time until which other pods are preferred.
    private var doubted: [String: MonotonicTime] = [:]

    public var onExit: ((Int32) -> Void)?

    /// Takes ownership of two sockets: `agent` is the connection to the agent that starts this process, and later
    /// agents connect to `agents`. `node` is the address that the node advertises, and `initPath` the path of
    /// `coterie-init`.
    public init(
        loop: EventLoop, version: String, client: ClusterClient, agent: Int32, agents: Int32,
        node: SocketAddress.Host = .v4(0), initPath: String = "coterie-init"
    )
        throws(CoterieError)
    {
        self.loop = loop
        self.version = version
        self.client = client
        self.initPath = initPath
        host = HostNetwork(loop: loop, advertised: node)
        timer = LoopTimer(loop: loop)
        watchTimer = LoopTimer(loop: loop)
        do throws(UVError) {
            self.agents = try Listener(loop: loop, adopting: agents)
            self.agent = try DescriptorLines(loop: loop, adopting: agent)
        } catch {
            throw CoterieError(.badInput, "only the agent can start this command: \(error)")
        }
        connections.onEmpty = { [weak self] in self?.endIfUnused() }
    }

    public func start() {
        agents.onConnection = { [weak self] stream in
            // Duplicate the descriptor, because `DescriptorLines` needs to own it and closing the stream closes the
            // original.
            let copy = stream.descriptor.map { fcntl($0, F_DUPFD_CLOEXEC, 3) } ?? -1
            stream.close()
            guard let self, copy >= 0, let next = try? DescriptorLines(loop: loop, adopting: copy) else { return }
            agent?.close()
            agent = next
            greet()
        }
        greet()
    }

    public func stop(_ done: @escaping () -> Void) {
        timer.close()
        watchTimer.close()
        flows.close()
        watch?.cancel()
        agent?.close()
        agents.close()
        closeListeners()
        connections.onEmpty = nil
        connections.closeAll()
        done()
    }

    private func closeListeners() {
        for podListener in podListeners.values { podListener.close() }
        for port in nodePorts.values { port.close() }
        // These pods keep their own ends of the sockets, and pass them to the next ambassador.
        for pod in hostPods.values { pod.close() }
        podListeners = [:]
        nodePorts = [:]
        closeInheritedPorts()
    }

    private func closeInheritedPorts() {
        for descriptor in inheritedPorts.values { Glibc.close(descriptor) }
        inheritedPorts = [:]
    }

    private func report(_ text: String) { agent?.send(AmbassadorMessage.log(text).line) }

    // MARK: - Agents

    private func greet() {
        timer.stop()
        agent?.onLine = { [weak self] line, descriptors in
            if let message = AmbassadorMessage(line) {
                self?.received(message, descriptors)
            } else {
                for descriptor in descriptors { Glibc.close(descriptor) }
            }
        }
        agent?.onClose = { [weak self] in
            self?.agent = nil
            self?.endIfUnused()
        }
        agent?.send(AmbassadorMessage.greeting(version: version, pods: podListeners.keys.sorted()).line)
    }

    private func received(_ message: AmbassadorMessage, _ descriptors: [Int32]) {
        switch message {
        case .keys(let bytes): keys = (try? Keyring(bytes: bytes)) ?? keys
        case .pod(let key, let name, let ports, let address, let hasEgress)
        where (address == nil ? 2...3 : 3...4).contains(descriptors.count):
            add(key, name, ports, address, hasEgress: hasEgress, descriptors)
        case .pod(let key, _, _, _, _) where descriptors.count == 1: addHostPod(key, descriptors[0])
        case .podGone(let key): remove(key)
        case .drain(let key):
            let answer = { [weak self] in
                guard let self else { return }
                agent?.send(AmbassadorMessage.drained(key: key).line)
            }
            if let podListener = podListeners[key] { podListener.drain(then: answer) } else { answer() }
        case .reopen(let key): podListeners[key]?.reopen()
        case .disconnect(let key, let port): podListeners[key]?.disconnect(port)
        case .connection(let bytes) where descriptors.count == 1: serve(descriptors[0], bytes)
        case .port(let port) where descriptors.count == 1:
            let isIPv6 = TCPSocket(descriptor: descriptors[0]).isIPv6
            inheritedPorts[HostNetwork.wildcard(port: port, isIPv6: isIPv6)] = descriptors[0]
        case .follow: follow()
        case .retire: retire()
        default: for descriptor in descriptors { Glibc.close(descriptor) }
        }
    }

    /// Hands all sockets that receive new connections over to the agent, which passes them to the next ambassador.
    private func retire() {
        isRetired = true
        // Send the ports before the pods. The next ambassador opens a pod's hostPorts as soon as it receives the pod,
        // and needs their sockets by then.
        let published = podListeners.values.flatMap(\.publishedPorts) + nodePorts.values
        var ports = inheritedPorts
        for port in published where port.descriptor != nil { ports[port.address] = port.descriptor }
        for (address, descriptor) in ports {
            agent?.send(AmbassadorMessage.port(address.port).line, descriptors: [descriptor])
        }
        for (key, podListener) in podListeners.sorted(by: { $0.key < $1.key }) {
            if let descriptors = podListener.descriptors {
                agent?.send(
                    AmbassadorMessage.pod(
                        key: key, name: podListener.name, ports: podListener.hostPorts, address: podListener.address,
                        hasEgress: podListener.hasEgress
                    ).line,
                    descriptors: descriptors)
            }
        }
        closeListeners()
        agents.close()
        agent?.send(AmbassadorMessage.retire.line)
    }

    /// Exits if no agent is connected and no pod or connection needs this process. Open node ports delay the exit.
    private func endIfUnused() {
        guard agent == nil, podListeners.isEmpty, isRetired || hostPods.isEmpty, connections.count == 0, tunnels == 0
        else {
            return
        }
        if isRetired || nodePorts.isEmpty { return end() }
        timer.start(after: ServiceAmbassador.timeout) { [weak self] in self?.end() }
    }

    private func end() {
        let onExit = onExit
        self.onExit = nil
        stop { onExit?(0) }
    }

    // MARK: - Services

    /// Starts watching the Services. The agent requests this once its state is current, because an agent that has just
    /// started may have an outdated list.
    private func follow() {
        watch?.cancel()
        watch = client.startWatch(.services) { [weak self] in
            self?.update($0)
        } onEnd: { [weak self] _ in
            // Retry only while an agent is connected. A new agent sends `follow` itself once its state is current.
            guard let self, agent != nil, !isRetired else { return }
            watchTimer.start(after: .milliseconds(200)) { [weak self] in if self?.agent != nil { self?.follow() } }
        }
    }

    private func update(_ document: JSONValue) {
        guard !isRetired else { return }
        table = ServiceTable(document)
        SmallSegments.areUsed = document["smallSegments"] == true
        self.document = document
        flows.follow(document)
        zone = nil
        for podListener in podListeners.values { connectToCluster(podListener) }
        let open = table.openAddresses
        if open != openAddresses {
            openAddresses = open
            for podListener in podListeners.values { podListener.filter?.open = open }
            for pod in hostPods.values { pod.open = open }
        }
        for address in nodePorts.keys where table.nodePorts[address.port] == nil {
            nodePorts.removeValue(forKey: address)?.close()
        }
        for (number, target) in table.nodePorts {
            for address in host.addresses(publishing: number) {
                let port =
                    nodePorts[address] ?? publish(address, for: "the Service \(table[target.address]?.name ?? "")")
                nodePorts[address] = port
                port.update(isOpen: table.isOpen(target.address, target.port)) { [weak self] in
                    self?.accept($0, to: target.address, target.port, from: nil)
                }
            }
        }
        closeInheritedPorts()
    }

    /// Gives a pod the routes to the pod network and starts its DNS server. Call this only once the table of Services
    /// is known.
    private func connectToCluster(_ podListener: PodListener) {
        podListener.filter?.follow(table.podNetwork)
        podListener.resolver?.start { [weak self] in
            guard let self else { return nil }
            zone = zone ?? ClusterZone(document)
            return zone
        }
    }

    private func publish(_ address: SocketAddress, for owner: String) -> PublishedPort {
        let inherited = inheritedPorts.removeValue(forKey: address)
        return PublishedPort(loop: loop, address: address, owner: owner, inherited: inherited) { [weak self] in
            self?.report($0)
        }
    }

    // MARK: - Pods of this node

    private func add(
        _ key: String, _ name: String, _ ports: [UInt16: UInt16], _ own: CIDR?, hasEgress: Bool, _ sockets: [Int32]
    ) {
        let listener = sockets[0]
        let maker = sockets[1]
        let netfilter = sockets.dropFirst(own == nil ? 2 : 3).first
        let resolver = own == nil ? nil : try? PodResolver(loop: loop, socket: sockets[2], hasEgress: hasEgress)
        remove(key)
        let made = try? PodListener(
            loop: loop, key: key, name: name, hostPorts: ports, address: own, hasEgress: hasEgress, listener: listener,
            maker: maker)
        guard let podListener = made else {
            if let netfilter { Glibc.close(netfilter) }
            resolver?.close()
            return report("the network of the pod \(name) cannot be used")
        }
        podListeners[key] = podListener
        podListener.resolver = resolver
        podListener.filter = ServiceFilter(
            loop: loop, initPath: initPath, listener: listener, socket: netfilter, address: own
        ) {
            [weak self] in
            self?.report("cannot set up Services for the pod \(name): \($0); recreate the pod if this persists")
        }
        podListener.filter?.open = openAddresses
        if openAddresses != nil { connectToCluster(podListener) }
        podListener.onConnection = { [weak self] stream in
            guard let address = stream.originalDestination, case .v4(let host) = address.host else {
                return stream.close()
            }
            if host == PodNetwork.resolver, let resolver { return resolver.serve(stream) }
            self?.accept(stream, to: address.hostText, address.port, from: own)
        }
        for (number, target) in ports {
            for address in host.addresses(publishing: number) {
                let port = publish(address, for: "the pod \(name)")
                podListener.publishedPorts.append(port)
                port.update(isOpen: true) { [weak self, weak podListener] stream in
                    guard let self, let podListener else { return stream.close() }
                    connections.add(stream, by: HostPortRoute(podListener, target, loop))
                }
            }
        }
        podListener.onEnd = { [weak self] in
            self?.podListeners[key] = nil
            self?.endIfUnused()
        }
    }

    private func addHostPod(_ key: String, _ socket: Int32) {
        // A new agent sends the same socket again.
        guard hostPods[key] == nil else { return _ = Glibc.close(socket) }
        guard let pod = try? ServiceRequests(loop: loop, socket: socket) else {
            return report("the pod \(key) cannot be given access to Services")
        }
        hostPods[key] = pod
        pod.open = openAddresses
        pod.onConnection = { [weak self] in self?.accept($0, to: $1.hostText, $1.port, from: nil) }
        pod.onEnd = { [weak self] in
            self?.remove(key)
            self?.endIfUnused()
        }
    }

    private func remove(_ key: String) {
        podListeners.removeValue(forKey: key)?.close()
        hostPods.removeValue(forKey: key)?.close()
    }

    /// The listener of a pod of this node; nil if the pod is draining. This check is needed because a node whose agent
    /// is down has an outdated list of ready pods, and may still send connections. A draining pod of a headless Service
    /// is returned nevertheless, so that it stays reachable for the peers that take over its work.
    private func podListener(of pod: String) -> PodListener? {
        podListeners.values.first { $0.name == pod && (!$0.isDraining || table.addressedPods.contains(pod)) }
    }

    /// Connects to a pod of this node. `done` is called once, and never during this call.
    private func connect(
        _ pod: String, _ port: UInt16, from client: CIDR?, timeout: TimeSpan,
        done: @escaping (Result<SecureStream, CoterieError>) -> Void
    ) {
        let then = { (result: Result<SecureStream, UVError>) in
            done(
                result.mapError {
                    CoterieError(.unavailable, "the pod \(pod) does not answer on port \(port): \($0)")
                })
        }
        if let podListener = podListener(of: pod) {
            podListener.connect(to: port, from: client, timeout: timeout, then: then)
        } else if table.hasTarget(pod, onHostNetwork: port) {
            host.connect(to: pod, port, timeout: timeout) { [loop] result in
                done(result.map { .plain($0, loop: loop) })
            }
        } else {
            loop.beforeWaiting { done(.failure(CoterieError(.notFound, "the pod \(pod) is not on this node"))) }
        }
    }

    /// Serves a connection from the ambassador of another node.
    private func serve(_ descriptor: Int32, _ bytes: [UInt8]) {
        guard let keys else {
            Glibc.close(descriptor)
            return
        }
        tunnels += 1
        serveTunnel(descriptor, firstBytes: bytes, loop: loop, keys: keys) { [weak self] client, host in
            self?.table.hasGivenUp(client: client, from: host) ?? false
        } connect: { [weak self] pod, port, client, done in
            guard let self else { return done(.failure(CoterieError(.unavailable, "the ambassador is ending"))) }
            connect(pod, port, from: client, timeout: .seconds(3), done: done)
        } done: { [weak self] in
            self?.tunnels -= 1
            self?.endIfUnused()
        }
    }

    // MARK: - Connections to Services

    private func accept(_ stream: ByteStream, to address: String, _ port: UInt16, from client: CIDR?) {
        // Connections from the backlog of the previous ambassador wait for the first table.
        guard openAddresses == nil || table.targets(address, port) != nil else { return stream.close() }
        connections.add(stream, by: Route(self, address, port, client), counter: flows.counter(of: address, port))
    }

    /// Marks a pod that did not answer, so that new connections prefer other pods for five seconds.
    private func doubt(_ pod: String) {
        let now = loop.now
        doubted = doubted.filter { $0.value > now }
        doubted[pod] = now + .seconds(5)
    }

    /// The route of a connection to a pod's hostPort.
    private final class HostPortRoute: ServiceRoute {
        private weak var podListener: PodListener?
        private let port: UInt16
        private let loop: EventLoop

        init(_ podListener: PodListener, _ port: UInt16, _ loop: EventLoop) {
            self.podListener = podListener
            self.port = port
            self.loop = loop
        }

        var addressCount: Int { 1 }

        func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
            guard let podListener else {
                return loop.beforeWaiting { done(.failure(CoterieError(.notFound, "the pod is gone"))) }
            }
            podListener.connect(to: port, from: nil, isHostPort: true, timeout: timeout) { result in
                done(
                    result.map { ($0, []) }.mapError {
                        CoterieError(.unavailable, "the pod does not answer: \($0)")
                    })
            }
        }
    }

    /// The route of one connection to a Service: to the ready pod with the fewest connections, or to another pod if
    /// that one does not answer.
    private final class Route: ServiceRoute {
        private weak var owner: ServiceAmbassador?
        private let address: String
        private let port: UInt16
        private let client: CIDR?
        private var failed: Set<String> = []
        private var pod: String?
        private(set) var givenUpCheck: (() -> Bool)?

        init(_ owner: ServiceAmbassador, _ address: String, _ port: UInt16, _ client: CIDR?) {
            self.owner = owner
            self.client = client
            self.address = address
            self.port = port
        }

        var addressCount: Int { max(owner?.table[address]?.pods.count ?? 1, 1) }

        func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
            guard let owner else { return }
            guard let (pod, port) = choose(owner) else {
                let name = owner.table[address]?.name ?? address
                return owner.loop.beforeWaiting {
                    done(.failure(CoterieError(.unavailable, "the Service \(name) has no ready pod")))
                }
            }
            self.pod = pod.name
            owner.load[pod.name, default: 0] += 1
            let finish = { [weak self] (result: Result<ServiceConnection, CoterieError>) in
                if case .failure = result {
                    self?.failed.insert(pod.name)
                    self?.owner?.doubt(pod.name)
                    self?.closed()
                }
                done(result)
            }
            if owner.podListener(of: pod.name) == nil, let node = pod.node, let key = owner.keys?.oldest {
                givenUpCheck = { [weak owner] in owner?.table.hasGivenUp(pod.name, on: node) ?? false }
                PodTunnels(loop: owner.loop, key: key).open(
                    to: pod.name, port, from: client, at: node, timeout: timeout, done: finish)
            } else {
                givenUpCheck = nil
                owner.connect(pod.name, port, from: client, timeout: timeout) { finish($0.map { ($0, []) }) }
            }
        }

        private func choose(_ owner: ServiceAmbassador) -> (pod: ServiceTable.Pod, port: UInt16)? {
            guard let all = owner.table.targets(address, port) else { return nil }
            var left = all.filter { !failed.contains($0.pod.name) }
            if left.isEmpty {
                failed = []
                left = all
            }
            let now = owner.loop.now
            let near = left.filter { !owner.table.isOutOfReach($0.pod) }
            if !near.isEmpty { left = near }
            let sure = left.filter { owner.doubted[$0.pod.name].map { $0 <= now } ?? true }
            if !sure.isEmpty { left = sure }
            // Break ties at random, so that several nodes do not all choose the same pod.
            let fewest = left.map { owner.load[$0.pod.name] ?? 0 }.min()
            return left.filter { owner.load[$0.pod.name] ?? 0 == fewest }.randomElement()
        }

        func closed() {
            guard let pod, let owner else { return }
            self.pod = nil
            let count = (owner.load[pod] ?? 1) - 1
            owner.load[pod] = count > 0 ? count : nil
        }
    }
}
