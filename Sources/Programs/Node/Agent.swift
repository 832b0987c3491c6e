// The agent connects the state machine of a node (`NodeCore`) to sockets, the disk and pods, all on one event loop. It
// makes no decisions: it turns events into inputs, and effects into system calls.
import CentralLogs
import EventLoop
import Glibc
import Images
import Membership
import Model
import NodeCore
import NodeDocuments
import NodeFiles
import NodePods
import Pods
import Protocol
import Queues
import Security
import Transport
import Wire

/// A running node. Confined to the thread of its event loop.
public final class Agent {
    let loop: EventLoop
    let options: AgentOptions
    let directory: DataDirectory
    let keys: KeyController
    let seals: SecretSeals
    let storage: Storage
    var core: NodeCore
    let datagrams: DatagramLanes
    let socket: UDPSocket
    lazy var datagramStreams: DatagramStreams = DatagramStreams(loop: loop, own: ready.address)
    /// Nil unless the node has `up --through-ssh`.
    var tunnels: TunnelReport?
    let peers: PeerNetwork
    let clients: ClientServer
    let broker: StreamBroker
    let pods: PodAgent
    let scatter = ScatterHost()
    /// The thread of the log store, started when it is first needed.
    var logs: LogThread?
    lazy var imageHandover: ImageHandover = ImageHandover(
        loop: loop, directory: directory, program: options.programs.coterie)
    var hasHandedOver: Bool = false
    lazy var gpuWatch: GPUWatch = GPUWatch(loop: loop, options: options)
    lazy var usage: UsageController = UsageController(loop: loop, directory: directory) { [pods] in
        pods.runtime?.usageSources ?? []
    }
    let watches: Watches
    let lists: ListMaker
    let queueServer: QueueServer
    var exports = SnapshotDownloads()
    var attempts = AttemptRecords()
    var traffic: TrafficReports = TrafficReports()
    let flows: FlowController
    var leftLogs: LeftLogs
    let leaderClient: PeerClients
    var admissions = Admissions()
    var tokens = TokenRequests()
    let joinWatch: JoinWatch
    let knownPeers: KnownPeers
    /// The addresses of the peers that this node had before it was reset. They serve as additional seed addresses.
    let formerPeers: [SocketAddress]
    let disk: DiskWatch
    let descriptors: DescriptorWatch = DescriptorWatch()
    var toldAilment: Ailment?
    /// The id of the latest linearizable read that was started to renew the leases of pods. Queues, snapshots and
    /// client admission start such reads too, and the ids must not collide.
    private var podRead: UInt64 = 1 << 61
    private let audit: AuditLog
    let consoleSettings: ConsoleSettings?
    private var console: ConsoleProcess?
    private let timer: LoopTimer
    private let streamTimer: LoopTimer
    private let applyTimer: LoopTimer
    private let lastWordsTimer: LoopTimer
    private var flushScheduled = false
    private var armedFor = MonotonicTime.distantFuture
    /// The minute (since 1970) that was last passed to the core.
    var minute: UInt64 = 0
    private var stopping: (() -> Void)?
    private(set) var stopped = false
    var agentLog: AgentLog

    public let ready: AgentReady

