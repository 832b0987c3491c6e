// What a node tells clients and its driver about scatter jobs, which documents call gathers. Jobs are kept in
// `state.scatter`, except that jobs of older clients are kept in `state.scheduling`. Documents show both kinds alike.
import Membership
import Model
import ScatterJobs
import Scheduling
import Wire

/// The facts about the cluster that a node's content store, which keeps the data of scatter jobs, needs. The view is a
/// copy, because the store runs on another thread.
public struct ContentView: Sendable {
    public struct Peer: Sendable {
        public var id: NodeID
        public var address: SocketAddress
        public var isAlive: Bool
        /// Whether the peer is down and a running node has its name or address, as after a reset.
        public var isReplaced: Bool
    }

    /// Which nodes may get new copies, and in which order.
    public var stores: [NodeID: StoreRole]
    /// All nodes, for matching the node selectors of jobs.
    public var nodes: [NodeView]

    public var jobs: ScatterJobMachine
    /// The other nodes that gossip knows.
    public var peers: [Peer]
    /// The number of full members, those that are down included.
    public var members: Int
    /// Whether the state is recent enough to decide which files can be removed.
    public var isCurrent: Bool
    /// The voters and learners, except workers that have handed over their data.
    public var configured: [NodeID]
    /// The number of nodes that have not returned since a restore or recovery.
    public var awaitedNodes: Int
    /// Whether a job is a guest's, which a node that runs as a person shows only some of its folders.
    public var isGuests: @Sendable (ScatterJob) -> Bool = { _ in true }

    public var storeView: StoreView {
        var view = StoreView()
        (view.jobs, view.members, view.isCurrent) = (jobs, members, isCurrent)
        for peer in peers { view.peers[peer.id] = peer.isAlive }
        view.leaving = Set(stores.filter { !$0.value.keepsCopies }.keys)
        return view
    }
}

extension ScatterNode {
    init(_ view: NodeView, member: GossipMember?) {
        // Worker nodes count as separate machines even on one host, because a batch system gives each worker its own
        // cores.
        let hasOwnCores: Bool = member.flatMap { GossipMeta(decoding: $0.meta) }?.role == .worker
        let machine =
            member.map {
                $0.address.isLoopback && $0.workerImage == nil
                    ? "" : hasOwnCores ? $0.address.description : $0.address.hostText
            } ?? ""
        self.init(view, isPresent: member?.state.isPresent ?? false, machine: machine)
    }
}

extension NodeCore {
    public var scatterJobs: ScatterJobMachine { state.scatter }

    /// Whether the state is recent enough to decide which files can be removed. A node that lacks entries would take
    /// the data of newer jobs for garbage.
    public var isCurrent: Bool { hasCaughtUp && state.appliedIndex >= raft?.leadersCommitIndex ?? 0 }

    public var contentView: ContentView {
        let peers = membership.members.filter { $0.id != options.id && !state.scheduling.isRetired($0.id) }
        let roster: Roster = roster
        var stores: [NodeID: StoreRole] = [:]
        var nodes: [NodeView] = []
        for member in membership.members {
            let meta: GossipMeta? = GossipMeta(decoding: member.meta)
            let isLast: Bool = state.scheduling.isCordoned(member.id) || meta?.state == .virgin
            stores[member.id] =
                roster.isWorker(member.id)
                ? .worker : roster.givesUpCopies(member.id) ? .emptying : isLast ? .reserve : .store
            var node = NodeView(
                id: member.id, name: member.name, tags: member.tags, architecture: meta?.architecture ?? "")
            node.capacity = meta?.capacity ?? ResourceAmounts()
            nodes.append(node)
        }
        let members: [GossipMember] = membership.members
        let configured: [NodeID] = raft?.configuration.members ?? []
        // The address of a container goes to any other as soon as it has ended.
        let keepsAddresses: Bool = !options.hasContainerWorkers
        func isReplaced(_ peer: GossipMember) -> Bool {
            !peer.state.isPresent
                && members.contains {
                    $0.state.isPresent && ($0.name == peer.name || $0.address == peer.address && keepsAddresses)
                }
        }
        return ContentView(
            stores: stores, nodes: nodes, jobs: state.scatter,
            peers: peers.map {
                .init(id: $0.id, address: $0.address, isAlive: roster.isReachable($0.id), isReplaced: isReplaced($0))
            },
            members: roster.fullMemberCount, isCurrent: isCurrent,
            configured: configured.filter { !state.scheduling.has(.worker, $0) },
            awaitedNodes: state.scheduling.volumeClaims.awaited?.count ?? 0,
            isGuests: { [state] in state.isGuests(job: $0) })
    }

