// Lets the node's pods reach Services, and lets pods of other nodes reach this node's pods. A separate process, the
// ambassador (`coterie ambassador services`), does the proxying; this class passes it sockets in each pod's network.
// The ambassador runs as soon as the cluster has a Service or a pod has a host port, and outlives the agent as pods do.
// The next agent finds it at a socket in the data directory. If that agent is of another release, it starts its own
// ambassador, which takes over the sockets of the earlier one.
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import PodCore
import Pods
import Protocol
import Scheduling
import Security

package final class ServiceProxy {
    /// Part of ``identity``. Raise it to make agents replace running ambassadors although the program's version stays
    /// the same.
    private static let revision = 7

    private let loop: EventLoop
    private let program: String
    /// An ambassador that greets with another identity is replaced.
    private let identity: String
    private let arguments: [String]
    private let directory: DataDirectory
    private let timer: LoopTimer
    private var ambassador: DescriptorLines?
    private var process: ChildProcess?
    /// The sockets that an ambassador of another release has given back, as messages with their descriptors.
    private var inherited: [(AmbassadorMessage, [Int32])] = []
    private var keys: Keyring
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(10))
    private var problem: String?
    private var names = ServiceNames()
    private let external: ExternalHosts
    /// The callbacks to run when the ambassador has drained a pod's connections, by the pod's key.
    private var draining: [String: () -> Void] = [:]
    /// The pods that an update has broken, with the ports whose connections they have lost already.
    private var broken: [RunKey: Set<UInt16>] = [:]
    private var isAdopted = false
    private var hasBegun = false
    private var isCurrent = false
    private var isStopping = false

    weak var runtime: PodRuntime?
    package var onLog: ((LogLevel, String) -> Void)?
    package var onFlow: ((_ service: String, FlowAccount) -> Void)?
    /// The ports of a pod for which each of its Services has another pod.
    package var replaceablePorts: ((_ pod: String) -> Set<UInt16>)?

    init(loop: EventLoop, options: AgentOptions, directory: DataDirectory, address: SocketAddress, keys: Keyring) {
        self.loop = loop
        program = options.programs.coterie
        identity = "\(options.version)/\(ServiceProxy.revision)/\(address)"
        arguments = [
            "ambassador", "services", "--address", "unix:\(directory.socketPath)", "--identity", identity,
            "--node-address", address.description, "--init-path", options.programs.initProcess,
            "--tunnels", directory.path,
        ]
        self.directory = directory
        self.keys = keys
        timer = LoopTimer(loop: loop)
        external = ExternalHosts(loop: loop, file: directory.externalHostsPath)
        external.onChange = { [weak self] in self?.tellPods() }
        external.onFailure = { [weak self] in self?.onLog?(.warning, "a Service leads nowhere: \($0)") }
    }

    /// Connects to the ambassador that an earlier agent has left running, if any. Call it once that agent's pods are
    /// known.
    func begin() {
        hasBegun = true
        if let socket = try? UnixSocket.connect(to: directory.ambassadorPath) { talk(to: socket) }
    }

    /// Takes the current Services. Does nothing unless `isCurrent` is true, which means that the node has caught up
    /// with the cluster and does not merely have the state from its disk.
    package func update(_ names: ServiceNames, isCurrent: Bool) {
        guard let runtime, hasBegun, !isStopping, isCurrent else { return }
        self.names = names
        external.follow(Set(names.external.map(\.host)))
        tellPods()
        if !self.isCurrent { ambassador?.send(AmbassadorMessage.follow.line) }
        self.isCurrent = true
        disconnectBroken()
        let isNeeded =
            !names.services.isEmpty || runtime.needsClusterDNS || runtime.livingSpecs.contains { !$0.hostPorts.isEmpty }
        if isNeeded, ambassador == nil, !timer.isActive { start() }
    }

    private func tellPods() {
        let outside = names.external.compactMap { service, host in
            external.addresses[host].map { ServiceName(address: $0, object: service) }
        }
        runtime?.setServiceNames(names.known + outside)
    }

    package func use(_ keys: Keyring) {
        self.keys = keys
        ambassador?.send(AmbassadorMessage.keys(keys.bytes).line)
    }

    /// Hands on a connection that has begun with ``PodTunnel/preamble``. The caller closes its own descriptor.
    package func pass(_ connection: Int32, _ bytes: [UInt8]) {
        ambassador?.send(AmbassadorMessage.connection(bytes).line, descriptors: [connection])
    }

    /// Drains a pod before one of its containers is stopped: Services send it no new connections. Calls `then`
    /// when its existing connections from Services have finished or timed out. If the pod is already being drained,
    /// `then` replaces the earlier callback.
    func drain(_ key: String, _ pod: PodSpec, then: @escaping () -> Void) {
        // An agent that has just started does not know the Services yet, so assume that one selects the pod.
        let isBehindService = !isCurrent || names.services.contains { $0.selects(pod) }
        guard isBehindService || draining[key] != nil, let ambassador else { return then() }
        if draining.updateValue(then, forKey: key) == nil { ambassador.send(AmbassadorMessage.drain(key: key).line) }
    }

    /// Lets connections reach a pod again that was drained for an update.
    func reopen(_ key: String) {
        draining[key] = nil
        ambassador?.send(AmbassadorMessage.reopen(key: key).line)
    }

    /// A broken pod has left its Services, but clients that keep their connections would go on using it.
    func setBroken(_ key: RunKey, _ isBroken: Bool) {
        broken[key] = isBroken ? broken[key] ?? [] : nil
        disconnectBroken()
    }

    /// Closes the connections to each port only once, because later ones are those that ask for this very pod.
    private func disconnectBroken() {
        guard isCurrent, isAdopted, let ambassador else { return }
        for (key, closed) in broken {
            for port in (replaceablePorts?(key.name) ?? []).subtracting(closed) {
                broken[key]?.insert(port)
                ambassador.send(AmbassadorMessage.disconnect(key: key.text, port: port).line)
            }
        }
    }

    /// Tells the ambassador to close its sockets for a pod that is gone. They would keep the pod's network namespace
    /// alive.
    func close(_ key: String) { ambassador?.send(AmbassadorMessage.podGone(key: key).line) }

    /// With `keepingPods`, the ambassador keeps running, to serve the pods and the next agent.
    func stop(keepingPods: Bool) {
        isStopping = true
        timer.close()
        external.follow([])
        if !keepingPods, let ambassador {
            // An ambassador that an earlier agent started is not a child of this agent, and can only be asked to end.
            ambassador.send(AmbassadorMessage.retire.line)
            process?.kill(signal: SIGKILL)
        }
        ambassador?.close()
        ambassador = nil
        forgetInherited()
    }

    // MARK: - The ambassador

    private func start() {
        do throws(UVError) {
            let later = try UnixSocket.listen(at: directory.ambassadorPath)
            defer { Glibc.close(later) }
            let (ours, theirs) = try UnixSocket.pair()
            defer { Glibc.close(theirs) }
            var options = ChildProcess.Options(program: program, arguments: arguments)
            options.extraDescriptors = [theirs, later]
            // The ambassador outlives the agent. If it inherited the agent's output, a reader of that output would
            // never see its end.
            options.output = .null
            options.error = .null
            options.newSession = true
            do throws(UVError) {
                process = try ChildProcess(loop: loop, options: options) { [weak self] status in
                    self?.process = nil
                    self?.onLog?(.debug, "an ambassador for Services ended (\(status))")
                }
            } catch {
                Glibc.close(ours)
                throw error
            }
            if let process { ServiceCgroup.release(process.pid) }
            talk(to: ours)
            // Configure the ambassador without waiting for its greeting, because configuring it also installs the rules
            // that redirect Service addresses in each pod. A pod that started without them would connect to itself at
            // every Service address.
            if ambassador != nil { adopt([]) }
        } catch {
            onLog?(.error, "the ambassador for Services cannot be started: \(error)")
            restart()
        }
    }

    private func restart() {
        timer.start(after: backOff.next()) { [weak self] in self?.start() }
    }

    private func talk(to socket: Int32) {
        guard let lines = try? DescriptorLines(loop: loop, adopting: socket) else { return restart() }
        ambassador = lines
        isAdopted = false
        lines.onLine = { [weak self] line, descriptors in self?.received(AmbassadorMessage(line), descriptors) }
        lines.onClose = { [weak self] in
            guard let self else { return }
            ambassador = nil
            for then in draining.values { then() }
            draining = [:]
            onLog?(.warning, "the ambassador for Services ended; it is started again")
            restart()
        }
    }

    private func received(_ message: AmbassadorMessage?, _ descriptors: [Int32]) {
        switch message {
        case .greeting(identity, let pods):
            backOff.reset()
            if !isAdopted { adopt(pods) }
        case .greeting: ambassador?.send(AmbassadorMessage.retire.line)
        case .pod, .port: return inherited.append((message ?? .retire, descriptors))
        case .retire:
            ambassador?.close()
            ambassador = nil
            start()
        case .drained(let key): draining.removeValue(forKey: key)?()
        case .flow(let service, let account): onFlow?(service, account)
        case .log(let text): onLog?(.warning, "ambassador for Services: \(text)")
        default: break
        }
        for descriptor in descriptors { Glibc.close(descriptor) }
    }

    private func forgetInherited() {
        for descriptor in inherited.flatMap(\.1) { Glibc.close(descriptor) }
        inherited = []
    }

    /// Sends the ambassador the keys, the pending drains and the sockets of all pods, except for `pods`, whose sockets
    /// it has already.
    private func adopt(_ pods: [String]) {
        isAdopted = true
        ambassador?.send(AmbassadorMessage.keys(keys.bytes).line)
        var known = Set(pods)
        for (message, descriptors) in inherited {
            ambassador?.send(message.line, descriptors: descriptors)
            if case .pod(let key, _, _, _, _) = message { known.insert(key) }
        }
        forgetInherited()
        // Repeat the pending drain requests, because the previous ambassador does not finish them when it is replaced.
        for key in draining.keys { ambassador?.send(AmbassadorMessage.drain(key: key).line) }
        if isCurrent { ambassador?.send(AmbassadorMessage.follow.line) }
        disconnectBroken()
        runtime?.openListeners(except: known) { [weak self] key, name, result in
            guard let self else { return }
            switch result {
            case .success(let sockets):
                let spec = runtime?.spec(key: key)
                let ports = (spec?.hostPorts ?? []).map { ($0.hostPort ?? 0, $0.port) }
                let message = AmbassadorMessage.pod(
                    key: key, name: name, ports: Dictionary(ports, uniquingKeysWith: { first, _ in first }),
                    address: spec?.address, hasEgress: spec?.hasEgress ?? true)
                ambassador?.send(message.line, descriptors: sockets)
            case .failure(let error):
                // Log each reason only once, because it is the same for all pods.
                if problem != error.message { onLog?(.warning, "pods cannot reach Services: \(error.message)") }
                problem = error.message
            }
        }
    }
}