    /// Binds all sockets and recovers the node's state. Sends nothing before ``start()``. On failure, throws an error
    /// with the place and a remedy, and releases all sockets.
    public init(loop: EventLoop, options: AgentOptions) throws(CoterieError) {
        self.loop = loop
        self.options = options
        agentLog = AgentLog(node: options.name, format: options.logFormat, level: options.logLevel)
        let directory = try DataDirectory(path: options.dataDirectory)
        self.directory = directory
        let joins = !options.join.isEmpty || !options.joinNames.isEmpty
        // A network address without a cluster key would be open to everyone.
        if options.keyFile == nil, !directory.hasKey, !options.bind.isLoopback {
            throw CoterieError(
                .notAllowed, "\(options.bind) is not a loopback address and there is no cluster key",
                hint: "get it with coterie join, or make one with coterie keygen FILE "
                    + "and start every node with --key FILE")
        }
        // Only a node that bootstraps a cluster alone may generate a cluster key. Several nodes that bootstrap
        // together, even on loopback, would otherwise end up with different keys.
        let kept = try directory.keys(importing: options.keyFile, mayCreate: !joins && (options.expect ?? 1) <= 1)
        keys = KeyController(loop: loop, directory: directory.path, keys: kept)
        let keyring = kept.keyring
        seals = try SecretSeals(keyring)

        let bound = try BoundListeners(loop: loop, options: options, directory: directory)
        socket = bound.udp
        let advertise = try Agent.advertised(options, bound.address)
        consoleSettings = try ConsoleSettings(options, directory, keyring, node: bound.address, advertised: advertise)
        knownPeers = KnownPeers(loop: loop, directory: directory.path, id: directory.id)
        let knowsPeers: Bool = knownPeers.mayExist(options, own: advertise)
        let opened = try Storage.open(
            loop: loop, directory: directory, cluster: options.cluster, knowsPeers: knowsPeers)
        storage = opened.storage
        formerPeers = opened.recovery.hasNeverBelonged ? knownPeers.beforeReset(options, own: advertise) : []

        let expect: Int = options.expect ?? (joins || !formerPeers.isEmpty ? 0 : 1)
        if options.isWorker, expect > 0, opened.recovery.hasNeverBelonged {
            throw CoterieError(
                .badInput, "a worker node cannot found a cluster", hint: "give it --join with a member, and no --expect"
            )
        }
        if !options.isWorker {
            try WorkerFile.remove(in: directory.path)
        } else if opened.recovery.hasNeverBelonged {
            try WorkerFile.write(in: directory.path)
        }
        var settings = Agent.settings(
            options, directory, expect: expect, address: advertise, queuePort: bound.queueAddress?.port ?? 0)
        var system = SystemRandomNumberGenerator()
        let run = RunID(using: &system)
        settings.raft.run = run
        let holders = ConnectionHolders(run: system.next())
        settings.connectionHolders = holders
        settings.keys = kept.register()
        core = try NodeCore(
            options: settings, recovery: opened.recovery, generator: SeededGenerator(seed: system.next()), now: loop.now
        )
        do {
            precondition(
                MembershipOptions().datagramBytes <= DatagramChannel.maximumPlain, "gossip fits into a datagram")
            datagrams = try DatagramLanes(keyring, sender: directory.id, run: run)
        } catch {
            throw CoterieError(.failed, "datagrams cannot be sealed: \(error)")
        }
        let process = ProcessIdentity(run: run, name: options.name, address: advertise)
        let role = Hello.Role.node(
            directory.id, incarnation: directory.startCounter, cluster: options.cluster, process: process)
        peers = PeerNetwork(
            loop: loop, keys: keyring.keys, hello: Hello(role: role, level: options.highestLevel))
        let welcome = Welcome(
            agreedProtocol: Hello.maximumProtocol, node: directory.id, name: options.name, process: process)
        clients = ClientServer(loop: loop, key: keyring, welcome: welcome, clusterName: options.cluster, peers: peers)
        broker = StreamBroker(loop: loop, key: keyring.oldest, self: directory.id)
        flows = FlowController(loop: loop, node: options.name)
        leftLogs = LeftLogs(podsPath: directory.podsPath)
        pods = try PodAgent(
            loop: loop, options: options, directory: directory, address: advertise, keys: keyring, seals: seals)
        queueServer = QueueServer(loop: loop, nodeID: directory.id, version: options.version, holders: holders)
        lists = ListMaker(loop: loop)
        watches = Watches(loop: loop, node: options.name, key: keyring.oldest)
        leaderClient = PeerClients(loop: loop, origin: "the leader", timeout: .seconds(1))
        joinWatch = JoinWatch(loop: loop)
        disk = DiskWatch(loop: loop, path: directory.path, minimum: options.minimumFreeDisk)
        audit = AuditLog(loop: loop, path: directory.auditPath)
        timer = LoopTimer(loop: loop)
        streamTimer = LoopTimer(loop: loop)
        applyTimer = LoopTimer(loop: loop)
        lastWordsTimer = LoopTimer(loop: loop)
        ready = AgentReady(
            id: directory.id, name: options.name, address: advertise, http: options.http, queue: bound.queueAddress)
        wire(bound)
        for note in opened.notes { log(.warning, note) }
        if let note = consoleSettings?.note { log(.info, note) }
    }

