// How much memory the jobs of all queues may take. Every node holds all jobs, so the voter with the lowest limit
// decides for the cluster: each node tells its own limit in ``GossipMeta``. At the limit the leader refuses puts before
// they reach the log; everything else goes on, so that jobs can be worked off or purged. Applying a log entry never
// depends on the limit.
import Model
import Wire

struct QueueMemory: Sendable {
    enum Level: String, Sendable, Comparable {
        case ok, high, full
        private var rank: Int { self == .ok ? 0 : self == .high ? 1 : 2 }
        static func < (a: Self, b: Self) -> Bool { a.rank < b.rank }
    }

    /// The cluster's memory limit for jobs, in bytes; nil for no limit.
    private(set) var limit: Int?
    /// The highest level that has been reported in the agent's log since the queues last had room.
    private var told = Level.ok
    private var nextLook = MonotonicTime.zero
    /// When the next part of the purged jobs may be freed. The pauses let the event loop do other work.
    private(set) var nextFreeing = MonotonicTime.zero

    /// Number of purged jobs that are freed in one turn of the event loop: about a millisecond's work.
    static let freedAtOnce = 1_000
    static let freeingPause = TimeSpan.milliseconds(4)

    init(limit: Int?) { self.limit = limit }

    /// How many bytes of job bodies may be in unanswered commands at one node. The limit is low because each body is
    /// copied several times on its way.
    static func underWay(of limit: Int?) -> Int { limit.map { $0 / 4 } ?? .max }

    static func refusal(limit: Int) -> CoterieError {
        CoterieError(
            .busy, "the queues have reached their memory limit of \(limit >> 20) MiB",
            hint: "delete or purge jobs, or raise --queue-memory of every agent")
    }

    func level(_ used: Int) -> Level {
        guard let limit else { return .ok }
        return used >= limit ? .full : used >= limit / 5 * 4 ? .high : .ok
    }

    func document(used: Int) -> JSONValue {
        [
            "bytes": JSONValue(used), "limit": limit.map { JSONValue($0) } ?? .null,
            "state": .string(level(used).rawValue),
        ]
    }

    /// Whether it is time to recompute the limit. Members and their limits rarely change, so once a second is enough.
    fileprivate mutating func isDue(_ now: MonotonicTime) -> Bool {
        guard now >= nextLook else { return false }
        nextLook = now + .seconds(1)
        return true
    }

    fileprivate mutating func freed(_ now: MonotonicTime) { nextFreeing = now + QueueMemory.freeingPause }

    fileprivate mutating func setLimit(_ limit: Int?) { self.limit = limit }

    /// A line for the agent's log when the jobs' memory reaches a higher level. A level is reported again only after
    /// the queues have had room in between.
    fileprivate mutating func news(_ used: Int) -> (LogLevel, String)? {
        guard let limit else { return nil }
        let level = level(used)
        if told != .ok, used < limit / 10 * 7 {
            told = .ok
            return (.info, "the queues have room again: \(used >> 20) of \(limit >> 20) MiB")
        }
        guard level > told else { return nil }
        told = level
        if level == .full { return (.error, "puts are refused: \(QueueMemory.refusal(limit: limit))") }
        return (
            .warning,
            "the jobs of all queues take \(used >> 20) of \(limit >> 20) MiB: at the limit puts will be refused"
        )
    }
}

extension NodeCore {
    /// When this node must go on to free the memory of purged jobs.
    var nextFreeing: MonotonicTime { state.queues.hasPurged ? queueMemory.nextFreeing : .distantFuture }

    /// Frees the memory of some purged jobs. Each node does this at its own pace.
    mutating func freePurgedJobs() {
        guard nextFreeing <= now else { return }
        state.queues.freePurged(QueueMemory.freedAtOnce)
        queueMemory.freed(now)
    }

    /// Updates the cluster's limit from the voters' gossip, and logs a message when the queues come near that limit.
    mutating func watchQueueMemory() {
        if queueMemory.isDue(now) {
            let limits = (raft?.configuration.voters ?? [options.id]).compactMap { voter -> Int? in
                if voter == options.id { return options.queueMemory }
                let told = membership.member(voter).flatMap { GossipMeta(decoding: $0.meta) }?.queueMemory ?? 0
                return told == 0 ? nil : Int(clamping: told)
            }
            queueMemory.setLimit(limits.min() ?? options.queueMemory)
        }
        if let (level, text) = queueMemory.news(state.queues.memoryBytes) { effects.append(.log(level, text)) }
    }
}
