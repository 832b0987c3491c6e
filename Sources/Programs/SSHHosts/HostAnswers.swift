// What a host answers to a ``HostRequest``.
import ClusterCommands
import CommandKit

struct Acknowledgement: HostMessage {

    mutating func fields(_ field: inout MessageFields) {}
}

struct NodeName: HostMessage {
    var id: String = ""
    var name: String = ""

    mutating func fields(_ field: inout MessageFields) {
        field("id", &id)
        field("name", &name)
    }
}

/// A node as its own agent describes it.
struct RunningNode: HostMessage {
    var id: String = ""
    var name: String = ""
    var address: String = ""
    var isWorker: Bool = false

    mutating func fields(_ field: inout MessageFields) {
        field("id", &id)
        field("name", &name)
        field("address", &address)
        field("worker", &isWorker, mayBeAbsent: true)
    }
}

/// A node as gossip sees it.
struct MemberAnswer: HostMessage {
    var id: String = ""
    var name: String = ""
    var state: String = ""
    var role: String = ""
    var address: String = ""
    var isWorker: Bool = false

    mutating func fields(_ field: inout MessageFields) {
        field("id", &id)
        field("name", &name)
        field("state", &state)
        field("role", &role)
        field("address", &address, mayBeAbsent: true)
        field("worker", &isWorker, mayBeAbsent: true)
    }
}

/// The parts of an agent's status that decisions need.
struct AgentStatus: HostMessage {
    var node: RunningNode = RunningNode()
    var leader: NodeName?
    var commitIndex: Int64 = 0
    var voters: [String] = []
    var learners: [String] = []

    mutating func fields(_ field: inout MessageFields) {
        field("node", &node)
        field("leader", &leader)
        field("commitIndex", &commitIndex)
        field("voters", &voters)
        field("learners", &learners)
    }
}

/// What a running agent knows.
struct LiveView: HostMessage {
    var status: AgentStatus = AgentStatus()
    var members: [MemberAnswer] = []
    /// The ids of removed nodes. Nil if the agent has not told them in time.
    var retired: [String]?

    mutating func fields(_ field: inout MessageFields) {
        field("status", &status)
        field("members", &members)
        field("retired", &retired)
    }
}

/// Which node a cluster's directory has, and what that node knows of the others.
struct NodeIdentity: HostMessage {
    var directory: String = ""
    /// See ``HostsRecord/mark``.
    var mark: String?
    var id: String?
    var hasNode: Bool = false
    var name: String = ""
    var isRunning: Bool = false
    var isWorker: Bool = false
    var flags: [String] = []
    var list: HostList?
    var live: LiveView?
    var note: String?
    var fullMembers: [NodeName]?
    /// The id of the owner's credential.
    var owner: String?
    var peers: [NodeName] = []
    /// The host no longer has the address with which the node was started.
    var hasMoved: Bool = false
    /// The agent still uses such an address.
    var hasStaleAddress: Bool = false
    /// The node has an ``SSHLogin``.
    var isLikeSSH: Bool = false
    var hasTunnels: Bool = false

    mutating func fields(_ field: inout MessageFields) {
        field("directory", &directory)
        field("mark", &mark)
        field("id", &id)
        field("hasNode", &hasNode)
        field("name", &name)
        field("running", &isRunning)
        field("worker", &isWorker)
        field("flags", &flags)
        field("list", &list)
        field("live", &live)
        field("note", &note)
        field("fullMembers", &fullMembers)
        field("owner", &owner)
        field("peers", &peers)
        field("moved", &hasMoved)
        field("staleAddress", &hasStaleAddress)
        field("likeSsh", &isLikeSSH)
        field("tunnels", &hasTunnels)
    }
}

/// What a host has found out about its sshd.
struct Confinement: HostMessage {
    /// Why the host's key must not be let in. Empty if it may.
    var obstacle: String = ""
    /// Set if sshd does not confine keys: the label with which to bar the ``AuthorizedKeys`` that it reads.
    var bar: String?

    mutating func fields(_ field: inout MessageFields) {
        field("obstacle", &obstacle)
        field("bar", &bar)
    }
}

/// The tunnels whose lines a host could not take out of its ``AuthorizedKeys``, and why.
struct RemainingLines: HostMessage, Sendable {
    var ids: [String] = []
    var reason: String = ""

    mutating func fields(_ field: inout MessageFields) {
        field("ids", &ids)
        field("reason", &reason)
    }
}

