// Figures that a node keeps about itself, for /metrics. They are made from the times that the driver hands to the core.
import Membership
import Model
import Protocol
import Queues
import Scheduling
import Wire

/// Counts of events of the log and its leaders, as this node saw them.
struct LogMeasures: Sendable {
    /// From the moment when this leader proposed an entry until the entry was committed.
    private(set) var commits = Histogram.ofRequests
    /// For how long this node knew no leader, each time.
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
            (leader, leaderlessSince) = (new, nil)
        }
    }
}

extension NodeCore {
    /// The figures of this node and of the replicated state, for the driver's document `metrics`. `now` is the current time.
    public mutating func measures(now: MonotonicTime) -> [JSONValue.Member] {
        let commands = router.owned.measures
        let gossip = membership.counters
        let queues = state.queues.totals
        let reservations = state.queues.measures
        var requests = CommandMeasures.Kind.allCases.map { kind in
            JSONValue.Member("\(kind)", commands.times[kind.rawValue].document)
        }
        requests.append(.init("read", router.reads.times.document))
        return [
            .init("requestSeconds", .object(requests)),
            .init(
                "requestFailures",
                .object(
                    CoterieError.Code.allCases.map { .init($0.rawValue, JSONValue(commands.failures[$0] ?? 0)) })),
            .init("requestsUnderWay", JSONValue(router.owned.count + router.reads.count)),
            .init("requestsWaiting", JSONValue(router.leading.parked.count)),
            .init("requestsResent", JSONValue(commands.resent)),
            .init("commitSeconds", measures.commits.document),
            .init("leaderlessSeconds", measures.leaderless.document),
            .init("leaderChanges", JSONValue(measures.leaderChanges)),
            .init("electionsWon", JSONValue(measures.electionsWon)),
            .init("silenceOfDeadSeconds", gossip.silences.document),
            .init("probesFailed", JSONValue(gossip.probesFailed)),
            .init("stalls", JSONValue(gossip.stalls)),
            .init(
                "queue",
                [
                    "puts": JSONValue(queues.jobs), "timeouts": JSONValue(queues.timeouts),
                    "releases": JSONValue(queues.releases), "buries": JSONValue(queues.buries),
                    "kicks": JSONValue(queues.kicks), "reservations": JSONValue(reservations.reservations),
                    "waitSeconds": reservations.waits.document,
                ]),
            .init("tubes", tubesDocument(queueTime)),
            .init("patternPods", patternPods), .init("gathers", gatherCounts), .init("shards", shardCounts),
            .init("featureLevel", JSONValue(state.level)),
        ]
    }

    /// The busiest tubes and the sum of the others. Nil without a leader, when this node's state may be out of date.
    public mutating func currentTubes() -> (named: [(String, TubeFigures)], others: TubeFigures)? {
        guard history.fence == nil, raft?.leader != nil else { return nil }
        return namedTubes.figures(of: state.queues, now: queueTime)
    }

    /// The busiest tubes, and last the sum of the others, which has no name.
    private mutating func tubesDocument(_ time: UInt64) -> JSONValue {
        let (named, others) = namedTubes.figures(of: state.queues, now: time)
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

    /// Pods by the kind of object that they belong to, and by phase. `Pod` stands for those that belong to nothing.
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

    private var gatherCounts: JSONValue {
        var counts: [GatherState: Int] = [:]
        for gather in gatherStates { counts[gather.state, default: 0] += 1 }
        return .object(GatherState.allCases.map { .init($0.rawValue, JSONValue(counts[$0] ?? 0)) })
    }

    /// The shards of all gathers that the cluster remembers.
    private var shardCounts: JSONValue {
        var sum = GatherProgress()
        for gather in gatherStates {
            sum.successful += gather.progress.successful
            sum.failed += gather.progress.failed + gather.progress.timedOut
            sum.cancelled += gather.progress.cancelled
            sum.retried += gather.progress.retried
            sum.hedged += gather.progress.hedged
            guard !gather.state.isTerminal else { continue }
            sum.running += gather.progress.running
            sum.pending += gather.progress.pending
        }
        return [
            "pending": JSONValue(sum.pending), "running": JSONValue(sum.running),
            "successful": JSONValue(sum.successful), "failed": JSONValue(sum.failed),
            "cancelled": JSONValue(sum.cancelled), "retried": JSONValue(sum.retried), "hedged": JSONValue(sum.hedged),
        ]
    }
}