    private static func advertised(_ options: AgentOptions, _ bound: SocketAddress) throws(CoterieError)
        -> SocketAddress
    {
        var address = options.advertise ?? bound
        if address.port == 0 { address.port = bound.port }
        guard !address.isUnspecified else {
            throw CoterieError(
                .badInput, "\(address.hostText) can be bound, but others cannot reach it",
                hint: "name the address that they shall use: --advertise HOST:PORT")
        }
        return address
    }

    // MARK: - Wiring

    private func wire(_ bound: BoundListeners) {
        wireDatagrams()
        storage.onInput = { [weak self] input in
            self?.input(input)
            if case .storageFailed = input { self?.stopJobPods() }
        }
        storage.onLog = { [weak self] level, text in self?.log(level, text) }
        peers.onFrame = { [weak self] id, frame in
            guard let kind = FrameKind(rawValue: frame.kind) else { return }
            self?.input(.peerFrame(kind, frame.payload, from: id))
        }
        peers.onPeerLost = { [weak self] id, isRefused in
            let crashed: Bool = isRefused && self?.trustsRefusals == true
            self?.log(.debug, "lost the stream to \(id)\(crashed ? ": its process is gone" : "")")
            self?.input(.peerLost(id, crashed: crashed))
        }
        peers.onFailure = { [weak self] id in self?.input(.streamFailed(id)) }
        peers.isMember = { [weak self] in self?.core.raft != nil }
        peers.isLeader = { [weak self] id, address in self?.core.follows(id, at: address) ?? false }
        peers.onDouble = { [weak self] reason, member in self?.input(.refusedAsDouble(reason, by: member)) }
        peers.onRefused = { [weak self] id, reason in
            guard let self else { return }
            // Only a fenced node refuses a stream with this code.
            if reason.code == .noLeader { input(.peerFenced(id)) }
            self.log(
                .warning,
                "the node \(self.core.membership.member(id)?.name ?? id.description) refuses streams: \(reason)")
        }
        clients.onRequest = { [weak self] id, request, authority in self?.requested(id, request, authority) }
        clients.onCancel = { [weak self] id in
            self?.watches.cancel(id)
            if let read = self?.exports.cancel(id) { self?.input(.cancelLocal(read)) }
            self?.input(.cancel(id))
        }
        clients.onConnectionClosed = { [weak self] connection in
            self?.watches.connectionClosed(connection)
            for read in self?.exports.connectionClosed(connection) ?? [] { self?.input(.cancelLocal(read)) }
            self?.input(.connectionClosed(connection))
        }
        clients.onStreamFrame = { [weak self] link, kind, frame, authority in
            self?.broker.handle(link, kind, frame, authority)
        }
        broker.locate = { [weak self] pod in self?.locate(pod) }
        broker.relayRefusal = { [weak self] in self?.core.relayRefusal(toPod: $0) }
        watches.relayRefusal = broker.relayRefusal
        broker.isLost = { [weak self] in self?.isLost(nodeAt: $0) ?? false }
        broker.refusal = { [weak self] request, authority, link in
            guard let self else { return CoterieError(.unavailable, "the node is stopping") }
            return decide(request, authority, from: .stream(link.stream.stream.peerText))
        }
        broker.onQueueStream = { [weak self] stream, pending, authority in
            self?.queueServer.serve(stream, pending: pending, by: authority)
        }
        broker.onScatterStream = { [weak self] service, link, authority throws(CoterieError) in
            if try self?.serveLogs(service, link, authority) == true { return true }
            return try self?.serveScatter(service, link, authority) ?? false
        }
        broker.onImageStream = { [weak self, readers = ImageReaders()] stream, pending in
            guard let self else { return stream.close() }
            _ = ImageConnection(
                stream, pending: pending, loop: loop, store: ImageStore(directory: directory.imagesPath),
                readers: readers)
        }
        broker.laterRefusal = { [weak self] in self?.core.refusalOfWaiting($0, by: $1) }
        broker.onExec = { [weak self] pod, submitter, stream, pending in
            _ = ExecConnection(stream, pending: pending) { [weak self] request throws(CoterieError) in
                guard let self else { throw CoterieError(.unavailable, "the node is stopping") }
                return try pods.exec(pod, request, by: submitter)
            }
        }
        broker.connect = { [weak self] pod, port, then throws(CoterieError) in
            try self?.pods.connect(pod, port, then: then)
        }
        clients.onPodTunnel = { [weak self] descriptor, bytes in self?.pods.listeners.pass(descriptor, bytes) }
        clients.onShareExceeded = { [weak self] in
            self?.log(.warning, "credential \($0) was refused: its share of the connections is in use")
        }
        clients.admit = { [weak self] credential, issuer, done in self?.admit(credential, issuer: issuer, done) }
        keys.onChange = { [weak self] keyring in self?.use(keyring) }
        keys.onLog = { [weak self] level, text in self?.log(level, text) }
        clients.versionDocument = { [weak self] in try? self?.core.document(.version).get().text() }
        clients.levelRefusal = { [weak self] level in self?.core.refusal(ofNodeAtLevel: level) }
        clients.descriptorRefusal = { [descriptors, name = options.name] in descriptors.refusal(ofClientOf: name) }
        clients.consoleProcess = { [weak self] in self?.console?.processID }
        knownPeers.onFailure = { [weak self] text in self?.log(.warning, text) }
        disk.onChange = { [weak self] in self?.tellHealth() }
        audit.onFailure = { [weak self] text in self?.log(.error, text) }
        pods.onReports = { [weak self] reports in self?.input(.podReports(reports)) }
        pods.onConnection = { [weak self] pod, stream in self?.clients.serve(pod: pod, stream: stream) }
        let wasReset: Bool = NodeReset.hasRun(in: directory.path)
        pods.volumes.compare = { [weak self] in self?.core.ownVolumes(stored: $0, wasReset: wasReset) }
        pods.volumes.onReport = { [weak self] in self?.input(.volumeReport($0)) }
        pods.volumes.onLog = { [weak self] level, text in self?.log(level, text) }
        pods.cronJob = { [weak self] in self?.core.cronJob(of: $0) }
        pods.jobOwner = { [weak self] in self?.core.scatterJob(ofPod: $0.name)?.owner }
        pods.runtime?.onLastUsage = { [weak self] in self?.recordLastUsage(of: $0) }
        pods.leads = { [weak self] in self?.core.leads($0) ?? false }
        pods.runtime?.ownerAccess = { [weak self] in self?.ownerAccess(of: $0) ?? OwnerAccess() }
        pods.runtime?.isStrictByDefault = { [weak self] in self?.core.isStrictByDefault(pod: $0) ?? true }
        pods.startTurn = { [weak self] in self?.startTurn(of: $0) }
        pods.waivedLimits = { [weak self] in self?.waivedLimits(of: $0) ?? [] }
        // Until the leader knows that this node has no sandbox, it places pods here that then fail.
        pods.onProbed = { [weak self] in
            self?.followLogin()
            self?.tellHealth()
        }
        wirePodNeeds()
        pods.onRead = { [weak self] in
            guard let self else { return }
            podRead += 1
            input(.localRead(podRead))
        }
        pods.agentHolders = queueServer.holders
        pods.onContainersEnded = { [weak self] holders, pod in self?.input(.containersEnded(holders, pod: pod)) }
        if options.runsPods { pods.onLog = { [weak self] level, text in self?.log(level, text) } }
        wireReaders()
        pods.onFailed = { [weak self] in self?.keepLogs(ofFailed: $0, in: $1) }
        pods.onUnsentLogs = { [weak self] in self?.keepLogs(of: $0, in: $1) }
        pods.onCrashed = { [weak self] in self?.keepLogs(of: $0, in: $1) }
        clients.serve(streams: bound.streams)
        clients.serve(local: bound.local, owner: UInt32(geteuid()))
        queueServer.onInput = { [weak self] input in self?.input(input) }
        queueServer.answer = { [weak self] query, statistics, authority in
            self?.core.queueAnswer(query, node: statistics, by: authority) ?? .unavailable
        }
        queueServer.onRefused = { [weak self] in self?.refusedQueueUser() }
        wireQueuePort()
        if let listener = bound.queue {
            queueServer.serve(listener, onlyFor: options.queueUsers == .owner ? UInt32(geteuid()) : nil)
        }
    }

