// The shards that wait at a leaf, in the order in which they run.
//
// A stream leaf runs one long-lived program, which gets several shards at a time. Those shards cannot be given to
// another leaf any more. Slow shards tend to be neighbours, so the backlog interleaves them. It reorders all waiting
// shards into a *round*, in strides of about 32: for example 0, 32, 64, 1, 33, 65. The program then holds only one of
// several consecutive slow shards at a time.
import Model

struct LeafBacklog<Item> {
    private typealias Entry = (item: Item, shard: Int)

    private static var spacing: Int { 32 }

    /// Whether the shards are interleaved. If false, they run in the order of arrival.
    var spreads = false
    /// How many shards may be with the program during this round.
    private(set) var depth = Int.max
    private var round: FIFO<Entry> = FIFO()
    private var arrived: [Entry] = []

    var isEmpty: Bool { round.isEmpty && arrived.isEmpty }
    var first: Item? { (round.first ?? arrived.first)?.item }

    mutating func append(_ item: Item, shard: Int) { arrived.append((item, shard)) }

    mutating func removeFirst() {
        guard round.popFirst() == nil, !arrived.isEmpty else { return }
        let rows: Int = spreads ? max(1, arrived.count / LeafBacklog.spacing) : 1
        let columns: Int = arrived.count / rows
        // Sort by shard number, because shards that another leaf has returned, and shards left from an unfinished
        // round, are out of order.
        let order: [Int] =
            rows > 1 ? arrived.indices.sorted { arrived[$0].shard < arrived[$1].shard } : Array(arrived.indices)
        for column in 0..<columns {
            for at in stride(from: column, to: order.count, by: columns) where order[at] != 0 {
                round.append(arrived[order[at]])
            }
        }
        depth = spreads ? rows : .max
        arrived = []
    }

    /// Removes the matching items. The remaining items are ordered again in a new round.
    mutating func removeAll(where isGone: (Item) -> Bool) {
        arrived = (round.takeAll() + arrived).filter { !isGone($0.item) }
    }
}
