// What this node tells its driver of changes: events for people, topics for watchers, and the pods that it must run.
import Leases
import Membership
import Model
import Protocol
import Scheduling
import Wire

/// The changes that have not been published to the driver yet, and the values that were published last.
struct ChangeNotes: Sendable {
    var topics: Set<ChangeTopic> = []
    /// Whether to add `.queues` to ``topics``. A flag, because it is set for every queue command and a set would cost
    /// more.
    fileprivate var queues = false
    var pods = true
    /// Scatter jobs whose progress has changed since it was last published, and when that was.
    var untoldJobs: Set<String> = []
    var jobsToldAt: MonotonicTime?
    /// The pod assignments that were last published. Nil before the first publication, so that even an empty list is
    /// published: pods of an earlier process may still run, and the driver must learn that they are no longer assigned.
    fileprivate(set) var assignments: [PodRecord]?
    /// The last published state of each pod, so that an event says what changed and no event is repeated.
    fileprivate var toldPods: [String: PodNews] = [:]

    /// The jobs and pods that a replay or a snapshot has changed, and whose events are still to come; jobs oldest first.
    fileprivate var replayedJobs: [String] = []
    fileprivate var replayedPods: Set<String> = []

    /// How many ended jobs get an event after a replay, and how many jobs and pods get theirs in one turn.
    fileprivate static let announcedJobs: Int = 200
    fileprivate static let jobsPerTurn: Int = 100
    fileprivate static let podsPerTurn: Int = 1_000

    var hasReplayed: Bool { !replayedJobs.isEmpty || !replayedPods.isEmpty }

    fileprivate struct PodNews: Hashable, Sendable {
        var phase = "Gone"
        var node: NodeID?
        /// Why the pod does not run, in one word.
        var reason = ""
        var restarts = 0
        /// How many of the restarts were in-place updates.
        var updates: Int = 0
    }

    /// Records which topics the commands of an applied entry change.
    mutating func note(_ payload: LogPayload) {
        for position in payload.commands.indices {
            switch payload.commands[position].command {
            case .queue: queues = true
            case .lease: topics.insert(.elections)
            case .level: topics.insert(.members)
            case .scheduling(.mark): topics.formUnion([.members, .pods])
            case .scheduling, .scatter, .credential, .tick, .endSession: break
            }
        }
    }
}

extension NodeCore {
    mutating func memberEvent(_ event: MemberEvent) {
        reconciler.memberChanged(event, now: now)
        raftDatagrams.memberChanged(event, now: now)
        if event.member.workerImage != nil { reconciler.noteImages(of: membership.members, now: now) }
        fitness.reports = nil
        compareHistory(with: event.member)
        refuseIfRemoved(event.member)
        changes.topics.insert(.members)
        let kind: String? =
            switch event.kind {
            case .join: "member.join"
            case .suspect: "member.suspect"
            case .alive: "member.alive"
            case .dead: "member.dead"
            case .leave: "member.leave"
            case .update: "member.update"
            case .reaped: nil
            }
        if !event.member.state.isPresent || event.kind == .suspect { raftInput(.peerDoubted(event.member.id)) }
        guard let kind else { return }
        let subject: JSONValue = [
            "id": .string(event.member.id.description), "name": .string(event.member.name),
            "address": .string(event.member.address.description), "incarnation": JSONValue(event.member.incarnation),
        ]
        effects.append(.event(NodeEvent(kind: kind, subject: subject)))
    }

    /// Takes the state's changes of jobs and pods, to publish them later and bit by bit. Those that have come and gone in
    /// the meantime are left out, because a long log has far more of them than a node keeps events.
    mutating func deferChanges() {
        let jobs: [String] = state.scatter.takeChanged().map(\.id)
        if !jobs.isEmpty {
            let again: Set<String> = Set(jobs)
            let all: [String] = changes.replayedJobs.filter { !again.contains($0) } + jobs
            changes.replayedJobs =
                all.dropLast(ChangeNotes.announcedJobs).filter(state.scatter.running.contains)
                + all.suffix(ChangeNotes.announcedJobs)
        }
        for name in state.scheduling.takeChanged() {
            if state.scheduling.pod(named: name) != nil || changes.toldPods[name] != nil {
                changes.replayedPods.insert(name)
            } else {
                changes.replayedPods.remove(name)
            }
        }
    }

