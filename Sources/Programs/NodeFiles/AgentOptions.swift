// Settings of `coterie agent`, combined from flags, environment and configuration file.
import CentralLogs
import Client
import Glibc
import Model
import NodeCore
import Pods
import Protocol

/// All settings of an agent. `coterie agent --help` explains each.
public struct AgentOptions: Sendable {
    public enum QueueListener: Hashable, Sendable {
        case off
        case at(SocketAddress)
        /// A socket that is bound already.
        case descriptor(Int32)
    }

    /// Which local users may use a queue port on loopback: only the agent's own user and root, or everyone.
    public enum QueueUsers: String, Hashable, Sendable, CaseIterable {
        case owner, any
    }

    /// Who may read the console without a credential: the agent's own user and root, every user of this machine, or everybody
    /// who reaches its address.
    public enum HTTPUsers: String, Hashable, Sendable, CaseIterable {
        case owner, local, any
    }

    /// What becomes of the pods when the agent's process ends: they keep running and the next agent takes them over, or
    /// they end too.
    public enum PodsOnExit: String, Hashable, Sendable, CaseIterable {
        case keep, end
    }

    public var name: String
    public var cluster: String = "coterie"
    public var bind: SocketAddress
    public var advertise: SocketAddress?
    public var join: [SocketAddress] = []
    /// Seed addresses, as HOST:PORT, whose host names could not be resolved yet: see ``Agent/join(_:named:)``.
    public var joinNames: [String] = []
    /// The names behind the addresses in `join`.
    public var resolvedNames: [String: SocketAddress] = [:]
    /// How many nodes bootstrap the cluster together; 0 to only join an existing one. Nil means 1 without `join`, and 0
    /// with it.
    public var expect: Int?
    public var dataDirectory: String
    /// The console's address; nil for no console.
    public var http: SocketAddress?
    public var httpUsers: HTTPUsers = .owner
    /// The certificate of the console and its key, in PEM form. Without them, a console that other hosts reach makes its own.
    public var httpCertificate: (file: String, keyFile: String)?
    /// Further names and addresses for the certificate that the node makes.
    public var httpNames: [String] = []
    public var queue: QueueListener = .off
    public var queueUsers: QueueUsers = .owner
    /// See ``NodeOptions/queueJobBytes``.
    public var queueJobBytes: Int?
    public var tags: [String: String] = [:]
    public var sandbox: SandboxMode = .auto
    public var podsOnExit: PodsOnExit = .keep
    /// The range of pod addresses. Nil keeps the cluster's, or else chooses one that this host does not use.
    public var podNetwork: CIDR?
    /// See ``PodRuntimeOptions/processLimit``.
    public var podProcesses: Int?
    /// Overrides the detected number of cores.
    public var cores: Int?
    /// See ``PodRuntimeOptions/niceness``.
    public var niceness: Int = 0
    /// See ``PodRuntimeOptions/sharedDirectories``.
    public var sharedDirectories: [String] = []
    public var gpus: GPUInventory = GPUInventory()
    /// Detects the GPUs again. Nil if pods get no GPUs.
    public var findGPUs: (@Sendable () -> GPUInventory)?
    public var isWorker: Bool = false
    /// See ``PodRuntimeOptions/workerImage``.
    public var imageVariables: [String: String] = [:]
    /// The grace period of the Kubernetes pod in which this container worker runs; nil if that is unknown.
    public var containerGracePeriod: TimeSpan?
    public var runsPods: Bool { tags[ContainerWorkers.memberTag] == nil }
    public var keyFile: String?
    public var version: String = "0"
    /// Paths of the other programs: `coterie` itself, `coterie-console`, `coterie-init`, `coterie-unpack`.
    public var programs: Programs
    public var logLevel = LogLevel.info
    public var logFormat = AgentLog.Format.text
    /// See ``NodeOptions/deadVoterGrace``.
    public var deadVoterGrace = TimeSpan.seconds(300)
    /// See ``NodeOptions/silentNodeGrace``.
    public var silentNodeGrace = TimeSpan.seconds(60)
    /// With fewer free bytes in the data directory, the node is unhealthy.
    public var minimumFreeDisk: UInt64 = 32 << 20
    /// See ``NodeOptions/highestLevel``.
    public var highestLevel = FeatureLevel.highest
    /// How many bytes the jobs of all queues may take. See ``defaultQueueMemory``.
    public var queueMemory = AgentOptions.defaultQueueMemory

    /// How many bytes the data of scatter jobs may take on this node's disk; nil for a quarter of the file system.
    public var jobStorage: Int?
    /// The budget and the retention of the stored logs on this node.
    public var logLimits = LogLimits()

    /// A fifth of the machine's memory. The rest is needed for temporary data: loading a snapshot takes the size of the
    /// jobs twice, once as bytes and once as decoded state, and the Raft log still holds entries of deleted jobs.
    public static var defaultQueueMemory: Int { MachineMemory.bytes / 5 }

    public struct Programs: Sendable {
        public var coterie: String
        /// `coterie` linked statically, for containers with an image. Nil if it is not installed.
        public var staticCoterie: String?
        public var console: String
        public var initProcess: String
        public var unpacker: String

        public init(coterie: String, console: String, initProcess: String, unpacker: String) {
            self.coterie = coterie
            self.console = console
            self.initProcess = initProcess
            self.unpacker = unpacker
        }
    }

    public init(name: String, bind: SocketAddress, dataDirectory: String, programs: Programs) {
        self.name = name
        self.bind = bind
        self.dataDirectory = dataDirectory
        self.programs = programs
    }
}

/// The data that an agent reports when its listeners are bound.
public struct AgentReady: Sendable {
    public var id: NodeID
    public var name: String
    public var address: SocketAddress
    public var http: SocketAddress?
    public var queue: SocketAddress?

    package init(
        id: NodeID, name: String, address: SocketAddress, http: SocketAddress? = nil, queue: SocketAddress? = nil
    ) {
        self.id = id
        self.name = name
        self.address = address
        self.http = http
        self.queue = queue
    }
}

extension PodRuntimeOptions {
    /// The settings for the pods of an agent.
    package init(_ options: AgentOptions, _ directory: some DataPaths, address: SocketAddress = .loopback(port: 0)) {
        self.init(
            podsDirectory: directory.podsPath, imageDirectory: directory.imagesPath,
            initPath: options.programs.initProcess, supplied: options.programs.coterie, sandbox: options.sandbox,
            nodeName: options.name, nodeAddress: address.hostText,
            maskedPaths: PodSecrets.secrets(options, directory.path) + [DefaultPaths.stateDirectory])
        findNodes = { [own = directory.path] in AccountNodes.directories(beside: own) }
        // ssh takes the home directory from the user database, and other programs from HOME.
        homes = [getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) }, environmentVariable("HOME")].compactMap
        { $0 }
        volumesDirectory = directory.volumesPath
        suppliedToImages = options.programs.staticCoterie
        outlivesAgent = options.podsOnExit == .keep
        hasGroupsApart = outlivesAgent
        numbersFile = directory.podNumbersPath
        workerImage = options.tags[ContainerWorkers.imageTag].map { ($0, options.imageVariables) }
        processLimit = options.podProcesses ?? processLimit
        niceness = options.niceness
        (sharedDirectories, gpus) = (options.sharedDirectories, options.gpus)
    }
}