    /// Gives the pod agent access to the cluster state that pods need: images, Secrets, Services and network settings.
    private func wirePodNeeds() {
        pods.images.find = { [weak self] in self?.core.image(named: $0) }
        pods.images.names = { [weak self] in self?.core.images }
        pods.images.nodes = { [weak self] in
            guard let self else { return [] }
            // A random order spreads the load. The nodes that may not answer come last.
            var others = core.membership.members.filter { $0.state.isPresent && $0.id != self.directory.id }.shuffled()
            _ = others.partition { !self.core.condition(of: $0.id).isReachable }
            return others.map(\.address)
        }
        pods.images.sharingAddress = { [weak self] in
            guard let self, core.usableLevel >= FeatureLevel.directTransfers else { return nil }
            return core.membership.member(directory.id)?.address
        }
        pods.secret = { [weak self] in self?.core.secret(named: $0) }
        pods.podNetwork = { [weak self] in self?.core.podNetwork }
        pods.services = { [weak self] in self?.core.services }
        pods.listeners.replaceablePorts = { [weak self] in self?.core.replaceablePorts(of: $0) ?? [] }
        pods.onPauseJobs = { [weak self] in self?.input(.pauseReserves(pod: $0, $1)) }
        pods.hasJobs = { [weak self] in self?.core.hasJobs($0) ?? false }
        // Pods must not reach the ports of nodes. The core knows only the advertised ports, so add this node's bound
        // port, which may differ.
        pods.clusterPorts = { [weak self, port = socket.localAddress?.port ?? 0] in
            self?.core.clusterPorts.union([.loopback(port: port)]) ?? []
        }
        pods.listeners.onLog = { [weak self] level, text in self?.log(level, text) }
        pods.images.onLog = { [weak self] level, text in self?.log(level, text) }
    }

