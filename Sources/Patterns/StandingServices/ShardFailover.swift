// Decides which replica gets one request, for a range of shards that share a leaf pod. Each replica of the range is
// another leaf pod. Performs no I/O.
//
// A request runs on one replica of a shard, because a slow or fatal request would otherwise stop all replicas. It moves
// to another replica if
//
// - the replica returns it unstarted, because the shard is down or stayed busy for longer than the root allowed. The
//   allowed wait doubles with each round through the replicas. Queues are ordered by arrival at the root, so the
//   request does not lose its place by moving;
// - the connection ends, or the shard's process is killed from outside;
// - it fails on a replica whose previous request failed too, which suggests that the replica is at fault, and another
//   replica has not failed recently;
// - the leaf stops answering pings, as when its node is cut off. Only in this case do two replicas have the request,
//   and the first answer counts.
import Model

struct ShardFailover {
    /// What the root knows about the leaf of a replica.
    struct Replica {
        /// Whether the leaf is connected, and not known to be silent.
        var isResponsive = true
        /// The number of requests that wait for the leaf.
        var load = 0
        /// A counter that increases whenever the leaf sends a message.
        var heard: UInt64 = 0
        /// The replica's health for each shard for which it is not `well`.
        var shardHealth: [Int: ReplicaHistory.Health] = [:]

        func hasFailed(_ shard: Int) -> Bool { shardHealth[shard] == .onTrial || shardHealth[shard] == .failing }
    }

    enum Action: Hashable {
        /// With `maxWait`, a shard returns the request if it cannot begin within that time.
        case send(replica: Int, shards: [Int], maxWait: TimeSpan?)
        case settle(ShardAnswer)
    }

    private struct Shard {
        /// The replicas that have the request.
        var asked: [Int] = []
        /// The replicas that may have begun the request before they were interrupted. They never get it again.
        var lost: [Int] = []
        /// The replicas that have reported the shard as down since the last tick.
        var down: [Int] = []
        /// The replicas that were busy, the latest last.
        var busy: [Int] = []
        var returns = 0
        var reason = ""
    }

    private struct Target: Hashable {
        var replica: Int
        var maxWait: TimeSpan?
    }

    /// A replica that is silent for this many ticks is presumed lost. Ticks are counted instead of time, so that a
    /// pause of the root itself does not count as silence.
    static let silentTicks = 4
    /// A request goes to a failing replica only after the others have returned it this often because they were busy.
    static let returnsBeforeFailing: Int = 3

    /// The time between ticks for a request that has `time` until its deadline.
    static func tickInterval(for time: TimeSpan) -> TimeSpan {
        min(max(time / 12, .milliseconds(5)), .milliseconds(250))
    }

    private let time: TimeSpan
    /// Rotates the choice among equally good replicas, so that requests are spread over them.
    private let turn: Int
    private var open: [Int: Shard]
    /// For each replica that has the request: its last `heard` counter, and the number of ticks since that changed.
    private var silence: [Int: (heard: UInt64, ticks: Int)] = [:]

    init(shards: Range<Int>, time: TimeSpan, turn: Int) {
        self.time = time
        self.turn = turn
        open = Dictionary(uniqueKeysWithValues: shards.map { ($0, Shard()) })
    }

    /// The replicas from which an answer is awaited.
    var awaited: Set<Int> { Set(open.values.lazy.flatMap(\.asked)) }

    /// The shards whose answers are awaited from a replica.
    func shards(awaitedFrom replica: Int) -> [Int] { open.filter { $0.value.asked.contains(replica) }.map(\.key) }

    func isSilent(_ replica: Int) -> Bool { silence[replica]?.ticks ?? 0 >= ShardFailover.silentTicks }

    mutating func start(_ replicas: [Replica]) -> [Action] { route(Array(open.keys), replicas) }

