// Metrics that a node keeps about itself, for /metrics. Durations are computed from the times that the driver hands to
// the core.
import Membership
import Model
import Protocol
import Queues
import Scheduling
import Wire

/// Counts of events of the log and its leaders, as this node saw them.
struct LogMetrics: Sendable {
    /// The time from proposing an entry as leader until the entry was committed.
    private(set) var commits = Histogram.ofRequests
    /// The duration of each period in which this node knew no leader.
    private(set) var leaderless = Histogram.ofRequests
    private(set) var leaderChanges: UInt64 = 0
    private(set) var electionsWon: UInt64 = 0
    /// The last leader that this node knew.
    private var leader: NodeID?
    private var leaderlessSince: MonotonicTime?
    /// The entries that this leader has proposed and that are not committed yet, oldest first.
    private var proposals: [(index: UInt64, at: MonotonicTime)] = []

    mutating func proposed(_ index: UInt64, now: MonotonicTime) { proposals.append((index, now)) }

    mutating func committed(through index: UInt64, now: MonotonicTime) {
        guard let first = proposals.first, first.index <= index else { return }
        let count = proposals.firstIndex { $0.index > index } ?? proposals.count
        for proposal in proposals[..<count] { commits.add(now - proposal.at) }
        proposals.removeFirst(count)
    }

    mutating func beginsToLead() { electionsWon += 1 }

    mutating func stopsLeading() { proposals = [] }

    mutating func leads(_ new: NodeID?, now: MonotonicTime) {
        if new == nil {
            leaderlessSince = leaderlessSince ?? now
        } else {
            if new != leader { leaderChanges += 1 }
            if leader != nil, let since = leaderlessSince { leaderless.add(now - since) }
            leader = new
            leaderlessSince = nil
        }
    }
}

extension NodeCore {
    /// The metrics of this node and of the replicated state, for the driver's document `metrics`. `now` is the current
    /// time.
    public mutating func metrics(now: MonotonicTime) -> JSONMembers {
        let commands = router.owned.metrics
        let gossip = membership.counters
        let queues = state.queues.totals
        let reservations = state.queues.metrics
        var requests = CommandMetrics.Kind.allCases.map { kind in
            JSONValue.Member("\(kind)", commands.times[kind.rawValue].document)
        }
        requests.value("read", router.reads.times.document)
        let failures: JSONMembers = CoterieError.Code.allCases.map {
            JSONValue.Member($0.rawValue, JSONValue(commands.failures[$0] ?? 0))
        }
        return .pairs([
            "requestSeconds": .object(requests), "requestFailures": .object(failures),
            "requestsUnderWay": JSONValue(router.owned.count + router.reads.count),
            "requestsWaiting": JSONValue(router.leading.parked.count), "requestsResent": JSONValue(commands.resent),
            "commitSeconds": metrics.commits.document, "leaderlessSeconds": metrics.leaderless.document,
            "leaderChanges": JSONValue(metrics.leaderChanges), "electionsWon": JSONValue(metrics.electionsWon),
            "silenceOfDeadSeconds": gossip.silences.document, "probesFailed": JSONValue(gossip.probesFailed),
            "stalls": JSONValue(gossip.stalls),
            "queue": [
                "puts": JSONValue(queues.jobs), "timeouts": JSONValue(queues.timeouts),
                "releases": JSONValue(queues.releases), "buries": JSONValue(queues.buries),
                "kicks": JSONValue(queues.kicks), "reservations": JSONValue(reservations.reservations),
                "waitSeconds": reservations.waits.document,
            ], "tubes": tubesDocument(queueTime), "patternPods": patternPods, "gathers": gatherCounts,
            "shards": shardCounts, "wantedCores": JSONValue(leafCensus?.wantedSlots ?? 0),
            "featureLevel": JSONValue(state.level), "conditions": conditionCounts,
        ])
    }

    /// The statistics of the busiest tubes, and the sum over all other tubes. Nil without a leader, when this node's
    /// state may be out of date.
    public mutating func currentTubes() -> (named: [(String, TubeStatistics)], others: TubeStatistics)? {
        guard history.fence == nil, raft?.leader != nil else { return nil }
        return namedTubes.statistics(of: state.queues, now: queueTime)
    }

    /// The statistics of the busiest tubes, followed by an item without a name for the sum over all other tubes.
    private mutating func tubesDocument(_ time: UInt64) -> JSONValue {
        let (named, others) = namedTubes.statistics(of: state.queues, now: time)
        return .array(
            (named.map { (JSONValue.string($0), $1) } + [(.null, others)]).map { name, tube in
                [
                    "name": name, "ready": JSONValue(tube.ready), "reserved": JSONValue(tube.reserved),
                    "delayed": JSONValue(tube.delayed), "buried": JSONValue(tube.buried),
                    "puts": JSONValue(tube.puts), "deletes": JSONValue(tube.deletes),
                    "nextJobAgeSeconds": tube.nextJobAge.map { .double($0.seconds) } ?? .null,
                ]
            })
    }

    /// Pods by the kind of object that they belong to, and by phase. `Pod` stands for pods without an owner.
    private var patternPods: JSONValue {
        let counts = state.scheduling.countsByPattern
        return .array(
            counts.sorted { $0.key < $1.key }.map { kind, counts in
                [
                    "pattern": .string(kind), "pending": JSONValue(counts.pending),
                    "running": JSONValue(counts.running),
                    "succeeded": JSONValue(counts.succeeded), "failed": JSONValue(counts.failed),
                ]
            })
    }

    private var conditionCounts: JSONValue {
        let names: [String] = membership.members.map { condition(of: $0.id).name }
        return .object(NodeCondition.names.map { name in .init(name, JSONValue(names.count { $0 == name })) })
    }

    private var gatherCounts: JSONValue {
        let counts: [GatherState: Int] = gatherTotals.jobs
        return .object(GatherState.allCases.map { .init($0.rawValue, JSONValue(counts[$0] ?? 0)) })
    }

    /// The numbers of shards in each state, summed over all gathers (scatter jobs) that the cluster remembers.
    private var shardCounts: JSONValue {
        let sum: GatherProgress = gatherTotals.shards
        return [
            "pending": JSONValue(sum.pending), "running": JSONValue(sum.running),
            "successful": JSONValue(sum.successful), "failed": JSONValue(sum.failed),
            "cancelled": JSONValue(sum.cancelled), "retried": JSONValue(sum.retried), "hedged": JSONValue(sum.hedged),
        ]
    }
}