    func locate(_ pod: String) -> StreamBroker.Location? {
        guard let node = core.podNode(pod) else { return nil }
        if node == directory.id { return .here }
        return core.membership.member(node).map { .node($0.address) }
    }

    /// Starts to listen, gossip and serve clients.
    public func start() {
        SmallSegments.areUsed = false
        tellTime()
        input(.isolation(isolation))
        followTunnels()
        socket.start()
        beginJoining()
        disk.measure()
        input(.cannotEnforce(pods.unenforced))
        wireFlows()
        wireLeftLogs()
        pods.start()
        if options.tags[ContainerWorkers.imageTag] != nil {
            scatter.memoryGuard = MemoryGuardThread(loop: loop, log: agentLog)
        }
        // Check the streams to the voters regularly, because streams break and voters return.
        streamTimer.start(every: .milliseconds(500)) { [weak self] in
            self?.followTunnels()
            self?.keepStreams()
            self?.followAccess()
            self?.followScatterJobs()
            if let self { pods.watchSilence(core.silenceRules) }
            self?.followLogs()
            self?.followUsage()
            self?.followHandover()
            self?.followLogin()
            self?.lookForGPUs()
            self?.audit.tick()
            self?.tellTime()
            self?.watchJoining()
            self?.rememberPeers()
            self?.disk.measure()
            self?.tellHealth()
            self?.lookForProblems()
        }
        if let consoleSettings {
            let console = ConsoleProcess(
                loop: loop, program: options.programs.console, arguments: consoleSettings.arguments)
            console.onLog = { [weak self] level, text in self?.log(level, text) }
            console.start()
            self.console = console
        }
        flush()
    }

