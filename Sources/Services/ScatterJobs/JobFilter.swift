// Selects jobs for a list, or for deletion.
import Model

public struct JobFilter: Hashable, Sendable {
    /// Empty for all states.
    public var states: Set<GatherState> = []
    /// Only jobs that ended at least this long ago, on the log's clock.
    public var olderThan: TimeSpan?
    /// How many of the newest ended jobs are listed. Running jobs do not count.
    public var limit: Int?
    /// Leaves out the jobs with results that their owner has not read in full, and those that their client can still resume.
    public var sparesUnread: Bool = false
    /// Leaves out the jobs with an explicit `keep`.
    public var sparesKept: Bool = false
    /// Asks for one page of the list: the first with 0, and then with the `next` of the page before.
    public var after: UInt64?
    /// Only a node sets this, from the client's authority.
    public var owner: String?

    public init(limit: Int? = nil) { self.limit = limit }

    public func matches(state: GatherState, endedAt: UInt64, now: UInt64) -> Bool {
        guard states.isEmpty || states.contains(state) else { return false }
        return olderThan.map { state.isTerminal && now - min(now, endedAt) >= $0.milliseconds } ?? true
    }

    /// The filter as the parameters of a path, without ``owner``.
    public var parameters: String {
        let all: [(name: String, value: String?)] = [
            ("state", states.isEmpty ? nil : states.map(\.rawValue).sorted().joined(separator: ",")),
            ("olderThan", olderThan.map { "\($0.milliseconds)ms" }), ("limit", limit.map { "\($0)" }),
            ("unread", sparesUnread ? "0" : nil), ("kept", sparesKept ? "0" : nil), ("after", after.map { "\($0)" }),
        ]
        return all.compactMap { name, value in value.map { "\(name)=\($0)" } }.joined(separator: "&")
    }

    public init(parameters values: [String: String]) throws(CoterieError) {
        for word in values["state"]?.split(separator: ",", omittingEmptySubsequences: false) ?? [] {
            guard let state = GatherState(rawValue: String(word)) else {
                throw CoterieError(
                    .badInput, "no job has the state \(word.debugDescription)",
                    hint: GatherState.allCases.map(\.rawValue).joined(separator: ", "))
            }
            states.insert(state)
        }
        if let text = values["olderThan"] {
            olderThan = TimeSpan(text: text)
            if olderThan == nil { throw CoterieError(.badInput, "olderThan must be a duration, such as 36h") }
        }
        if let text = values["limit"] {
            limit = Int(text)
            if limit ?? -1 < 0 { throw CoterieError(.badInput, "limit must be a number of jobs") }
        }
        after = values["after"].flatMap { UInt64($0) }
        (sparesUnread, sparesKept) = (values["unread"] == "0", values["kept"] == "0")
    }
}

extension ScatterJobMachine {
    /// The matching jobs in no particular order, whatever the filter's limit.
    public func jobs(matching filter: JobFilter, now: UInt64) -> [(uid: UInt64, id: String, hasEnded: Bool)] {
        table.summaries(of: filter.owner) { job in
            matches(job, filter, now: now) ? table.id(ofKey: job.key).map { (job.uid, $0, job.state.isTerminal) } : nil
        }
    }

    func matches(_ job: JobSummary, _ filter: JobFilter, now: UInt64) -> Bool {
        guard !job.isDeleted, filter.matches(state: job.state, endedAt: job.endedAt, now: now) else { return false }
        if filter.sparesKept, job.resultTier == .keptResult { return false }
        return !filter.sparesUnread || job.isEmpty || job.isCollected && !job.isSkimmed
            || job.hasFinalStage && haveConsumersSucceeded(of: job.key)
    }
}
