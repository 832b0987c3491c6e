// One round of making room. It ends after the first stage that frees anything:
//
//     give up unlisted copies ──▶ survey the peers' room ──▶ ``EvictionPlan``: transfer, send ──▶ ``RoomPlan``: send
import Model

extension StoreMachine {
    struct Round: Sendable {
        enum Stage: Sendable {
            case givingUp(hasRemoved: Bool)
            case surveying([NodeID])
            case transferring
            case ending
        }

        /// The records of the plan. With newer ones, data that is released but not yet removed would look like a further
        /// need.
        let jobs: ScatterJobMachine
        let followsRemovals: Bool
        var stage: Stage = .givingUp(hasRemoved: false)
        var stageEnd: MonotonicTime
        var surpluses: ArraySlice<ContentPlan.Surplus>
        var handovers: [EvictionPlan.Handover] = []
        /// The blobs of the first handover that their new holders have.
        var taken: [Blob] = []
        var commands: [ScatterJobCommand] = []
    }

    /// Call this once the files of a plan are removed. If it returns true, carry out the steps until there is none.
    public mutating func beginRound(now: MonotonicTime) -> Bool {
        guard let planned, planned.wantsRound else { return false }
        guard round == nil else {
            isStale = true
            return false
        }
        round = Round(
            jobs: planned.view.jobs, followsRemovals: !planned.plan.removals.isEmpty, stageEnd: now + timing.round,
            surpluses: planned.plan.surpluses[...])
        return true
    }

    public mutating func nextStep(room: StoreRoom, now: MonotonicTime) -> StoreStep? {
        guard var current = round.take(), let step = advance(&current, room: room, now: now) else { return nil }
        round = current
        return step
    }

    /// Returns whether this node's copy may go.
    public mutating func confirmed(_ surplus: ContentPlan.Surplus, by holders: Int) -> Bool {
        guard case .givingUp = round?.stage else { preconditionFailure("only a step `confirm` has this answer") }
        guard holders >= surplus.needed else { return false }
        round?.stage = .givingUp(hasRemoved: true)
        isStale = true
        return true
    }

    /// - Parameter room: nil if the request has failed.
    public mutating func roomAnswered(by peer: NodeID, room: StoreRoom?) { peers.answered(peer, room: room) }

    public mutating func transferred(_ blob: Blob, to peer: NodeID, isTaken: Bool, now: MonotonicTime) {
        guard case .transferring = round?.stage else { preconditionFailure("only a step `transfer` has this answer") }
        peers.handoverEnded(to: peer, isTaken: isTaken, now: now)
        if isTaken { round?.taken.append(blob) } else { round?.handovers[0].blobs = [] }
    }

    private mutating func advance(_ round: inout Round, room: StoreRoom, now: MonotonicTime) -> StoreStep? {
        switch round.stage {
        case .givingUp(let hasRemoved):
            if now < round.stageEnd, let surplus = round.surpluses.popFirst() { return .confirm(surplus) }
            guard !hasRemoved else { return nil }
            if let surveyedAt, now - surveyedAt < timing.survey.interval { return evict(&round, room: room, now: now) }
            let asked: [NodeID] = peers.beginSurvey(now: now)
            surveyedAt = now
            (round.stage, round.stageEnd) = (.surveying(asked), now + timing.survey.timeout)
            return .askRoom(asked)
        case .surveying(let asked):
            if now < round.stageEnd, asked.contains(where: peers.isAsked) { return .wait(until: round.stageEnd) }
            return evict(&round, room: room, now: now)
        case .transferring: return transfer(&round, now: now)
        case .ending: return nil
        }
    }

    private mutating func evict(_ round: inout Round, room: StoreRoom, now: MonotonicTime) -> StoreStep? {
        let all: [RoomNeed] = room.needs(for: refused.writes, of: view.jobs)
        precondition(!refused.isEmpty || all.allSatisfy { $0.tier == .spent }, "only a waiting write costs a result")
        let due: [RoomNeed] = all.filter { $0.tier == .spent || peers.isSurveyComplete(now: now) }
        guard let plan = evictions.first(of: due, on: node, jobs: round.jobs, rooms: peers.takers(now: now)) else {
            if due != all { isStale = true }
            return due == all ? end(&round, with: lastResort(round, room: room)) : nil
        }
        (round.stage, round.stageEnd) = (.transferring, now + timing.round)
        (round.handovers, round.commands) = (plan.handovers, plan.releases)
        return transfer(&round, now: now)
    }

    private mutating func transfer(_ round: inout Round, now: MonotonicTime) -> StoreStep? {
        while let job = round.handovers.first?.job {
            if now < round.stageEnd, let target = round.handovers[0].blobs.first?.holders.first {
                return .transfer(round.handovers[0].blobs.removeFirst(), of: job, to: target)
            }
            if !round.taken.isEmpty {
                round.commands.append(ScatterJobCommand(job.id, key: job.key, .handOver(round.taken, from: node)))
            }
            round.taken = []
            round.handovers.removeFirst()
        }
        isStale = true
        return end(&round, with: round.commands)
    }

    private func end(_ round: inout Round, with commands: [ScatterJobCommand]) -> StoreStep? {
        round.stage = .ending
        return commands.isEmpty ? nil : .send(commands)
    }

    /// The commands of ``RoomPlan``.
    private func lastResort(_ round: Round, room: StoreRoom) -> [ScatterJobCommand] {
        guard !refused.isEmpty, !round.followsRemovals else { return [] }
        var reclaim = ScatterJobCommand.Reclaim(node: node, bytes: 1 << 40, owner: nil)
        reclaim.streams =
            RoomPlan(node: node, jobs: round.jobs, refused: refused.waiting(in: room, for: .zero).map(\.write)).streams
        guard reclaim.streams.isEmpty else { return [ScatterJobCommand("", key: 0, .reclaim(reclaim))] }
        let lasting = refused.waiting(in: room, for: timing.mergeTimeout)
        return RoomPlan(node: node, jobs: round.jobs, refused: lasting.map(\.write)).oversized.map { job in
            let shortage: StorageShares.Shortage? = lasting.first { $0.write.key == job.key }?.shortage
            let why: String =
                "the job's data does not fit, and a merge needs all results to be stored (\(name): \(shortage?.reason ?? "")); "
                + "\(StorageShares.remedy(for: shortage?.cause)), or delete the job and pipe the output of one without --merge "
                + "into the merge command"
            return ScatterJobCommand(job.id, key: job.key, .finish(epoch: job.epoch, JobEnd(.failed, because: why)))
        }
    }
}
