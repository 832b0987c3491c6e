// Separates shards that keep being lost, before one of them is blamed. A shard that kills its whole node or container
// takes its neighbours with it, and they would all reach their limit of losses together. Each loss halves the number of
// such shards that may share a node, down to one for the attempt whose loss fails the shard. So a large node that merely
// restarts once or twice keeps its parallelism.
import Model

extension GatherMachine {
    /// A single loss says nothing about a shard.
    private static let repeatedLosses: UInt16 = 2

    /// Whether the shard must not go to this node now, because too many repeatedly lost shards would be there.
    func separates(_ shard: Int, from node: String) -> Bool {
        guard shards[shard].losses >= GatherMachine.repeatedLosses else { return false }
        let placed: [(shard: Int, leaf: LeafID)] =
            attempts.map { ($0.shard, $0.leaf) } + queued.values.map { ($0.shard, $0.leaf) }
        let neighbours: [UInt16] = placed.compactMap {
            let losses: UInt16 = shards[$0.shard].losses
            return losses >= GatherMachine.repeatedLosses && self.node(of: $0.leaf) == node ? losses : nil
        }
        guard let most = neighbours.max() else { return false }
        let lossesLeft: Int = options.lossLimit + options.retries - Int(max(most, shards[shard].losses))
        return neighbours.count >= 1 << min(max(lossesLeft, 0), 16)
    }
}
