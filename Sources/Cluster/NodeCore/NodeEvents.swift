// Inputs and effects of ``NodeCore``. A driver (`Node` on libuv, `Simulator` in virtual time) carries out the effects
// in the given order. Effects that concern the log also follow the order contract of `RaftEffect`.
import Consensus
import Membership
import Model
import Protocol
import Scheduling
import Wire

/// One request on one client connection of this node.
public struct RequestID: Hashable, Sendable {
    public var connection: UInt64
    public var channel: UInt32

    public init(connection: UInt64, channel: UInt32) {
        self.connection = connection
        self.channel = channel
    }
}

/// An input for ``NodeCore/handle(_:now:)``.
public enum NodeInput: Sendable {
    /// ``NodeCore/nextDeadline`` has passed. Harmless if early.
    case timer
    /// A decrypted datagram.
    case datagram(ArraySlice<UInt8>, from: SocketAddress)
    /// ICMP reported that no process listens at this address.
    case refusedDatagram(SocketAddress)
    /// A frame from another node. `kind` is one of the node-to-node kinds.
    case peerFrame(FrameKind, [UInt8], from: NodeID)
    /// The stream to a peer broke. `crashed`: the peer's port refuses connections, so its process has ended.
    case peerLost(NodeID, crashed: Bool)
    case join([SocketAddress])
    /// What the nodes at the seed addresses answered over TCP while ``NodeCore/isJoining``; nil once the node has
    /// joined.
    case seedAnswers([SeedAnswer]?)
    /// Whether the host has lost the address that this node advertises.
    case addressLost(Bool)
    /// What the driver finds wrong with the host; nil if nothing.
    case ailment(Ailment?)
    /// Whether the host lacks the program that Services need.
    case lacksNftables(Bool)
    /// Whether some of this node's flows are in trouble.
    case hasTroubledFlows(Bool)
    case isolation(NodeIsolation)
    /// The agent does not run as root, and so cannot enforce the limits of these resources.
    case cannotEnforce(UnenforcedResources)
    /// The node's GPUs differ from those that it found at its start.
    case gpus(count: Int, vendor: GPUVendor?)
    case linkTested(LinkTest, LinkTest.Outcome)
    /// Frames for the peer were lost, because its stream broke or could not be opened.
    case streamFailed(NodeID)
    /// The peer has refused a stream because it is fenced.
    case peerFenced(NodeID)
    /// This worker node has handed over its data: it has no stored logs or images that the full members lack.
    case handedOver
    /// A member refuses this process, because another one has the same id or name and still runs, or because this one's release
    /// does not know the cluster's feature level.
    case refusedAsDouble(CoterieError, by: NodeID)

    case persisted(ticket: UInt64)
    /// The first entry of a new cluster is on stable storage.
    case founded
    case promisePersisted
    case lineagePersisted
    case fencePersisted
    case storageFailed(String)
    /// The wall clock has reached this minute, counted from 1970. For CronJobs only.
    case minute(UInt64)
    /// The wall clock, in milliseconds since 1970. Tells how long the cluster was down: see `RealClock`.
    case wallClock(UInt64)
    /// The disk ran out of space, or has space again.
    case diskFull(Bool)
    case snapshotStored(SnapshotMetadata)
    /// The node's own snapshot could not be stored, for example because the disk is full. The node tries again later.
    case snapshotFailed
    case snapshotChunkStored(snapshot: LogPosition, nextOffset: UInt64)
    /// A snapshot from the leader is stored.
    case snapshotInstalled(SnapshotMetadata, state: ReceivedState)
    case snapshotRejected(snapshot: LogPosition)
    case snapshotSendFailed(to: NodeID)

    case request(RequestID, ClientRequest, Authority)
    /// A command from a connection of the queue protocol, in a session of its own. Answered by `localResult`.
    case local(UInt64, ClientCommand, Authority = .queuePort)
    /// Ends the wait of a `local` command. It is answered with a job that it got meanwhile, or with nothing.
    case endWait(UInt64)
    /// Withholds queue jobs from the pod of this name, or ends that.
    case pauseReserves(pod: String, Bool)
    /// A linearizable read by the driver. Answered by `localReadReady`.
    case localRead(UInt64)
    case cancelLocal(UInt64)
    case cancel(RequestID)
    case connectionClosed(UInt64)
    case podReports([PodReport])
    /// A report about the volumes on this node. It may get lost, so the driver repeats it until the state shows its
    /// effect.
    case volumeReport(VolumeReport)
    /// All processes of some containers have ended, so their reserved jobs can be released. The numbers identify the
    /// containers as holders of jobs. With `pod`, the whole pod has ended, so its election leases are released too.
    case containersEnded([UInt64], pod: Bool)
    /// SIGTERM: hand over leadership and leave the gossip, but stay a voter, because the node will return.
    case shutdown
}

