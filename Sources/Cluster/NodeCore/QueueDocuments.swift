// The documents about queues and their jobs. `AccessTable` must know which of them show bodies, results or output.
import Model
import Queues
import Wire

extension NodeCore {
    /// Whether the cluster takes ``QueueCommand/pipeline(_:)``.
    public var takesQueuePipelines: Bool { state.level >= 2 }

    /// The present by the clock of delays and ages. Below feature level 2 that is log time: the time of the last entry,
    /// plus what has passed since while there was a leader.
    var queueTime: UInt64 {
        if state.level >= 2 { return realClock.time(state.queues, now: now) }
        guard let since = leaderSince, appliedAt > .zero else { return state.milliseconds }
        return state.milliseconds + UInt64(clamping: (now - max(since, appliedAt)).milliseconds)
    }

    /// Nil for an unknown path.
    func queueDocument(_ parts: [String]) -> Result<JSONValue, CoterieError>? {
        do throws(CoterieError) {
            let document: JSONValue? =
                switch (parts[0], parts.count) {
                case ("queue-stats", _): state.queues.statsDocument()
                case ("queues", 1):
                    state.queues.listDocument(waiting: router.leading.parked.countsByTube, now: queueTime)
                case ("queues", _): try tubeDocument(parts[1], Array(parts[2...]))
                case (_, 1): nil
                default: try jobDocument(parts[1], Array(parts[2...]))
                }
            return document.map { .success($0) }
        } catch { return .failure(error) }
    }

    private func tubeDocument(_ tube: String, _ rest: [String]) throws(CoterieError) -> JSONValue? {
        func jobState(_ name: String) throws(CoterieError) -> JobState {
            guard let state = JobState(name: name) else { throw CoterieError(.badInput, "no job can be \(name)") }
            return state
        }
        switch (rest.first, rest.count) {
        case (nil, _):
            let use = state.queues.remembers(tube: tube) ? TubeUse() : nil
            guard let stats = state.queues.statsDocument(tube: tube, use: use, now: queueTime) else {
                throw CoterieError(.notFound, "there is no tube \(tube)")
            }
            return stats
        case ("settings", 1):
            return ["tube": .string(tube), "settings": (state.queues.settings(tube: tube) ?? TubeSettings()).document]
        case ("peek", 1...2):
            let wanted = rest.count == 2 ? try jobState(rest[1]) : nil
            guard let job = state.queues.peekDocument(tube: tube, state: wanted) else {
                throw CoterieError(.notFound, "no job is \(wanted?.name ?? "ready, delayed or buried") in \(tube)")
            }
            return job
        // jobs[/STATE[/LIMIT]], where the state may be `all`.
        case ("jobs", 1...3):
            let states = rest.count == 1 || rest[1] == "all" ? JobState.allCases : [try jobState(rest[1])]
            guard let limit = rest.count == 3 ? Int(rest[2]) : 100, (1...QueueMachine.listLimit).contains(limit) else {
                throw CoterieError(.badInput, "a list has 1 to \(QueueMachine.listLimit) jobs of each state")
            }
            return state.queues.listDocument(tube: tube, states: states, limit: limit, now: queueTime, workers: workers)
        default: return nil
        }
    }

    private func jobDocument(_ name: String, _ rest: [String]) throws(CoterieError) -> JSONValue? {
        let found: JSONValue?
        switch rest {
        case []: found = UInt64(name).flatMap { state.queues.peekDocument(job: $0) }
        case ["stats"]: found = UInt64(name).flatMap { state.queues.statsDocument(job: $0, now: queueTime) }
        case ["outcome"]: found = UInt64(name).flatMap { state.queues.outcomeDocument(job: $0) }
        default: return nil
        }
        guard let found else { throw CoterieError(.notFound, "there is no job \(name)") }
        return found
    }
}
