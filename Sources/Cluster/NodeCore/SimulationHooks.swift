// Access for simulations: counts of in-memory state that must not leak, the encoded replicated state, and the queries
// that the simulator's oracle (its checker) makes on a ``SavedState``. A running node uses none of this.
import Consensus
import Membership
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Wire

/// Counts of the commands, reads and requests that a node holds in memory while they are in progress. The counts must
/// return to zero when no client asks for anything.
package struct SoftState: Hashable, Sendable {
    /// Unanswered commands that entered at this node, without the node's own.
    package var ownedByClients: Int
    /// All unanswered commands that entered at this node.
    package var owned: Int
    package var parked: Int
    package var waiters: Int
    package var inFlight: Int
    package var proposals: Int
    package var reads: Int
    package var forwardedOrders: Int

    /// Whether no state of any client's request is left.
    package var isQuiet: Bool {
        ownedByClients == 0 && parked == 0 && waiters == 0 && inFlight == 0 && proposals == 0 && reads == 0
            && forwardedOrders == 0
    }
}

extension NodeCore {
    package var softState: SoftState {
        SoftState(
            ownedByClients: router.owned.count - router.owned.ownCount, owned: router.owned.count,
            parked: router.leading.parked.count, waiters: router.leading.parked.waiterCount,
            inFlight: router.leading.proposedCount,
            proposals: router.leading.gathered.count + router.leading.earlyCount, reads: router.reads.count,
            forwardedOrders: orders.forwardedCount)
    }

    /// The bytes of the Raft message in a datagram; nil if the datagram holds gossip.
    package static func raftMessage(in datagram: [UInt8]) -> [UInt8]? {
        datagram.first == RaftDatagrams.mark ? Array(datagram.dropFirst(RaftDatagrams.headerBytes)) : nil
    }

    /// Checks the whole state of the node after a turn. A broken invariant ends the process. Mutating so that a caller
    /// that holds the core in a class avoids a copy.
    package mutating func checkInvariants() {
        router.checkInvariants()
        membership.checkInvariants()
        precondition(
            raft == nil || (bootstrap == nil && founding == nil), "a node that belongs to a cluster founds none")
        if let first = backlog.first {
            precondition(first.index == state.appliedIndex + 1, "the backlog begins where the state ends")
        }
        precondition(effects.isEmpty, "the driver has taken all effects")
    }

    /// Compares the indexes, the kept census, and the pods, jobs and workloads that the leader skips with a full scan.
    package func checkIndexes() {
        state.scheduling.checkInvariants()
        censuses.checkInvariants(state.scatter, state.scheduling)
        reconciler.placements.checkInvariants(state.scheduling, nodes: scatterNodes.map(\.view))
        reconciler.workloads.checkInvariants(state.scheduling)
        reconciler.scatterPods.checkInvariants(state.scatter, state.scheduling, now: now)
    }

    /// Describes what a node that has never belonged to a cluster waits for, for failure messages.
    package var bootstrapOutline: String {
        guard let bootstrap else { return founding == nil ? "no bootstrap" : "founding" }
        guard let promise = bootstrap.promise else { return "expects \(bootstrap.expect), no promise" }
        let whose = promise.initiator == options.id ? "itself" : displayName(promise.initiator)
        return "expects \(bootstrap.expect), promised to \(whose), attempt \(promise.attempt)"
    }

    /// Index of the last entry that this node has applied.
    package var appliedIndex: UInt64 { state.appliedIndex }

    /// The replicated state, encoded as a snapshot would be. As expensive as making one.
    package var encodedState: [UInt8] { state.encoded }
}

extension SavedState {
    /// Log time of the last command entry.
    package var milliseconds: UInt64 { state.milliseconds }
    package var encoded: [UInt8] { state.encoded }
    package var pods: [PodRecord] { state.scheduling.pods }
    package func workload(_ id: WorkloadID) -> WorkloadRecord? { state.scheduling.workload(id) }
    package var scatterJobs: ScatterJobMachine { state.scatter }
    /// Whether a workload has exactly the pods that it should have, and all are ready; also true if there is no such
    /// workload.
    package func isRolledOut(_ id: WorkloadID) -> Bool {
        guard let workload = state.scheduling.workload(id) else { return true }
        let document = state.scheduling.workloadDocument(workload) { _ in "" }
        return workload.history.open == nil
            && ["replicas", "readyReplicas", "updatedReplicas"].allSatisfy {
                document["status"]?[$0] == document["spec"]?["replicas"]
            }
    }

