import Model
import Testing

@testable import Consensus

/// Elections among voters whose disks or network are slower than the election timeout.
@Suite struct SlowElectionTests {
    /// Voters on a reliable network. Each disk writes one request at a time.
    private struct Group {
        let ids: [NodeID]
        let syncs: [TimeSpan]
        let roundTrip: TimeSpan
        var nodes: [Raft?] = []
        var now = MonotonicTime(nanoseconds: 1_000_000_000)
        private var events: [(at: MonotonicTime, node: Int, input: RaftInput)] = []
        private var diskFree: [MonotonicTime]

        init(syncs: [Int64], roundTrip: Int64, seed: UInt64) {
            ids = syncs.indices.map { NodeID(high: UInt64($0 + 1), low: 0) }
            self.syncs = syncs.map { .milliseconds($0) }
            self.roundTrip = .milliseconds(roundTrip)
            diskFree = syncs.map { _ in .zero }
            let configuration = RaftConfiguration(voters: ids, learners: [])
            let entry = LogEntry(index: 1, term: 1, kind: .configuration, payload: configuration.encoded)
            let log = RecoveredLog(hardState: HardState(term: 1, vote: nil, commit: 1), entries: [entry])
            for id in ids {
                var raft = Raft(id: id, recovered: log, generator: SeededGenerator(seed: seed * 8 + id.high), now: now)
                raft.noteRoundTrip(self.roundTrip)
                nodes.append(raft)
            }
        }

        var leader: Int? { nodes.firstIndex { $0?.isReady == true } }

        mutating func feed(_ input: RaftInput, to node: Int) throws {
            try nodes[node]?.handle(input, now: now)
            for effect in nodes[node]?.takeEffects() ?? [] {
                switch effect {
                case .persist(let request):
                    // As in the journal, a term or vote takes two syncs before that of the entries.
                    let count = request.hardState == nil ? 1 : request.entries.isEmpty ? 2 : 3
                    diskFree[node] = max(diskFree[node], now) + syncs[node] * count
                    events.append((diskFree[node], node, .persisted(ticket: request.ticket)))
                case .send(let to, let message):
                    events.append((now + roundTrip / 2, Int(to.high) - 1, .message(from: ids[node], message)))
                default: break
                }
            }
        }

        /// Returns whether the condition came true in time.
        mutating func run(for span: TimeSpan, until isDone: (Group) -> Bool) throws -> Bool {
            let end = now + span
            while !isDone(self) {
                let timers = nodes.indices.map { (at: nodes[$0]?.nextDeadline ?? .distantFuture, node: $0) }
                let timer = timers.min { $0 < $1 } ?? (at: .distantFuture, node: 0)
                let next = events.indices.min { events[$0].at < events[$1].at }
                guard min(timer.at, next.map { events[$0].at } ?? .distantFuture) <= end else { return false }
                if let next, events[next].at <= timer.at {
                    let event = events.remove(at: next)
                    now = max(now, event.at)
                    try feed(event.input, to: event.node)
                } else {
                    now = max(now, timer.at)
                    try feed(.timer, to: timer.node)
                }
            }
            return true
        }
    }

    @Test(
        arguments: [
            ([1, 1, 1], 1), ([200, 200, 200], 1), ([400, 400, 400], 1), ([1, 400, 400], 1), ([1, 1, 400], 1),
            ([1, 1, 400, 400, 400], 1), ([2_000, 2_000, 2_000], 1), ([1, 1, 1], 600), ([200, 200, 200, 200, 200], 300),
        ] as [([Int64], Int64)], [true, false])
    func aNewLeaderIsElectedAndStays(speed: (syncs: [Int64], roundTrip: Int64), isDeathSeen: Bool) throws {
        let step = TimeSpan.milliseconds((speed.syncs.max() ?? 0) + speed.roundTrip)
        for seed: UInt64 in 0..<6 {
            var group = Group(syncs: speed.syncs, roundTrip: speed.roundTrip, seed: seed)
            try #require(try group.run(for: .seconds(2) + step * 20) { $0.leader != nil }, "seed \(seed)")
            _ = try group.run(for: step * 3) { _ in false }
            let old = try #require(group.leader)
            group.nodes[old] = nil
            for node in group.nodes.indices where isDeathSeen {
                try group.feed(.peerProcessDied(group.ids[old]), to: node)
            }
            // Evidence still spares the election timeout.
            let limit = (isDeathSeen ? TimeSpan.milliseconds(50) : .seconds(1)) + step * (speed.roundTrip > 1 ? 30 : 14)
            try #require(try group.run(for: limit) { $0.leader != nil }, "seed \(seed)")
            let new = group.leader
            #expect(try !group.run(for: .seconds(1) + step * 3) { $0.leader != new }, "seed \(seed)")
        }
    }

    @Test func aTransferWaitsForSlowDisks() throws {
        var group = Group(syncs: [600, 600, 600], roundTrip: 1, seed: 1)
        try #require(try group.run(for: .seconds(20)) { $0.leader != nil })
        let old = try #require(group.leader)
        let target = (old + 1) % 3
        let now = group.now
        _ = group.nodes[old]?.propose([[1]], now: now)
        try group.feed(.transfer(to: group.ids[target]), to: old)
        #expect(try group.run(for: .seconds(10)) { $0.leader == target })
    }
}
