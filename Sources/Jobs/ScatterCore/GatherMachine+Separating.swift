// Gives a shard a crowd limit (see ``SlotShares``) before it is blamed for exhausting a node. A shard that kills its node
// or container takes its neighbours with it, and they would all reach their limit of losses together. So each loss halves
// the limit, down to one for the attempt whose loss fails the shard. A large node that merely restarts once or twice keeps
// its parallelism. A node that ends a shard for lack of memory proposes a limit itself.
import Model

extension GatherMachine {
    struct Separation: Sendable {
        var limitForMemory: Int?
        /// The nodes on which the shard has had to wait for its turn, latest last.
        var crowdedNodes: [String] = []
    }

    /// A single loss says nothing about a shard.
    private static let repeatedLosses: UInt16 = 2
    /// A shorter wait for a turn is not reported.
    private static let quietWait: TimeSpan = .seconds(2)

    func crowdLimit(of shard: Int) -> Int? {
        guard options.separates else { return nil }
        let forMemory: Int? = separations.isEmpty ? nil : separations[shard]?.limitForMemory
        guard shards[shard].losses >= GatherMachine.repeatedLosses else { return forMemory }
        return min(1 << min(max(lossesLeft(of: shard), 0), 15), forMemory ?? .max)
    }

    /// Whether a shard with a limit may be waiting at a leaf, from which the root would not recall it.
    package var hasCrowdedShards: Bool { separations.values.contains { !$0.crowdedNodes.isEmpty } }

    /// Lowers the shard's limit. False if it cannot be lowered, so that the shard's neighbours are not at fault.
    mutating func separate(_ shard: Int, crowdLimit proposed: Int) -> Bool {
        let limit: Int = min(proposed, (crowdLimit(of: shard) ?? 1 << 16) / 2)
        guard options.separates, limit > 0 else { return false }
        separations[shard] = Separation(limitForMemory: 1 << (Int.bitWidth - 1 - limit.leadingZeroBitCount))
        return true
    }

    mutating func noteCrowded(_ node: String, for shard: Int) {
        guard crowdLimit(of: shard) != nil else { return }
        separations[shard, default: Separation()].crowdedNodes.removeAll { $0 == node }
        separations[shard]?.crowdedNodes.append(node)
    }

    /// The nodes for which a waiting shard gives up its place in a node's queue. It tries each node once, because other
    /// jobs may fill any of them, and returns to one only when this job's own shards have ended there.
    func betterNodes(for shard: Int, among nodes: Set<String>) -> Set<String> {
        guard let crowded = separations[shard]?.crowdedNodes, let last = crowded.last else { return [] }
        let busy: Set<String> = Set(leaves.filter { $0.running > 0 }.map(\.node))
        return nodes.filter {
            (!crowded.contains($0) || busy.contains(last) && !busy.contains($0)) && !reserves(shard, from: $0)
        }
    }

    func prefersAnotherNode(_ shard: Int, to node: String) -> Bool {
        guard !separations.isEmpty, separations[shard]?.crowdedNodes.contains(node) == true else { return false }
        let better: Set<String> = betterNodes(for: shard, among: Set(idleLeaves.map(self.node(of:))))
        return !better.isEmpty && !better.contains(node)
    }

    /// The wait reason to report if a shard with a limit waits for its turn.
    func awaitedSeparation(now: MonotonicTime) -> String? {
        guard !separations.isEmpty else { return nil }
        for leaf in leaves where leaf.lacksCore && now - leaf.filledAt >= GatherMachine.quietWait {
            guard let shard = nextQueued(at: leaf.id).flatMap({ queued[$0]?.shard }), let limit = crowdLimit(of: shard)
            else { continue }
            let how: String = limit == 1 ? "alone" : "as one of at most \(limit) shards"
            let why: String =
                separations[shard]?.limitForMemory == limit
                ? "memory ran out beside others" : "its leaf was lost \(shards[shard].losses) times"
            return "shard \(shard) waits for its turn to run \(how) on node \(leaf.node), because \(why)"
        }
        return nil
    }
}