/// An instruction to the driver.
public enum NodeEffect: Sendable {
    /// Encrypt the bytes and send them as a datagram.
    case datagram([UInt8], to: SocketAddress)
    case peerFrame(FrameKind, [UInt8], to: NodeID, address: SocketAddress)
    // Cases with large values are `indirect`, because there is an effect for each answer, and every effect has the size
    // of the largest case.
    indirect case persist(PersistRequest)
    /// Write the first entry of a new cluster. Answered by `.founded`.
    indirect case found(PersistRequest)
    /// Write to disk this node's promise to join one attempt to bootstrap a cluster, or delete the promise if nil.
    /// Answered by `.promisePersisted`.
    case persistPromise(BootstrapPromise?)
    /// Write the lineage to disk. It identifies the history that the log belongs to; each recovery or restore of the
    /// cluster starts a new history. Answered by `.lineagePersisted`.
    case persistLineage(Lineage)
    /// Write to disk that this node is fenced: its committed entries conflict with those of its cluster. Answered by
    /// `.fencePersisted`. From now on the node answers nothing but its status, see `HistoryFence.swift`.
    case persistFence(HistoryFence)
    /// The node is fenced: close the queue port and all connections, and refuse new connections of other nodes with
    /// this error.
    case withdraw(CoterieError)
    indirect case makeSnapshot(SnapshotMetadata, StateImage)
    /// Much memory has become free: return it to the system.
    case trimMemory
    /// Answered by `.linkTested`.
    indirect case testLink(LinkTest)
    /// Whether a link in the cluster drops large packets, so that connections to other nodes need small segments.
    case useSmallSegments(Bool)
    /// Why this node cannot follow the log, so that watchers of its state must go elsewhere; nil when it can again.
    case detached(CoterieError?)
    case sendSnapshot(SnapshotSend)
    case storeSnapshotChunk(InstallSnapshot)
    case respond(RequestID, ClientResponse)
    /// The driver may now answer the query from the applied state, with a document of `NodeDocuments`.
    case respondFromState(RequestID, Query, viewer: Authority)
    /// The answer to `.local`.
    case localResult(UInt64, Result<StateResult, CoterieError>)
    /// The answer to `.localRead`: the node has applied everything that was committed when the read began. Carries an
    /// error if there is no leader.
    case localReadReady(UInt64, CoterieError?)
    /// The complete list of pods that this node must run, after a change.
    case assignments([PodRecord])
    case event(NodeEvent)
    /// A client did, or tried, something that belongs into the audit log.
    case audit(AuditFact, AuditSource)
    /// Documents on these topics have changed: read them again for watchers.
    case changed(Set<ChangeTopic>)
    case log(LogLevel, String)
    /// Leadership is handed over and the leave is gossiped: the process may end.
    case stopped
    /// This node's data no longer belongs to the cluster: end the process with this error.
    case fenced(CoterieError)
}

/// Groups of documents that a watch can follow.
public enum ChangeTopic: String, Hashable, Sendable, CaseIterable {
    case pods, gathers, elections, queues, members, leader, credentials
    /// Changes with every update of a scatter job's record, whereas `gathers` reports progress at most twice a second.
    case scatterRecords
}

public enum LogLevel: String, Sendable, Comparable, CaseIterable {
    case debug, info, warning, error

    public static func < (a: Self, b: Self) -> Bool {
        allCases.firstIndex(of: a).map { x in allCases.firstIndex(of: b).map { x < $0 } ?? false } ?? false
    }
}

/// An event for people and programs, shown by `coterie events`.
public struct NodeEvent: Hashable, Sendable {
    /// The subject for those who may read a job's standard error.
    public struct Confidential: Hashable, Sendable {
        public let job: String
        public let owner: String?
        public let subject: JSONValue
    }

    /// `member.join`, `.suspect`, `.alive`, `.dead`, `.leave` or `.update`; `leader.change`, `voter.change`,
    /// `pod.change`, `pod.evict`, `workload.change`, `gather.change` or `election.change`.
    public var kind: String
    public var subject: JSONValue
    public var confidential: Confidential?

    public init(kind: String, subject: JSONValue) {
        self.kind = kind
        self.subject = subject
    }
}
