// The metrics of a node and of its replicated state, for /metrics.
import Membership
import Model
import NodeCore
import Protocol
import Queues
import Scheduling
import Wire

extension NodeCore {
    /// The metrics of this node and of the replicated state, for the driver's document `metrics`. `now` is the current
    /// time.
    public mutating func metrics(now: MonotonicTime) -> JSONMembers {
        let commands = commandMetrics
        let gossip = membership.counters
        let queues = state.queues.totals
        let reservations = state.queues.metrics
        var requests = CommandMetrics.Kind.allCases.map { kind in
            JSONValue.Member("\(kind)", commands.times[kind.rawValue].document)
        }
        requests.value("read", readTimes.document)
        let failures: JSONMembers = CoterieError.Code.allCases.map {
            JSONValue.Member($0.rawValue, JSONValue(commands.failures[$0] ?? 0))
        }
        return .pairs([
            "requestSeconds": .object(requests), "requestFailures": .object(failures),
            "requestsUnderWay": JSONValue(requestsUnderWay),
            "requestsWaiting": JSONValue(requestsWaiting), "requestsResent": JSONValue(commands.resent),
            "commitSeconds": metrics.commits.document, "leaderlessSeconds": metrics.leaderless.document,
            "leaderChanges": JSONValue(metrics.leaderChanges), "electionsWon": JSONValue(metrics.electionsWon),
            "silenceOfDeadSeconds": gossip.silences.document, "probesFailed": JSONValue(gossip.probesFailed),
            "stalls": JSONValue(gossip.stalls),
            "queue": [
                "puts": JSONValue(queues.jobs), "timeouts": JSONValue(queues.timeouts),
                "releases": JSONValue(queues.releases), "buries": JSONValue(queues.buries),
                "kicks": JSONValue(queues.kicks), "reservations": JSONValue(reservations.reservations),
                "waitSeconds": reservations.waits.document,
            ], "tubes": tubesDocument(), "patternPods": patternPods, "gathers": gatherCounts,
            "shards": shardCounts, "wantedCores": JSONValue(leafCensus?.wantedSlots ?? 0),
            "featureLevel": JSONValue(state.level), "conditions": conditionCounts,
        ])
    }

    /// The statistics of the busiest tubes, followed by an item without a name for the sum over all other tubes.
    private mutating func tubesDocument() -> JSONValue {
        let (named, others) = tubeStatistics()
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