    mutating func received(_ answers: [ShardAnswer], from replica: Int, _ replicas: [Replica]) -> [Action] {
        var (settled, moving): ([Action], [Int]) = ([], [])
        for answer in answers {
            guard var shard = open[answer.shard], shard.asked.contains(replica) else { continue }
            var outcome: ShardOutcome = answer.outcome
            if case .failed(let reason) = outcome, replicas[replica].hasFailed(answer.shard),
                replicas.indices.contains(where: { !replicas[$0].hasFailed(answer.shard) && !shard.lost.contains($0) })
            {
                outcome = .returned(.interrupted, reason)
            }
            guard case .returned(let cause, let reason) = outcome else {
                open[answer.shard] = nil
                settled.append(.settle(answer))
                continue
            }
            shard.asked.removeAll { $0 == replica }
            shard.reason = reason
            switch cause {
            case .busy:
                (shard.busy, shard.returns) = (shard.busy.filter { $0 != replica } + [replica], shard.returns + 1)
            case .down: shard.down.append(replica)
            case .interrupted: shard.lost.append(replica)
            }
            open[answer.shard] = shard
            if shard.asked.allSatisfy(isSilent) { moving.append(answer.shard) }
        }
        return settled + route(moving, replicas)
    }

    /// No answer will come from this replica.
    mutating func lost(_ replica: Int, reason: String, _ replicas: [Replica]) -> [Action] {
        received(
            open.keys.map { ShardAnswer(shard: $0, outcome: .returned(.interrupted, reason)) }, from: replica, replicas)
    }

    /// Counts the replicas' silence, and reroutes the shards whose replicas are all silent or down. After each tick,
    /// the root pings the ``awaited`` replicas.
    mutating func tick(_ replicas: [Replica]) -> [Action] {
        let before: [Int: (heard: UInt64, ticks: Int)] = silence
        silence = [:]
        for replica in awaited {
            let heard: UInt64 = replicas[replica].heard
            silence[replica] = (heard, before[replica].map { $0.heard == heard ? $0.ticks + 1 : 0 } ?? 0)
        }
        for number in open.keys { open[number]?.down = [] }
        return route(open.filter { $0.value.asked.allSatisfy(isSilent) }.map(\.key), replicas)
    }

    private mutating func route(_ numbers: [Int], _ replicas: [Replica]) -> [Action] {
        var (actions, sends): ([Action], [Target: [Int]]) = ([], [:])
        for number in numbers.sorted() {
            guard let shard = open[number] else { continue }
            let candidates: [Int] = replicas.indices.filter {
                !shard.asked.contains($0) && !shard.lost.contains($0) && !shard.down.contains($0)
            }
            func rank(_ replica: Int) -> (Int, Int, Int, Int, Int, Int) {
                let health: ReplicaHistory.Health = replicas[replica].shardHealth[number] ?? .well
                let isShunned: Bool = health == .failing && shard.returns < ShardFailover.returnsBeforeFailing
                return (
                    replicas[replica].isResponsive ? 0 : 1, isShunned ? 1 : 0, shard.busy.firstIndex(of: replica) ?? -1,
                    health >= .slow ? 1 : 0, replicas[replica].load, (replica + turn) % replicas.count
                )
            }
            guard let best = candidates.min(by: { rank($0) < rank($1) }) else {
                if shard.asked.isEmpty {
                    open[number] = nil
                    actions.append(.settle(ShardAnswer(shard: number, outcome: .failed(shard.reason))))
                }
                continue
            }
            open[number]?.asked.append(best)
            if silence[best]?.heard != replicas[best].heard { silence[best] = (replicas[best].heard, 0) }
            let hasAlternative: Bool = replicas.count - shard.lost.count > 1
            let wait: TimeSpan = min(time / 20, .milliseconds(100)) * (1 << min(shard.returns / replicas.count, 3))
            sends[Target(replica: best, maxWait: hasAlternative ? wait : nil), default: []].append(number)
        }
        return actions
            + sends.sorted { $0.value[0] < $1.value[0] }.map {
                .send(replica: $0.key.replica, shards: $0.value, maxWait: $0.key.maxWait)
            }
    }
}
