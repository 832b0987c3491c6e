// The shards that wait at a leaf, in the order in which they run.
//
// A stream leaf's program gets several shards at a time, and those cannot be taken back. Slow shards tend to be neighbours,
// so the backlog runs in rounds that take every 32nd shard: a run of slow ones then puts only one into the program.
import Model

struct LeafBacklog<Item> {
    private typealias Entry = (item: Item, shard: Int)

    private static var spacing: Int { 32 }

    /// False keeps the order of arrival.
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
        // Shards that another leaf has returned, and those of an unfinished round, are out of order.
        let order: [Int] =
            rows > 1 ? arrived.indices.sorted { arrived[$0].shard < arrived[$1].shard } : Array(arrived.indices)
        for column in 0..<columns {
            for at in stride(from: column, to: order.count, by: columns) where order[at] != 0 {
                round.append(arrived[order[at]])
            }
        }
        (depth, arrived) = (spreads ? rows : .max, [])
    }

    /// What stays begins a new round.
    mutating func removeAll(where isGone: (Item) -> Bool) {
        arrived = (round.takeAll() + arrived).filter { !isGone($0.item) }
    }
}