    /// Adds a seed address, after one of the host names in ``AgentOptions/joinNames`` has been resolved to it.
    public func join(_ address: SocketAddress, named name: String) {
        guard stopping == nil else { return }
        joinWatch.unresolved.removeAll { $0 == name }
        if address != ready.address { joinWatch.add([address], origin: "--join") }
        input(.join([address]))
    }

    private func rememberPeers() {
        guard let configuration = core.raft?.configuration else { return }
        knownPeers.follow(configuration.voters + configuration.learners, lineage: core.lineage) {
            core.membership.member($0)?.address
        }
    }

    // MARK: - Inputs

    var refusedDatagrams: UInt64 = 0
    var gossipTraffic = Traffic()
    /// When this process began, in seconds since 1970.
    let startedSeconds: Double = {
        var clock = timespec()
        clock_gettime(CLOCK_REALTIME, &clock)
        return Double(clock.tv_sec) + Double(clock.tv_nsec / 1_000_000) / 1_000
    }()
    private var refusedQueueUsers: UInt64 = 0

    private func refusedQueueUser() {
        refusedQueueUsers += 1
        guard refusedQueueUsers == 1 else { return }
        log(.warning, "another user of this machine was refused at the queue port; --queue-users any lets everybody in")
    }

    /// Passes an input to the core. Its effects are carried out once, at the end of this turn of the loop.
    func input(_ input: NodeInput) {
        guard !stopped else { return }
        core.handle(input, now: loop.now)
        scheduleFlush()
    }

    func scheduleFlush() {
        guard !flushScheduled else { return }
        flushScheduled = true
        loop.beforeWaiting { [weak self] in
            self?.flushScheduled = false
            self?.flush()
        }
    }

    // MARK: - Effects

    private func flush() {
        guard !stopped else { return }
        for effect in core.takeUrgentEffects() { perform(effect) }
        guard core.hasBacklog else { return endTurn() }
        // Committed entries are waiting to be applied. Do that later, so that the answers above are sent first: at the
        // end of this turn of the loop, or after 1 ms if the disk is busy writing entries.
        if storage.isBusy {
            if !applyTimer.isActive {
                applyTimer.start(after: .milliseconds(1)) { [weak self] in self?.endTurn() }
            }
        } else {
            loop.beforeWaiting { [weak self] in self?.endTurn() }
        }
    }

    private func endTurn() {
        guard !stopped else { return }
        applyTimer.stop()
        for effect in core.takeEffects() { perform(effect) }
        let next = core.nextDeadline
        if next != armedFor {
            armedFor = next
            if next == .distantFuture {
                timer.stop()
            } else {
                timer.start(at: next) { [weak self] in
                    self?.armedFor = .distantFuture
                    self?.input(.timer)
                }
            }
        }
        if lastWordsUntil != nil { finishIfDone() }
    }