    private mutating func publishDeferredChanges() {
        let jobs: ArraySlice<String> = changes.replayedJobs.prefix(ChangeNotes.jobsPerTurn)
        changes.replayedJobs.removeFirst(jobs.count)
        changes.untoldJobs.formUnion(jobs)
        changes.jobsToldAt = nil
        for name in changes.replayedPods.sorted().prefix(ChangeNotes.podsPerTurn) {
            changes.replayedPods.remove(name)
            podEvent(name)
        }
        changes.topics.formUnion([.scatterRecords, .pods])
        changes.pods = true
    }

    mutating func publishChanges() {
        guard !isReplaying else {
            deferChanges()
            let ofNodes: Set<ChangeTopic> = changes.topics.intersection([.members, .leader])
            changes.topics.subtract(ofNodes)
            if !ofNodes.isEmpty { effects.append(.changed(ofNodes)) }
            return
        }
        if changes.hasReplayed { publishDeferredChanges() }
        for node in state.scheduling.takeForgotten() { membership.handle(.forget(node), now: now) }
        let pods = state.scheduling.takeChanged()
        let haveWorkloadsChanged = state.scheduling.takeWorkloadsChanged()
        if !pods.isEmpty || haveWorkloadsChanged { changes.topics.insert(.pods) }
        if !pods.isEmpty {
            changes.pods = true
            for name in pods { podEvent(name) }
        }
        for workload in state.scheduling.takeChangedRollouts() {
            effects.append(.event(NodeEvent(kind: "workload.change", subject: workload.changeEvent)))
        }
        let gathers = state.scheduling.takeChangedGathers()
        // Schedule another run of the reconciler now. Its last run came before these entries were applied. It would not
        // notice them by itself, because this function clears the record of changes.
        if raft?.isLeader ?? false, haveWorkloadsChanged || !pods.isEmpty || !gathers.isEmpty {
            reconciler.runSoon(now: now)
        }
        if !gathers.isEmpty {
            changes.topics.insert(.gathers)
            for id in gathers where state.scheduling.gather(id) != nil { publishChange(ofJob: id, census: nil) }
        }
        publishScatterChanges()
        for key in state.leases.takePassed() where key.hasPrefix(LeaseMachine.electionPrefix) {
            changes.topics.insert(.elections)
            let election = state.leases.document(key, now: state.milliseconds)
            effects.append(.event(NodeEvent(kind: "election.change", subject: election)))
        }
        if state.credentials.takeChanged() { changes.topics.insert(.credentials) }
        if changes.pods && hasCaughtUp {
            changes.pods = false
            let assigned = state.scheduling.pods(on: options.id)
            if assigned != changes.assignments {
                changes.assignments = assigned
                effects.append(.assignments(assigned))
            }
        }
        if changes.queues {
            changes.queues = false
            changes.topics.insert(.queues)
        }
        if !changes.topics.isEmpty {
            effects.append(.changed(changes.topics))
            changes.topics = []
        }
    }

    /// Whether the state is recent enough to start pods from it. A restarted node first needs to hear from the leader
    /// and apply what the leader has committed, because its own state may be long out of date.
    var hasCaughtUp: Bool { followsLeaderClosely && !isBelowFloor }

    var followsLeaderClosely: Bool {
        guard let raft, raft.leader != nil, let since = leaderSince, !isReplaying else { return false }
        return state.appliedIndex >= raft.commitIndex && now - since >= .milliseconds(200)
    }

    private mutating func podEvent(_ name: String) {
        let known = changes.toldPods[name]
        var news = ChangeNotes.PodNews()
        if let pod = state.scheduling.pod(named: name) {
            news.phase = pod.status.phase.rawValue
            news.node = pod.node
            news.reason = pod.status.reason.isEmpty && !pod.pendingReasons.isEmpty ? "Unschedulable" : pod.status.reason
            news.restarts = pod.status.containers.reduce(0) { $0 + $1.restartCount }
            news.updates = pod.status.containers.reduce(0) { $0 + $1.updateCount }
            changes.toldPods[name] = news
        } else {
            changes.toldPods[name] = nil
        }
        guard news != known else { return }
        let subject: JSONValue = [
            "name": .string(name), "phase": .string(news.phase), "was": JSONValue(known?.phase),
            "node": news.node.map { .string(displayName($0)) } ?? .null, "reason": .string(news.reason),
            "restarts": JSONValue(news.restarts), "updates": JSONValue(news.updates),
            "message": .string(state.scheduling.pod(named: name)?.status.message ?? ""),
        ]
        effects.append(.event(NodeEvent(kind: "pod.change", subject: subject)))
    }
}