    /// The number of shards that this node runs at a time, in total for all jobs that share its cores.
    public var scatterSlots: Int {
        let nodes = membership.members.map { member in
            var view = NodeView(id: member.id, name: member.name)
            view.capacity = health.capacity
            return ScatterNode(view, member: member)
        }
        return nodes.first { $0.view.id == options.id }?.slots(among: nodes) ?? 1
    }

    public var scatterNodes: [ScatterNode] {
        membership.nodeViews(state.scheduling, fitness.verdict, options, isStopping: shutdown != nil).map {
            ScatterNode($0, member: membership.member($0.id))
        }
    }

    /// The current distribution of the running jobs' leaf pods over the nodes. Nil while no job runs.
    package var leafCensus: LeafCensus? {
        state.scatter.running.isEmpty ? nil : censuses.census(state.scatter, state.scheduling, nodes: scatterNodes)
    }

    /// For each job that must give up leaf pods on this node, by the job's key: the limit that applies to its leaves
    /// here.
    public var leafLimits: [UInt64: LeafLimit] {
        guard !state.scatter.running.isEmpty else { return [:] }
        return censuses.allotment(state.scatter, state.scheduling, nodes: scatterNodes).limits(on: options.id)
    }

    /// The names of the leaves that take no further shard, because their job was updated.
    public var retiredLeaves: Set<String> {
        Set(
            state.scatter.running.flatMap { id -> [String] in
                guard let job = state.scatter[id], job.steering.updates > 0 else { return [] }
                return job.retiredLeaves(among: state.scheduling.pods(ownedBy: .gather(id)))
            })
    }

    /// The scatter job to which a pod belongs.
    public func scatterJob(ofPod name: String) -> ScatterJob? {
        if case .gather(let id) = state.scheduling.pod(named: name)?.owner { state.scatter[id] } else { nil }
    }

    /// Whether commands in the pod are strict unless they say otherwise.
    public func isStrictByDefault(pod name: String) -> Bool {
        if let job = scatterJob(ofPod: name) { return job.createdAtLevel >= FeatureLevel.strictByDefault }
        return state.scheduling.pod(named: name)?.isStrictByDefault ?? true
    }

    package var gatherTotals: JobTotals {
        state.scheduling.gathers.reduce(into: state.scatter.totals) { $0.add($1.state, $1.progress) }
    }

    /// An estimate of the current log time, the clock that runs only while there is a leader: the time of the last
    /// entry, plus the time with a leader that has passed since.
    package var presentLogTime: UInt64 {
        guard let since = leaderSince, appliedAt > .zero else { return state.milliseconds }
        return state.milliseconds + UInt64(clamping: (now - max(since, appliedAt)).milliseconds)
    }

    package func gatherDocument(_ id: String, for viewer: Authority = .operator) -> JSONValue? {
        gatherDocument(
            id, census: state.scatter.running.contains(id) ? leafCensus : nil,
            withStandardError: showsStandardError(ofJob: id, to: viewer))
    }

    package func gatherDocument(_ id: String, census: LeafCensus?, withStandardError: Bool) -> JSONValue? {
        guard let whole = state.scatter[id] else {
            return state.scheduling.gather(id).map {
                state.scheduling.gatherDocument(withStandardError ? $0 : $0.withoutStandardError)
            }
        }
        guard !whole.isDeleted else { return nil }
        let job: ScatterJob = withStandardError ? whole : whole.withoutStandardError
        let pods = job.state.isTerminal ? [] : state.scheduling.pods(ownedBy: .gather(id))
        var document = job.document(
            pods: pods.map(\.name), state.scheduling, now: presentLogTime, census: census, among: state.scatter,
            watch: jobWatch)
        if !withStandardError, whole.hasStandardError { document = document.adding("stderrWithheld", true) }
        guard !pods.isEmpty else { return document }
        // The job's root pod uses the following fields to decide how long to wait for a leaf pod that has gone silent.
        var podNodes: [String: String] = [:]
        for pod in pods where pod.canBeSpared { podNodes[pod.name] = pod.node.map(membership.displayName) }
        var wantedPods: [String: String] = [:]
        for pod in pods where !pod.shouldStop { wantedPods[pod.name] = pod.node.map(membership.displayName) }
        let names: [String] = census?.places(for: id) ?? []
        var placement = PodPlacement(
            podNodes: podNodes, wantedPods: wantedPods, grace: options.silentNodeGrace,
            leases: leafLeases(of: job, pods: pods), places: names)
        if !names.isEmpty { placement.placesWithRoom = census?.placesWithRoom(for: id) ?? [] }
        placement.addFaults(of: whole, pods: pods, among: census)
        placement.addLeaves(of: whole, pods: pods, name: membership.displayName)
        return document.adding(placement.members)
    }

