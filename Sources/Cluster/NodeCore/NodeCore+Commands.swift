// Connects the command router with Raft, the replicated state and the other nodes.
import Consensus
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Wire

extension NodeCore {
    /// What the router must know of this node.
    private var surroundings: CommandRouter.Surroundings {
        var leader = CommandRouter.Surroundings.Leader.unknown
        if raft?.isLeader ?? false {
            leader = .here(isReady: isCurrentLeader)
        } else if let id = raft?.leader, membership.address(of: id) != nil, fitness.refusal == nil, !isBelowFloor {
            leader = .other(id)
        }
        let possiblyCommitted = raft?.possiblyCommitted ?? 0
        return CommandRouter.Surroundings(
            leader: leader, isBehindAnswers: possiblyCommitted > state.appliedIndex,
            refusal: fullDisk ?? fitness.refusal,
            queueMemory: queueMemory.limit, putRefusal: health.putRefusal, now: now)
    }

    // MARK: - From clients, and back

    /// Submits a command of the node itself, or of an operator's admin request.
    mutating func submit(_ command: StateCommand, origin: CommandOrigin = .own) {
        if let refusal = levelRefusal(needing: command.neededLevel) { return answer(origin, .failure(refusal)) }
        router.submit(command, origin: origin, now: now)
        performRouted()
    }

    mutating func submit(_ command: ClientCommand, origin: CommandOrigin) {
        if options.hasContainerWorkers,
            let refusal = ContainerRefusals.refusal(of: command.command, jobs: state.scatter)
        {
            return answer(origin, .failure(refusal))
        }
        if let refusal = levelRefusal(needing: command.neededLevel) { return answer(origin, .failure(refusal)) }
        router.submit(command, origin: origin, now: now)
        performRouted()
    }

    mutating func queue(_ reports: [PodReport]) {
        for report in reports {
            let pod: PodRecord? = scatterJob(ofPod: report.name).flatMap { _ in state.scheduling.pod(named: report.name)
            }
            if report.gone { forgetReserves(of: report.name) }
            let report: PodReport = addingJobOutcomes(to: report)
            podReports.add(report, dueAt: now + (pod.map { PodReportQueue.delay(of: report, jobPod: $0) } ?? .zero))
        }
        sendPodReports()
    }

    mutating func sendPodReports() {
        guard let reports = podReports.next(now: shutdown == nil ? now : .distantFuture) else { return }
        submit(.scheduling(.report(reports)), origin: .podReports)
    }

    /// Cancels the commands and reads whose origin matches, because nobody waits for their results any more.
    mutating func cancel(_ matches: (CommandOrigin) -> Bool) {
        held.cancel(matches)
        podReserves.cancel(matches)
        router.cancel(surroundings.leader, matches)
        performRouted()
    }

    mutating func startRead(_ reader: LinearizableReads.Reader) {
        router.read(reader, isLeading: raft?.isLeader ?? false, refusal: fitness.refusal, now: now)
        performRouted()
    }

    /// Has the driver answer an allowed query from the state that this node has applied.
    mutating func serve(_ query: Query, _ id: RequestID, for viewer: Authority) {
        effects.append(.respondFromState(id, query, viewer: viewer))
    }

    /// Carries out the router's effects.
    private mutating func performRouted() {
        guard !router.effects.isEmpty else { return }
        for index in router.effects.indices {
            switch router.effects[index] {
            case .answer(let origin, let result): answer(origin, result)
            case .send(let kind, let payload, let to):
                guard let address = membership.address(of: to) else { continue }
                if kind == .forward, traces.isOn { traceForwarded(payload, to: to, address) }
                effects.append(.peerFrame(kind, payload, to: to, address: address))
            case .confirm(let read): raftInput(.readIndex(context: read))
            case .serve(.query(let id, let query, let viewer), nil): serve(query, id, for: viewer)
            case .serve(.query(let id, _, _), let error?): effects.append(.respond(id, .failure(error)))
            case .serve(.local(let id), let error): effects.append(.localReadReady(id, error))
            case .serve(.permission(let id), let error): held.readDone(id, error)
            }
        }
        router.removeEffects()
        sendPodReports()
    }

    mutating func answer(_ origin: CommandOrigin, _ result: Result<StateResult, CoterieError>) {
        if withholds(result, for: origin) { return }
        if traces.isOn, case .request(let id) = origin { traces.answered(id, now: now) }
        switch (origin, result) {
        case (.own, _): break
        case (.podReports, _): podReports.done()
        case (.local(let id), _): effects.append(.localResult(id, result))
        case (.request(let id), .success(let value)): effects.append(.respond(id, .success(value.encoded)))
        case (.order(let id), .success(.scheduling(.refused(let code, let message, let hint)))):
            effects.append(.respond(id, .failure(CoterieError(code, message, hint: hint))))
        case (.order(let id), .success): effects.append(.respond(id, .done))
        case (.request(let id), .failure(let error)), (.order(let id), .failure(let error)):
            effects.append(.respond(id, .failure(error)))
        }
    }

    // MARK: - To the leader, and to the log

    /// The number of job leases and job delays that may expire with one log entry.
    private static let endingAtOnce = 1_000

    /// Sends unsent commands to the leader. If this node leads, writes them to the log.
    mutating func routeCommands() {
        if held.hasReady { settleHeldRequests() }
        sendPodReports()
        // A new leader would judge commands by an old state, and stamp them with an old time.
        guard backlog.isEmpty || raft?.isLeader != true || isCurrentLeader else { return }
        let around = surroundings
        router.route(state, around)
        performRouted()
        guard case .here = around.leader, !isBelowFloor else { return }
        let isCurrent = isCurrentLeader
        if isCurrent, router.leading.gathered.isEmpty, logClock.ticks(state, realClock, now: now) { router.addTick() }
        guard nextProposal <= now else { return }
        let time =
            isCurrent
            ? state.queues.time(upTo: logClock.time(state, now: now), ending: NodeCore.endingAtOnce)
            : state.milliseconds
        for commands in router.takeEntries(now: now) { propose(commands, time) }
        performRouted()
    }

