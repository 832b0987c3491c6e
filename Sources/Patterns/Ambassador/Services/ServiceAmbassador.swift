// The ambassador of all Services (`coterie ambassador services`), one on each node. Programs in pods connect to the address of a Service on
// their own localhost; the kernel leads these connections to one port of the pod, whose socket the agent hands to this process. From here
// they go to a pod of this node, or to the ambassador of another one. So the bytes of pods pass through no agent, and their connections
// outlive it.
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
    /// How long the ports of the node stay open without an agent, if no pod is left that needs the ambassador.
    private static let patience = TimeSpan.seconds(30)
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
    private let timer: LoopTimer
    private let watchTimer: LoopTimer
    /// The conversation with the agent; nil while there is none.
    private var agent: DescriptorLines?
    private var keys: Keyring?
    private var table = ServiceTable()
    /// The document behind the table, and its DNS records, which are made for the first query.
    private var document = JSONValue.null
    private var zone: ClusterZone?
    /// The Service addresses that accept connections. Nil before the first table.
    private var openAddresses: Set<SocketAddress>?
    private var watch: WatchHandle?
    private var isRetired = false
    /// The networks of this node's pods by the pods' keys.
    private var doors: [String: PodDoor] = [:]
    /// The same for pods that reach Services from the host's network.
    private var hostPods: [String: ServiceRequests] = [:]
    private var nodePorts: [SocketAddress: PublishedPort] = [:]
    /// The previous ambassador's listening sockets. Connections wait in their backlogs until it is known where they lead.
    private var inheritedPorts: [SocketAddress: Int32] = [:]
    /// The connections from other nodes.
    private var passages = 0
    /// The number of connections to each pod.
    private var load: [String: Int] = [:]
    /// Pods that did not answer, and until when others are preferred.
    private var doubted: [String: MonotonicTime] = [:]

    public var onExit: ((Int32) -> Void)?

    /// Takes ownership of two sockets: `agent` is the conversation with the agent that starts this process, and later agents connect to
    /// `agents`. `node` is the address that the node advertises, and `initPath` the path of `coterie-init`.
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
            // The descriptor is needed without the stream around it.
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
        watch?.cancel()
        agent?.close()
        agents.close()
        closeListeners()
        connections.onEmpty = nil
        connections.closeAll()
        done()
    }

    private func closeListeners() {
        for door in doors.values { door.close() }
        for port in nodePorts.values { port.close() }
        // The pods keep these sockets, and give them to the next ambassador.
        for pod in hostPods.values { pod.close() }
        (doors, nodePorts) = ([:], [:])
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
        agent?.send(AmbassadorMessage.greeting(version: version, pods: doors.keys.sorted()).line)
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
            if let door = doors[key] { door.drain(then: answer) } else { answer() }
        case .reopen(let key): doors[key]?.reopen()
        case .connection(let bytes) where descriptors.count == 1: serve(descriptors[0], bytes)
        case .port(let port) where descriptors.count == 1:
            let isIPv6 = TCPSocket(descriptor: descriptors[0]).isIPv6
            inheritedPorts[HostNetwork.wildcard(port: port, isIPv6: isIPv6)] = descriptors[0]
        case .follow: follow()
        case .retire: retire()
        default: for descriptor in descriptors { Glibc.close(descriptor) }
        }
    }

    /// Gives all sockets on which new connections come to the agent, for another ambassador.
    private func retire() {
        isRetired = true
        // Ports go first, because the next ambassador opens a pod's hostPorts as soon as it has the pod.
        let published = doors.values.flatMap(\.publishedPorts) + nodePorts.values
        var ports = inheritedPorts
        for port in published where port.descriptor != nil { ports[port.address] = port.descriptor }
        for (address, descriptor) in ports {
            agent?.send(AmbassadorMessage.port(address.port).line, descriptors: [descriptor])
        }
        for (key, door) in doors.sorted(by: { $0.key < $1.key }) {
            if let descriptors = door.descriptors {
                agent?.send(
                    AmbassadorMessage.pod(
                        key: key, name: door.name, ports: door.hostPorts, address: door.address,
                        hasEgress: door.hasEgress
                    ).line,
                    descriptors: descriptors)
            }
        }
        closeListeners()
        agents.close()
        agent?.send(AmbassadorMessage.retire.line)
    }

    /// Without an agent, ends as soon as nobody needs this process.
    private func endIfUnused() {
        guard agent == nil, doors.isEmpty, isRetired || hostPods.isEmpty, connections.count == 0, passages == 0 else {
            return
        }
        if isRetired || nodePorts.isEmpty { return end() }
        timer.start(after: ServiceAmbassador.patience) { [weak self] in self?.end() }
    }

    private func end() {
        let onExit = onExit
        self.onExit = nil
        stop { onExit?(0) }
    }

    // MARK: - Services

    /// The agent knows the present state. What an agent tells that has just started may be old.
    private func follow() {
        watch?.cancel()
        watch = client.startWatch(.services) { [weak self] in
            self?.update($0)
        } onEnd: { [weak self] _ in
            // The next agent says when it knows enough.
            guard let self, agent != nil, !isRetired else { return }
            watchTimer.start(after: .milliseconds(200)) { [weak self] in if self?.agent != nil { self?.follow() } }
        }
    }

    private func update(_ document: JSONValue) {
        guard !isRetired else { return }
        table = ServiceTable(document)
        (self.document, zone) = (document, nil)
        for door in doors.values { connectToCluster(door) }
        let open = table.openAddresses
        if open != openAddresses {
            openAddresses = open
            for door in doors.values { door.filter?.open = open }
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

    /// To be called once the table is known.
    private func connectToCluster(_ door: PodDoor) {
        door.filter?.follow(table.podNetwork)
        door.resolver?.start { [weak self] in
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
        let (listener, maker, netfilter) = (sockets[0], sockets[1], sockets.dropFirst(own == nil ? 2 : 3).first)
        let resolver = own == nil ? nil : try? PodResolver(loop: loop, socket: sockets[2], hasEgress: hasEgress)
        remove(key)
        let made = try? PodDoor(
            loop: loop, key: key, name: name, hostPorts: ports, address: own, hasEgress: hasEgress, listener: listener,
            maker: maker)
        guard let door = made else {
            if let netfilter { Glibc.close(netfilter) }
            resolver?.close()
            return report("the network of the pod \(name) cannot be used")
        }
        doors[key] = door
        door.resolver = resolver
        door.filter = ServiceFilter(loop: loop, initPath: initPath, listener: listener, socket: netfilter, address: own)
        {
            [weak self] in
            self?.report("cannot set up Services for the pod \(name): \($0); recreate the pod if this persists")
        }
        door.filter?.open = openAddresses
        if openAddresses != nil { connectToCluster(door) }
        door.onConnection = { [weak self] stream in
            guard let address = stream.originalDestination, case .v4(let host) = address.host else {
                return stream.close()
            }
            if host == PodNetwork.resolver, let resolver { return resolver.serve(stream) }
            self?.accept(stream, to: address.hostText, address.port, from: own)
        }
        for (number, target) in ports {
            for address in host.addresses(publishing: number) {
                let port = publish(address, for: "the pod \(name)")
                door.publishedPorts.append(port)
                port.update(isOpen: true) { [weak self, weak door] stream in
                    guard let self, let door else { return stream.close() }
                    connections.add(stream, by: DoorRoute(door, target, loop))
                }
            }
        }
        door.onEnd = { [weak self] in
            self?.doors[key] = nil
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
        doors.removeValue(forKey: key)?.close()
        hostPods.removeValue(forKey: key)?.close()
    }

    /// A pod that is about to end is not found, because a node whose agent is away still takes it for ready. Only a pod of a headless
    /// Service stays in reach, for peers that take over its work.
    private func door(of pod: String) -> PodDoor? {
        doors.values.first { $0.name == pod && (!$0.isDraining || table.addressedPods.contains(pod)) }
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
        if let door = door(of: pod) {
            door.connect(to: port, from: client, timeout: timeout, then: then)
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
        passages += 1
        servePassage(descriptor, firstBytes: bytes, loop: loop, keys: keys) { [weak self] pod, port, client, done in
            guard let self else { return done(.failure(CoterieError(.unavailable, "the ambassador is ending"))) }
            connect(pod, port, from: client, timeout: .seconds(3), done: done)
        } done: { [weak self] in
            self?.passages -= 1
            self?.endIfUnused()
        }
    }

    // MARK: - Connections to Services

    private func accept(_ stream: ByteStream, to address: String, _ port: UInt16, from client: CIDR?) {
        // Connections from the backlog of the previous ambassador wait for the first table.
        guard openAddresses == nil || table.targets(address, port) != nil else { return stream.close() }
        connections.add(stream, by: Route(self, address, port, client))
    }

    /// Other connections try this pod last for a while.
    private func doubt(_ pod: String) {
        let now = loop.now
        doubted = doubted.filter { $0.value > now }
        doubted[pod] = now + .seconds(5)
    }

    /// The way of a connection to a port of the node that belongs to one pod.
    private final class DoorRoute: ServiceRoute {
        private weak var door: PodDoor?
        private let port: UInt16
        private let loop: EventLoop

        init(_ door: PodDoor, _ port: UInt16, _ loop: EventLoop) {
            self.door = door
            self.port = port
            self.loop = loop
        }

        var addressCount: Int { 1 }

        func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
            guard let door else {
                return loop.beforeWaiting { done(.failure(CoterieError(.notFound, "the pod is gone"))) }
            }
            door.connect(to: port, from: nil, timeout: timeout) { result in
                done(
                    result.map { ($0, []) }.mapError {
                        CoterieError(.unavailable, "the pod does not answer: \($0)")
                    })
            }
        }
    }

    /// The way of one connection: to the ready pod with the fewest connections, or to another if that one does not answer.
    private final class Route: ServiceRoute {
        private weak var owner: ServiceAmbassador?
        private let address: String
        private let port: UInt16
        private let client: CIDR?
        private var failed: Set<String> = []
        private var pod: String?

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
            if owner.door(of: pod.name) == nil, let node = pod.node, let key = owner.keys?.oldest {
                PodPassages(loop: owner.loop, key: key).open(
                    to: pod.name, port, from: client, at: node, timeout: timeout, done: finish)
            } else {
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
            let sure = left.filter { owner.doubted[$0.pod.name].map { $0 <= now } ?? true }
            if !sure.isEmpty { left = sure }
            // Of those with equally few, any one: several nodes must not all choose the same.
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