    private func perform(_ effect: NodeEffect) {
        switch effect {
        case .datagram(let bytes, let to): send(datagram: bytes, to: to)
        case .peerFrame(let kind, let payload, let to, let address):
            peers.send(Frame(kind: kind.rawValue, channel: 0, payload: payload), to: to, at: address)
        case .persist(let request): storage.persist(request)
        case .found(let request): storage.found(request)
        case .persistPromise(let promise): storage.persistPromise(promise)
        case .persistLineage(let lineage): storage.persistLineage(lineage)
        case .persistFence(let fence): storage.persistFence(fence)
        case .withdraw(let why):
            queueServer.close()
            clients.withdraw(why)
        case .makeSnapshot(let metadata, let image): storage.makeSnapshot(metadata, image)
        case .testLink(let test): run(test)
        case .useSmallSegments(let areNeeded): useSmallSegments(areNeeded)
        case .detached(let why): turnClientsAway(why)
        case .trimMemory: loop.blocking(trimHeap) { _ in }
        case .sendSnapshot(let send):
            storage.readSnapshot(send) { [weak self] chunk in
                guard let self else { return }
                guard let chunk else { return self.input(.snapshotSendFailed(to: send.to)) }
                if let frame = self.core.snapshotFrame(chunk, to: send.to) { self.perform(frame) }
            }
        case .storeSnapshotChunk(let chunk): storage.storeChunk(chunk, highestLevel: options.highestLevel)
        case .respond(let id, let response): clients.respond(id, response)
        case .respondFromState(let id, let query, let viewer):
            answerFromState(query, for: viewer) { [weak self] in self?.clients.respond(id, $0) }
        case .localResult(let id, let result):
            if !tokenCommandEnded(id, result) { queueServer.completed(id, result) }
        case .localReadReady(let id, let error):
            if admitted(after: id, error) { return }
            if id == podRead { return pods.leasesAnswered(error == nil ? core.ownPods : nil) }
            guard let request = exports.requestWaiting(for: id) else { return queueServer.readReady(id, error) }
            export(for: request, error)
        case .assignments(let records):
            // The Secrets of these pods may need a key that arrived in the same Raft log entries, so update the keys
            // first.
            keys.follow(core.keyRegister)
            if !options.runsPods { giveBackJobPods(records) }
            assign(records)
        case .event(let event): watches.publish(event, now: loop.now)
        case .audit(let fact, let source): audit.note(fact, from: address(of: source))
        case .changed(let topics):
            watches.changed(topics)
            if topics.contains(.scatterRecords) { scatter.earlyStreams.resume { core.scatterJobs[$0] != nil } }
            if topics.contains(.gathers) { retireLeaves() }
            if topics.contains(.pods) { pods.clusterChanged() }
            if topics.contains(.elections) { pods.electionsChanged() }
            if topics.contains(.credentials) { followAccess() }
            if topics.contains(.gathers), !scatter.hasSeenJobs { followScatterJobs() }
            if topics.contains(.members) {
                pods.membersChanged()
                if scatter.content != nil { followScatterJobs() }
            }
            if topics.contains(.members) || topics.contains(.leader) {
                keepStreams()
                rememberPeers()
                onSummary?(summary)
            }
        case .log(let level, let text): log(level, text)
        case .stopped: finishStopping()
        case .fenced(let why):
            log(.error, "\(why)")
            failure = why
            stop {}
        }
    }

    /// Keeps streams to all voters open. When a leader dies, the voters ask each other for votes, and a handshake would
    /// delay the election.
    private func keepStreams() {
        for (id, address) in core.livingVoters { peers.keepStream(to: id, at: address) }
    }

    public func log(_ level: LogLevel, _ text: String) { agentLog.write(level, text) }

    /// Called with the new ``summary`` when it may have changed.
    public var onSummary: ((String) -> Void)?

    /// A line for people that describes the node's role in its cluster:
    /// `voter, led by host2; members: 2 alive, 1 dead`.
    public var summary: String {
        guard case .success(let status) = core.document(.status), let role = status["node"]?["role"]?.stringValue,
            role != "none"
        else { return "belongs to no cluster yet" + (core.joinBlocker.map { ": \($0.message)" } ?? "") }
        let leader = status["leader"]?["name"]?.stringValue
        let position = role == "leader" ? role : "\(role), \(leader.map { "led by \($0)" } ?? "no leader")"
        let members = ["alive", "suspect", "dead", "left"].compactMap { state -> String? in
            let count = status["members"]?[state]?.intValue ?? 0
            return count > 0 ? "\(count) \(state)" : nil
        }
        return "\(position); members: \(members.joined(separator: ", "))"
    }