struct HostFacts: HostMessage {
    /// Why the node cannot start, if it has left its cluster.
    var left: String?
    /// The address that the node has, or will have.
    var address: String?
    var notes: [String] = []
    /// A checksum of the `PATH` of the ssh session.
    var path: String = ""
    /// The programs that a job without the login environment would find elsewhere than this session.
    var otherPrograms: [String] = []
    var isRoot: Bool = false
    /// The session differs from the one that `--like-ssh` has recorded.
    var hasChangedLogin: Bool = false

    mutating func fields(_ field: inout MessageFields) {
        field("left", &left)
        field("address", &address)
        field("notes", &notes)
        field("path", &path)
        field("otherPrograms", &otherPrograms)
        field("root", &isRoot)
        field("changedLogin", &hasChangedLogin)
    }
}

struct PlainNodesAnswer: HostMessage {
    /// The names of the living nodes that run no plain jobs.
    var others: [String] = []

    mutating func fields(_ field: inout MessageFields) { field("others", &others) }
}

struct ClaimAnswer: HostMessage {
    /// The command's other name for this host.
    var sameAs: String?

    mutating func fields(_ field: inout MessageFields) { field("sameAs", &sameAs) }
}

struct ListeningAddresses: HostMessage {
    var addresses: [String] = []

    mutating func fields(_ field: inout MessageFields) { field("addresses", &addresses) }
}

struct SilentAddresses: HostMessage {
    var silent: [String] = []

    mutating func fields(_ field: inout MessageFields) { field("silent", &silent) }
}

struct PeerList: HostMessage {
    var peers: [RunningNode] = []

    mutating func fields(_ field: inout MessageFields) { field("peers", &peers) }
}

struct LogEnd: HostMessage {
    var lastTerm: Int64 = 0
    var lastIndex: Int64 = 0
    /// Their ids.
    var voters: [String] = []

    mutating func fields(_ field: inout MessageFields) {
        field("lastTerm", &lastTerm)
        field("lastIndex", &lastIndex)
        field("voters", &voters)
    }
}

struct JoinGrant: HostMessage {
    var token: String = ""
    var id: String = ""
    var expires: String = ""
    var warning: String?

    mutating func fields(_ field: inout MessageFields) {
        field("warning", &warning, mayBeAbsent: true)
        field("token", &token)
        field("id", &id)
        field("expires", &expires)
    }
}

/// A ``SavedLogin``'s document, with its key and certificate authority.
struct LoginGrant: HostMessage {
    var cluster: String = ""
    var id: String = ""
    var role: String = ""
    var expires: String = ""
    var key: String = ""
    var authority: String = ""
    var given: [String] = []
    var addresses: [String] = []
    var consoles: [String] = []

    mutating func fields(_ field: inout MessageFields) {
        field("cluster", &cluster)
        field("id", &id)
        field("role", &role)
        field("expires", &expires)
        field("key", &key)
        field("authority", &authority)
        field("given", &given)
        field("addresses", &addresses)
        field("consoles", &consoles)
    }
}

struct CredentialRecord: HostMessage {
    var id: String = ""
    var name: String = ""
    var allow: [String] = []

    mutating func fields(_ field: inout MessageFields) {
        field("id", &id)
        field("name", &name)
        field("allow", &allow)
    }
}

struct Renewal: HostMessage {
    var expires: String = ""

    mutating func fields(_ field: inout MessageFields) { field("expires", &expires) }
}

struct KeepAnswer: HostMessage {
    /// What starts the node at boot: an ``Autostart/Means``, `off` or `none`.
    var autostart: String = ""
    var note: String?
    /// What other credentials can do on this node, if it has no sandbox.
    var exposure: String?
    /// Why its line in `authorized_keys` stays.
    var keyNote: String?

    mutating func fields(_ field: inout MessageFields) {
        field("autostart", &autostart)
        field("exposure", &exposure)
        field("keyNote", &keyNote)
        field("note", &note)
    }
}

extension RunningWork: HostMessage {
    mutating func fields(_ field: inout MessageFields) {
        field("shards", &shards)
        field("waitMilliseconds", &waitMilliseconds)
        field("hasCheckpoints", &hasCheckpoints)
    }
}

struct StopAnswer: HostMessage {
    var wasRunning: Bool = false
    var note: String?

    mutating func fields(_ field: inout MessageFields) {
        field("stopped", &wasRunning)
        field("note", &note)
    }
}

struct ResetAnswer: HostMessage {
    /// Where the node's old state is.
    var previous: String = ""

    mutating func fields(_ field: inout MessageFields) { field("previous", &previous) }
}

struct RecoveryAnswer: HostMessage {
    var damage: [String] = []

    mutating func fields(_ field: inout MessageFields) { field("damage", &damage) }
}
