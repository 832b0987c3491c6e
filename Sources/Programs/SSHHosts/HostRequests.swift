// The requests that a ``HostLink`` sends, and a ``HostSession`` carries out. Both ends always run the same build.
import ClusterCommands
import CommandKit
import Wire

enum HostVerb: String {
    case claim, identify, look, listen, start, awaitMembership, probe, joinToken, logIn, renew, remove, keep, status
    case settle, work, saveCheckpoints, stop, runningPeers, endOfLog, storeList, reset, recover, awaitPlainNodes
    case examineTunnels, barTunnels, admitTunnels, openTunnels, needTunnels
}

protocol HostRequest: HostMessage {
    associatedtype Answer: HostValue
    static var verb: HostVerb { get }
}

extension HostRequest {
    mutating func fields(_ field: inout MessageFields) {}
}

enum Request {
    /// Recognizes a host that one command reaches under two names.
    struct Claim: HostRequest {
        typealias Answer = ClaimAnswer
        static let verb: HostVerb = .claim
        /// The command's random token.
        var run: String = ""
        var host: String = ""

        mutating func fields(_ field: inout MessageFields) {
            field("run", &run)
            field("host", &host)
        }
    }

    /// Asks which node the directory has.
    struct Identify: HostRequest {
        typealias Answer = NodeIdentity
        static let verb: HostVerb = .identify
    }

    /// Checks whether a node can start. Changes nothing.
    struct Look: HostRequest {
        typealias Answer = HostFacts
        static let verb: HostVerb = .look
        /// The user's name for the cluster, for hints.
        var name: String = ""
        var flags: [String] = []
        var isWorker: Bool = false
        var hasLoginEnvironment: Bool = false
        var isLikeSSH: Bool = false

        mutating func fields(_ field: inout MessageFields) {
            field("name", &name)
            field("flags", &flags)
            field("worker", &isWorker)
            field("loginEnv", &hasLoginEnvironment)
            field("likeSsh", &isLikeSSH)
        }
    }

    /// Begins an ``AddressTrial``.
    struct Listen: HostRequest {
        typealias Answer = ListeningAddresses
        static let verb: HostVerb = .listen
        /// Whether to listen even if the host has only one address.
        var always: Bool = false

        mutating func fields(_ field: inout MessageFields) { field("always", &always) }
    }

    /// Gives the host a key of the cluster's own, and runs a ``ConfinementProbe``.
    struct ExamineTunnels: HostRequest {
        typealias Answer = Confinement
        static let verb: HostVerb = .examineTunnels
        /// The user's name for the cluster, for hints.
        var name: String = ""
        var mark: String = ""
        var node: String = ""
        var isFounding: Bool = false

        mutating func fields(_ field: inout MessageFields) {
            field("name", &name)
            field("mark", &mark)
            field("node", &node)
            field("founding", &isFounding)
        }
    }

    /// Bars the host's ``AuthorizedKeys``.
    struct BarTunnels: HostRequest {
        typealias Answer = RemainingLines
        static let verb: HostVerb = .barTunnels
        var label: String = ""

        mutating func fields(_ field: inout MessageFields) { field("label", &label) }
    }

    /// Lets the host's key in, or takes its line out if there is an obstacle.
    struct AdmitTunnels: HostRequest {
        typealias Answer = TunnelHost
        static let verb: HostVerb = .admitTunnels
        var obstacle: String = ""

        mutating func fields(_ field: inout MessageFields) { field("obstacle", &obstacle) }
    }

    /// Asks which of these nodes the host's own reaches only thanks to `--through-ssh`.
    struct NeedTunnels: HostRequest {
        typealias Answer = SilentAddresses
        static let verb: HostVerb = .needTunnels
        var addresses: [String] = []

        mutating func fields(_ field: inout MessageFields) { field("addresses", &addresses) }
    }

    /// Tries to open a tunnel to each of these hosts. The answer is a ``TunnelReport``.
    struct OpenTunnels: HostRequest {
        typealias Answer = JSONValue
        static let verb: HostVerb = .openTunnels
        var hosts: [TunnelListing] = []

        mutating func fields(_ field: inout MessageFields) { field("hosts", &hosts) }
    }

    /// Configures the node and starts its agent. A new node without a token founds a cluster.
    struct Start: HostRequest {
        typealias Answer = AgentStatus
        static let verb: HostVerb = .start
        var name: String = ""
        var cluster: String = ""
        var mark: String = ""
        var isWorker: Bool = false
        var flags: [String] = []
        var seeds: [String] = []
        var token: String?
        var isFounding: Bool = false
        var address: String?
        /// The addresses of other nodes.
        var taken: [String] = []
        var isLikeSSH: Bool = false

        mutating func fields(_ field: inout MessageFields) {
            field("name", &name)
            field("cluster", &cluster)
            field("mark", &mark)
            field("worker", &isWorker)
            field("flags", &flags)
            field("seeds", &seeds)
            field("token", &token)
            field("founding", &isFounding)
            field("address", &address)
            field("taken", &taken)
            field("likeSsh", &isLikeSSH)
        }
    }

    /// Waits until the node is a member, and has a leader.
    struct AwaitMembership: HostRequest {
        typealias Answer = AgentStatus
        static let verb: HostVerb = .awaitMembership
    }