    // MARK: - Stopping

    /// Stops the node gracefully, for example after SIGTERM: hands leadership over, tells the members that it leaves,
    /// and calls `done`. The pods end within their grace periods. If `keepingPods` is true, they keep running instead,
    /// and the next agent takes them over.
    public func stop(keepingPods: Bool = false, _ done: @escaping () -> Void) {
        guard stopping == nil else { return }
        stopping = done
        onStopping?()
        guard !(keepingPods && pods.canOutliveAgent) else { return shutDown(keepingPods: true) }
        saveCheckpoints(pausingFor: checkpointWait) { [self] in shutDown(keepingPods: keepingPods) }
    }

    private func shutDown(keepingPods: Bool) {
        pods.shutdown(keepingPods: keepingPods) { [weak self] in
            self?.podsAreGone = true
            self?.finishIfDone()
        }
        input(.shutdown)
    }

    public var isStopping: Bool { stopping != nil }
    public var hasLeader: Bool { core.raft?.leader != nil }

    /// Called when the node begins to stop, also if an operator requested that through the cluster. Set by the command
    /// line.
    public var onStopping: (() -> Void)?
    /// Called when the agent has stopped, for whatever reason.
    public var onStopped: (() -> Void)?
    /// The error that ended the agent; nil if the stop was requested.
    public private(set) var failure: CoterieError?
    private var podsAreGone = false
    private var coreIsDone = false
    private var isDraining = false

    private func finishStopping() {
        coreIsDone = true
        pods.saidGoodbye()
        finishIfDone()
    }

    /// How long a stopping agent waits for the final status reports of its pods to be committed. Those reports let the
    /// pods start elsewhere at once. The wait is short because nothing can be committed without a leader, and the next
    /// leader notices the stopped node by itself.
    private static let lastWordsTimeout = TimeSpan.seconds(1)
    private var lastWordsUntil: MonotonicTime?

    private func finishIfDone() {
        guard coreIsDone, podsAreGone, !stopped, !isDraining else { return }
        if pods.hasHandedBack {
            let until = lastWordsUntil ?? loop.now + Agent.lastWordsTimeout
            if lastWordsUntil == nil {
                lastWordsUntil = until
                lastWordsTimer.start(at: until) { [weak self] in self?.finishIfDone() }
            }
            // Wait until the pods' reports are committed. Check for unsent reports too, because the core receives them
            // only at the end of this turn of the loop.
            if loop.now < until, pods.hasUnsentReports || core.hasOwnCommands { return }
        }
        lastWordsTimer.close()
        isDraining = true
        // Clients of the queue port still get the answers to the commands they have sent.
        queueServer.drain { [weak self] in self?.finish() }
    }

    private func finish() {
        guard !stopped else { return }
        // Process the last inputs from connections that have just closed.
        flush()
        stopped = true
        console?.stop()
        joinWatch.stop()
        queueServer.stop()
        watches.stop()
        lists.stop()
        leaderClient.close()
        flows.stop()
        broker.stop()
        scatter.stop()
        logs?.stop()
        usage.stop()
        imageHandover.stop()
        clients.stop()
        peers.stop()
        datagramStreams.close()
        socket.close()
        timer.close()
        streamTimer.close()
        applyTimer.close()
        storage.close()
        audit.close()
        unlink(directory.socketPath)
        let done = stopping
        // The last messages (goodbyes) are sent at the end of this turn of the loop.
        loop.beforeWaiting { [weak self] in
            done?()
            self?.onStopped?()
        }
    }
}