    /// Whether this leader has applied all entries of earlier leaders. Only then does it know the last time stamps in
    /// the log, from which its own time stamps must continue.
    var isCurrentLeader: Bool { raft?.isReady == true && appliedTerm == raft?.term }

    /// Whether this leader can stamp an entry. After a restart of the whole cluster, it needs the voters' wall clocks.
    var knowsRealTime: Bool { !realClock.reliesOnWall(state.queues) || isCurrentLeader && !clocks.isUndecided }

    /// The latest time at which the commands that wait for the next log entry are proposed. Nothing is proposed during
    /// a leadership transfer: the commands go to the next leader or, if the transfer fails, into this node's log
    /// afterwards.
    var nextProposal: MonotonicTime {
        guard !router.leading.gathered.isEmpty, let raft, raft.transferTarget == nil, knowsRealTime, !isBelowFloor
        else { return .distantFuture }
        let isOneUncommitted = raft.lastIndex > raft.commitIndex
        return max(
            now, router.leading.gathered.nextEntryAt(isOneUncommitted: isOneUncommitted, pause: options.entryPause))
    }

    /// Writes one log entry.
    mutating func propose(_ commands: [ClientCommand], _ time: UInt64) {
        let stamp: RealTimeStamp = realClock.stamp(state.queues, isCurrent: isCurrentLeader, now: now)
        let payload = LogPayload(milliseconds: time, stamp: stamp, commands: commands).encoded
        guard case .failure(let refusal)? = raft?.propose([payload], now: now) else {
            if let raft { metrics.proposed(raft.lastIndex, now: now) }
            if traces.isOn, let raft { traces.proposed(commands, raft.lastIndex, now: now) }
            return
        }
        switch refusal {
        case .tooLarge where commands.count > 1:
            // The size estimate was too low. Propose each command alone: only the command that is too large fails.
            for command in commands { propose([command], time) }
        case .notLeader, .transferring, .configurationInFlight: router.refused(commands, .notNow, now: now)
        case .overloaded:
            router.refused(commands, .busy(CoterieError(.busy, "\(refusal)", hint: "try again")), now: now)
        case .tooLarge, .empty, .invalidConfiguration:
            router.refused(commands, .never(CoterieError(.tooLarge, "\(refusal)")), now: now)
        }
    }

    // MARK: - From the log

    /// Answers the commands of the entry that was applied last.
    mutating func answerApplied(_ results: [ReplicatedState.Applied]) {
        var informed: [NodeID] = []
        if let raft, raft.isLeader {
            informed = raft.configuration.members.filter { raft.knowsOfCommit($0, state.appliedIndex) }
        }
        router.applied(results, informed: informed, state, now: now)
        performRouted()
    }

    /// Runs after entries were applied. Wakes the commands that wait for jobs or leases that became free.
    mutating func wakeWaiters() {
        let tubes = state.queues.takeReadied()
        let leases = state.leases.takeFreed()
        if !tubes.isEmpty { changes.topics.insert(.queues) }
        if !leases.isEmpty { changes.topics.insert(.elections) }
        guard raft?.isReady ?? false else { return }
        for tube in tubes { router.jobsReady(state.queues.readyCount(tube), in: tube) }
        for lease in leases { router.leaseFreed(lease, now: now) }
    }

    mutating func serveReads() {
        router.serveReads(appliedIndex: state.appliedIndex, now: now)
        performRouted()
    }

    // MARK: - From Raft

    mutating func readsReady(_ contexts: [UInt64], index: UInt64) {
        router.readsConfirmed(contexts, index: index, appliedIndex: state.appliedIndex, now: now)
        performRouted()
    }

    mutating func readsFailed(_ contexts: [UInt64]) {
        router.readsRefused(contexts, now: now)
        performRouted()
    }

    mutating func stopLeading() {
        logClock.reset()
        metrics.stopsLeading()
        traces.stopsLeading()
        state.queues.metrics.isOn = false
        router.stopLeading(now: now)
        performRouted()
    }

    // MARK: - From other nodes

    mutating func receiveCommandFrame(_ kind: FrameKind, _ payload: [UInt8], from: NodeID) throws(WireError) {
        var reader = ByteReader(payload)
        let id = try reader.u64()
        switch kind {
        case .forward:
            let command = try ClientCommand(decoding: &reader)
            try reader.finish()
            let item = LeaderCommands.Forwarded(
                command: command, from: from, id: id, waitUntil: command.wait.map { now + $0 })
            router.receive(item, state, surroundings)
        case .forwarded:
            let response = try ClientResponse(decoding: Array(reader.rest()))
            if case .failure(let error) = response, error.code == .noLeader { raftInput(.peerDoubted(from)) }
            if !answerAdminRequest(id, response) { try router.receive(response, for: id, now: now) }
        case .forwardCancel:
            var key = CommandIdentity(session: try SessionID(decoding: &reader), sequence: try reader.varint())
            if !reader.isAtEnd { key.fingerprint = try reader.u64() }
            router.cancel(key, from: from, id)
        case .readIndex:
            reconciler.willConfirmRead(of: from, now: now)
            router.read(from: from, id, isLeading: raft?.isLeader ?? false, now: now)
        case .readIndexReply:
            let isConfirmed = try reader.bool()
            let index = try reader.u64()
            if isConfirmed { readsReady([id], index: index) } else { readsFailed([id]) }
        default: break
        }
        performRouted()
    }
}