    /// The leases of the job's leaf pods. Nil unless the job runs in its submitter's directory (`here`).
    private func leafLeases(of job: ScatterJob, pods: [PodRecord]) -> LeafLeases? {
        guard job.spec.here != nil else { return nil }
        return LeafLeases(
            of: job, pods: pods, nodes: scatterNodes.map(\.view), grace: options.silentNodeGrace,
            name: membership.displayName)
    }

    /// The members of a job's document that one leaf needs.
    package func leafDocument(_ pod: String, of id: String, for viewer: Authority = .operator) -> JSONValue? {
        guard let job = state.scatter[id], !job.state.isTerminal else { return gatherDocument(id, for: viewer) }
        var members: JSONMembers = .pairs([
            "state": .string(job.state.rawValue), "graceMilliseconds": .int(options.silentNodeGrace.milliseconds),
        ])
        var pods: [PodRecord] = state.scheduling.podsWithoutDirectory(ownedBy: .gather(id))
        if let own = state.scheduling.pod(named: pod), own.gather == id { pods.append(own) }
        if let leases = leafLeases(of: job, pods: pods) { members.append(leases.member) }
        return .object(members)
    }

    package func historyDocument(_ id: String, withLogs: Bool, for viewer: Authority) -> JSONValue? {
        guard var job = state.scatter[id], !job.isDeleted else { return nil }
        if !showsStandardError(ofJob: id, to: viewer) { job = job.withoutStandardError }
        return ["history": .string(Base64.encode((withLogs ? job.history : job.history.withoutLogs).encoded))]
    }

    package func checkpointDocument(_ id: String, from first: Int, isSingle: Bool) -> JSONValue? {
        guard let job = state.scatter[id], !job.isDeleted else { return nil }
        var list = CheckpointList(of: job, from: first, isSingle: isSingle, now: presentLogTime)
        let saving: [ShardCheckpoint] = list.shards.filter { entry in
            guard let pod = state.scheduling.pod(named: entry.pod), let node = pod.node else { return false }
            let isStopped: Bool = pod.shouldStop || job.state.isTerminal || job.isSettled(entry.shard)
            return isStopped && !pod.status.phase.isTerminal && roster.isReachable(node)
        }
        list.saving = ShardSet(saving.map(\.shard))
        return ["checkpoints": .string(Base64.encode(list.encoded))]
    }

    /// A ``ScatterJobUpdate``; nil for an unknown job.
    /// - Parameter opening: gives the plain value of a variable. Only the driver has the key.
    public func scatterRecord(_ id: String, segments: Int, batches: Int, opening: (String) -> String) -> JSONValue? {
        guard var job = state.scatter[id] else { return nil }
        job.spec.environment = job.spec.environment.mapValues(opening)
        let update = ScatterJobUpdate(of: job, segments: segments, batches: batches, now: presentLogTime)
        return update.document
    }

    mutating func publishScatterChanges() {
        for (id, isNewState) in state.scatter.takeChanged() {
            changes.topics.insert(.scatterRecords)
            let isOutgrown: Bool = state.scatter[id].map(reconciler.scatterPods.isOutgrown) ?? false
            if isNewState || isOutgrown, raft?.isLeader ?? false { reconciler.runSoon(now: now) }
            // Publish progress at most twice a second: a job commits many times a second, which is more than people and
            // the event log need.
            changes.untoldJobs.insert(id)
            if isNewState { changes.jobsToldAt = nil }
        }
        guard !changes.untoldJobs.isEmpty, changes.jobsToldAt.map({ now - $0 >= .milliseconds(500) }) ?? true else {
            return
        }
        changes.topics.insert(.gathers)
        let census: LeafCensus? = leafCensus
        for id in changes.untoldJobs.sorted() { publishChange(ofJob: id, census: census) }
        (changes.untoldJobs, changes.jobsToldAt) = ([], now)
    }

    mutating func publishChange(ofJob id: String, census: LeafCensus?) {
        guard let shown = gatherDocument(id, census: census, withStandardError: false) else { return }
        var event = NodeEvent(kind: "gather.change", subject: shown)
        let mayDiffer: Bool = state.scatter[id].map { $0 != $0.withoutStandardError } ?? true
        if mayDiffer, let whole = gatherDocument(id, census: census, withStandardError: true), whole != shown {
            event.confidential = NodeEvent.Confidential(job: id, owner: state.owner(ofJob: id), subject: whole)
        }
        effects.append(.event(event))
    }
}