    /// The memory that the jobs take, by the same estimate that a node uses.
    package var queueBytes: Int { state.queues.memoryBytes }
    /// Number of jobs in all tubes and states.
    package var jobCount: Int { Int(summary.jobs) }

    /// The log time of an entry; nil if the entry holds no commands.
    package static func stamp(of entry: LogEntry) -> UInt64? {
        guard entry.kind == .command else { return nil }
        return (try? LogPayload(decoding: entry.payload))?.milliseconds
    }
}

extension NodeCore {
    /// Looks for a missed wake-up: a command that waits at this leader although its job or lease is available, while no
    /// other command is in progress that could take it first. Returns a description of the command, or nil. Mutating so
    /// that a caller that holds the core in a class avoids a copy.
    package mutating func servableWaiter() -> String? {
        guard !router.leading.parked.isEmpty, router.leading.proposedCount == 0, router.leading.gathered.isEmpty,
            raft?.isReady ?? false, raft?.transferTarget == nil
        else { return nil }
        return router.leading.parked.all.map(\.command).first(where: isServable).map { "\($0)" }
    }

    private func isServable(_ command: StateCommand) -> Bool {
        if let lease = command.waitedLease, router.leading.leaseWaiters.isKept(lease, now: now) { return false }
        return !state.mustWait(command)
    }

    /// Looks for an acquire that waits at this leader although its lease is free. That is not yet a fault, because
    /// another command may be about to take the lease: one in the entries up to `logEnd`, or, if `isMoreProposed`, one
    /// that is not in the log yet.
    package mutating func waiterForFreeLease() -> (command: String, logEnd: UInt64, isMoreProposed: Bool)? {
        guard router.leading.parked.hasLeaseWaiters, let raft, raft.isReady, raft.transferTarget == nil else {
            return nil
        }
        return router.leading.parked.all.map(\.command).first { $0.waitedLease != nil && isServable($0) }
            .map { ("\($0)", raft.lastIndex, !router.leading.gathered.isEmpty) }
    }
}

/// A node's view of its cluster, and the number of effects that its driver has not taken yet.
package struct Beliefs: Hashable, Sendable {
    var pendingEffects: Int
    var members: [GossipMember]
    var term: UInt64
    var leader: NodeID?
    var commitIndex: UInt64
}

extension NodeCore {
    /// The node's current view. Mutating so that a caller that holds the core in a class avoids a copy.
    package mutating func beliefs() -> Beliefs {
        Beliefs(
            pendingEffects: effects.count + membership.pendingEffects, members: membership.members,
            term: raft?.term ?? 0, leader: raft?.leader,
            commitIndex: raft?.commitIndex ?? 0)
    }
}

/// The fields that a simulation checks after every turn of a node.
package struct NodeOutline: Sendable {
    package var term: UInt64 = 0
    package var commitIndex: UInt64 = 0
    package var appliedIndex: UInt64 = 0
    package var snapshotIndex: UInt64 = 0
    package var isLeader = false
    /// False until the node has joined or bootstrapped a cluster.
    package var hasRaft = false
    package var hasParked = false
    /// Committed entries wait to be applied.
    package var hasBacklog = false
    package var nextDeadline = MonotonicTime.distantFuture

    package init() {}
}

extension NodeCore {
    /// The node's current outline. Mutating so that a caller that holds the core in a class avoids a copy.
    package mutating func outline() -> NodeOutline {
        var outline = NodeOutline()
        outline.nextDeadline = nextDeadline
        outline.appliedIndex = state.appliedIndex
        outline.hasParked = !router.leading.parked.isEmpty
        outline.hasBacklog = hasBacklog
        guard raft != nil else { return outline }
        outline.hasRaft = true
        outline.term = raft?.term ?? 0
        outline.commitIndex = raft?.commitIndex ?? 0
        outline.snapshotIndex = raft?.snapshot.index ?? 0
        outline.isLeader = raft?.isLeader ?? false
        return outline
    }
}
