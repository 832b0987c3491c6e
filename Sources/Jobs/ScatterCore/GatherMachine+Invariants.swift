// The invariants of ``GatherMachine``, which hold between any two inputs.
import Model

extension GatherMachine {
    /// Compares all parts of the state with each other, and stops the program if they disagree. Takes time in proportion
    /// to the number of shards, so only tests call it.
    package func checkInvariants() {
        func count(_ state: ShardState) -> Int { shards.count { $0.state == state } }
        let all: [Int] = shards.indices + shards.direct.keys.sorted()
        precondition(counts.pending == all.count { shards[$0].state == .pending })
        precondition(counts.running == all.count { shards[$0].state == .running })
        precondition(shards.direct.values.allSatisfy { $0.isDirect && !$0.state.isFinal })
        precondition(counts.successful == count(.done) && counts.failed == count(.failed))
        precondition(counts.timedOut == count(.timedOut) && counts.cancelled == count(.cancelled))
        precondition(shards[..<firstOpen].allSatisfy(\.state.isFinal), "shards before the first open one are final")
        precondition(firstOpen == shards.count || !shards[firstOpen].state.isFinal)

        precondition(zip(attempts, attempts.dropFirst()).allSatisfy { $0.id < $1.id }, "order of the attempts")
        precondition(zip(leaves, leaves.dropFirst()).allSatisfy { $0.id < $1.id }, "order of the leaves")
        precondition(zip(retries, retries.dropFirst()).allSatisfy { $0.due <= $1.due }, "order of the retries")
        let copies: [Int: Int] = Dictionary(attempts.map { ($0.shard, 1) }, uniquingKeysWith: +)
        for (shard, copies) in all.map({ (shards[$0], copies[$0] ?? 0) }) {
            precondition(Int(shard.copies) == copies && (shard.state == .running) == (copies > 0))
        }
        precondition(queued.values.map(\.shard).sorted() == all.filter { shards[$0].isQueued })
        precondition(queued.values.allSatisfy { shards[$0.shard].state == .pending }, "a queued shard has not started")
        guard state == .running else {
            return precondition(attempts.isEmpty && queued.isEmpty && waiting.isEmpty && retries.isEmpty)
        }
        for leaf in leaves {
            precondition(leaf.queued == queued.values.count { $0.leaf == leaf.id })
            precondition(leaf.running == attempts.count { $0.leaf == leaf.id })
        }
        let fresh = shards[nextFresh...].count(where: \.isFresh)
        precondition(counts.pending == retries.count + fresh + queued.count, "a shard that waits is in one list")
        precondition(
            Set(waiting) == Set(leaves.filter { $0.asks > 0 && !shuns($0.node) }.map(\.id)),
            "leaves that asked wait")
        precondition(Set(waiting).count == waiting.count)
        precondition(!isGivingUp || counts.running > 0, "a job that is given up waits only for running shards")
        guard review.due > .zero else { return }
        for (node, record) in failing.records where record.isSuspect {
            precondition(failing.isAtLimit(node) && !review.runners.contains(node), "a suspect has enough strikes")
        }
    }
}