    /// Tries to connect to these addresses.
    struct Probe: HostRequest {
        typealias Answer = SilentAddresses
        static let verb: HostVerb = .probe
        var addresses: [String] = []
        var usesTunnels: Bool = false

        mutating func fields(_ field: inout MessageFields) {
            field("addresses", &addresses)
            field("tunnels", &usesTunnels)
        }
    }

    /// Makes a join token with this lifetime.
    struct JoinToken: HostRequest {
        typealias Answer = JoinGrant
        static let verb: HostVerb = .joinToken
        var seconds: Int64 = 0

        mutating func fields(_ field: inout MessageFields) { field("seconds", &seconds) }
    }

    /// Renews the oldest of the owner's credentials with these ids, or else makes one.
    struct LogIn: HostRequest {
        typealias Answer = LoginGrant
        static let verb: HostVerb = .logIn
        var credentials: [String] = []
        var holder: String = ""

        mutating func fields(_ field: inout MessageFields) {
            field("credentials", &credentials)
            field("holder", &holder)
        }
    }

    /// Renews a credential, and never makes one.
    struct Renew: HostRequest {
        typealias Answer = Renewal
        static let verb: HostVerb = .renew
        var credential: String = ""

        mutating func fields(_ field: inout MessageFields) { field("credential", &credential) }
    }

    /// Removes the node with this id from the cluster.
    struct Remove: HostRequest {
        typealias Answer = Acknowledgement
        static let verb: HostVerb = .remove
        var node: String = ""

        mutating func fields(_ field: inout MessageFields) { field("node", &node) }
    }

    /// Stores what a node needs without `up`: the list of hosts, the owner's login, and its start at boot.
    struct Keep: HostRequest {
        typealias Answer = KeepAnswer
        static let verb: HostVerb = .keep
        /// The user's name for the cluster, for hints.
        var name: String = ""
        var list: HostList = HostList(cluster: "", mark: "")
        var login: LoginGrant?
        var startsAtBoot: Bool = false
        var hasTunnels: Bool = false
        var isLikeSSH: Bool = false

        mutating func fields(_ field: inout MessageFields) {
            field("name", &name)
            field("list", &list)
            field("login", &login)
            field("autostart", &startsAtBoot)
            field("tunnels", &hasTunnels)
            field("likeSsh", &isLikeSSH)
        }
    }

    /// Asks the node's agent.
    struct Status: HostRequest {
        typealias Answer = AgentStatus
        static let verb: HostVerb = .status
    }

    /// Waits until the voters suit this number of full members. The answer is the whole status.
    struct Settle: HostRequest {
        typealias Answer = JSONValue
        static let verb: HostVerb = .settle
        var members: Int64 = 0

        mutating func fields(_ field: inout MessageFields) { field("members", &members) }
    }

    /// Waits until gossip says that these nodes run plain jobs.
    struct AwaitPlainNodes: HostRequest {
        typealias Answer = PlainNodesAnswer
        static let verb: HostVerb = .awaitPlainNodes
        var nodes: [String] = []

        mutating func fields(_ field: inout MessageFields) { field("nodes", &nodes) }
    }

    /// Asks which shards a stop would end.
    struct Work: HostRequest {
        typealias Answer = RunningWork
        static let verb: HostVerb = .work
    }

    /// Stops the node's shards with checkpoints, and answers with the work that is left.
    struct SaveCheckpoints: HostRequest {
        typealias Answer = RunningWork
        static let verb: HostVerb = .saveCheckpoints
        /// The work of all hosts.
        var work: RunningWork = RunningWork()

        mutating func fields(_ field: inout MessageFields) { field("work", &work) }
    }

    /// Stops the node, so that it also stays stopped after a reboot.
    struct Stop: HostRequest {
        typealias Answer = StopAnswer
        static let verb: HostVerb = .stop
        var deletes: Bool = false
        /// Whether the node was removed, and so loses its line in `authorized_keys`.
        var isRemoved: Bool = false
        var work: RunningWork = RunningWork()

        mutating func fields(_ field: inout MessageFields) {
            field("delete", &deletes)
            field("removed", &isRemoved)
            field("work", &work)
        }
    }

    /// Asks the peers at their last addresses.
    struct RunningPeers: HostRequest {
        typealias Answer = PeerList
        static let verb: HostVerb = .runningPeers
    }

    /// Reads a stopped node's log.
    struct EndOfLog: HostRequest {
        typealias Answer = LogEnd
        static let verb: HostVerb = .endOfLog
    }

    /// Merges this list into the node's.
    struct StoreList: HostRequest {
        typealias Answer = Acknowledgement
        static let verb: HostVerb = .storeList
        var list: HostList = HostList(cluster: "", mark: "")

        mutating func fields(_ field: inout MessageFields) { field("list", &list) }
    }

    /// Stops the node, and sets its state aside.
    struct Reset: HostRequest {
        typealias Answer = ResetAnswer
        static let verb: HostVerb = .reset
    }

    /// Makes a stopped node the only voter.
    struct Recover: HostRequest {
        typealias Answer = RecoveryAnswer
        static let verb: HostVerb = .recover
    }
}
