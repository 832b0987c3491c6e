// Commands about scatter-gather jobs, which are called gathers here.
import Model

extension SchedulingMachine {
    mutating func createGather(_ definition: GatherDefinition, _ specs: [PodSpec], index: UInt64, now: UInt64)
        -> SchedulingResult
    {
        if let why = definition.violation { return .refused(.badInput, why, hint: nil) }
        guard gatherTable[definition.id] == nil else {
            return .refused(.conflict, "gather \(definition.id) exists", hint: "choose another id")
        }
        guard gatherTable.values.count(where: { !$0.state.isTerminal }) < SchedulingLimits.runningGathers else {
            return .refused(
                .busy, "\(SchedulingLimits.runningGathers) gathers are running", hint: "wait, or cancel some")
        }
        let new: [(spec: PodSpec, bytes: Int)]
        switch plan(specs, .gather(definition.id), isApply: false) {
        case .failure(let refusal): return refusal.result
        case .success(let plan): new = plan
        }
        gatherTable[definition.id] = GatherRecord(
            definition: definition, state: .running, progress: GatherProgress(), pods: specs.map(\.name),
            uid: nextUID(index),
            createdMilliseconds: now)
        insert(new, .gather(definition.id), index: index, now: now)
        changedGathers.insert(definition.id)
        return .created(specs.map { podTable[$0.name]?.record.uid ?? 0 })
    }

    mutating func updateGather(_ id: String, _ state: GatherState, _ progress: GatherProgress, now: UInt64)
        -> SchedulingResult
    {
        guard var gather = gatherTable[id] else { return .notFound("gather \(id)") }
        var progress = progress
        progress.failures = Array(progress.failures.prefix(GatherProgress.failureLimit))
        progress.shortenStandardErrors()
        guard progress.isConsistent else {
            return .refused(.badInput, "gather \(id): the counts of shards do not add up", hint: nil)
        }
        if state.isTerminal { progress.cancelRest() }
        // The first terminal state is final. A root that finishes after its job was cancelled changes nothing.
        guard !gather.state.isTerminal else { return .unchanged }
        gather.progress = progress
        gather.state = state
        if state.isTerminal { gather.endedMilliseconds = now }
        gatherTable[id] = gather
        changedGathers.insert(id)
        if state.isTerminal {
            // Delete the job's pods. Unless the job was cancelled, keep the root, which holds the result and delivers
            // it. The root ends by itself, and the leader then removes it.
            let root =
                state == .cancelled ? nil : gather.pods.first.flatMap { podTable[$0]?.record.node == nil ? nil : $0 }
            _ = delete(pods(ownedBy: .gather(id)).map(\.name).filter { $0 != root })
            let ended = gatherTable.values.filter(\.state.isTerminal)
            if ended.count > SchedulingLimits.endedGathers,
                let oldest = ended.min(by: { ($0.endedMilliseconds ?? 0, $0.uid) < ($1.endedMilliseconds ?? 0, $1.uid) }
                )
            {
                forget(oldest)
            }
        }
        return .done
    }

    mutating func forget(_ gather: GatherRecord) {
        gatherTable[gather.id] = nil
        changedGathers.insert(gather.id)
        _ = delete(pods(ownedBy: .gather(gather.id)).map(\.name))
    }
}

extension GatherDefinition {
    /// The reason why the job is invalid; nil if it is valid.
    var violation: String? {
        if id.isEmpty || id.utf8.count > Limits.nameBytes { return "a gather's id has 1 to \(Limits.nameBytes) bytes" }
        let texts = [client, leaf, merge ?? "", sharder] + options.flatMap { [$0.key, $0.value] }
        if texts.contains(where: { $0.utf8.count > SchedulingLimits.gatherTextBytes })
            || options.count > SchedulingLimits.gatherOptions
        {
            return
                "gather \(id): a text has more than \(SchedulingLimits.gatherTextBytes) bytes, or there are too many options"
        }
        guard (0...1).contains(minSuccess) else { return "gather \(id): the share that must succeed is from 0 to 1" }
        guard (0...GatherProgress.shardLimit).contains(parallel) else {
            return "gather \(id): parallel is out of range"
        }
        return nil
    }
}
