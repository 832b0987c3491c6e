// The shards that wait at a leaf, in the order in which they run.
//
// A stream leaf's program gets several shards at a time, and those cannot be taken back. Slow shards tend to be neighbours,
// so the backlog runs in rounds that take every 32nd shard: a run of slow ones then puts only one into the program.
import Model

struct LeafBacklog<Item> {
    private static var spacing: Int { 32 }

    /// False keeps the order of arrival.
    var spreads = false
    /// How many shards may be with the program during this round.
    private(set) var depth = Int.max
    private var round = FIFO<Item>()
    private var arrived: [Item] = []

    var isEmpty: Bool { round.isEmpty && arrived.isEmpty }
    var first: Item? { round.first ?? arrived.first }

    mutating func append(_ item: Item) { arrived.append(item) }

    mutating func removeFirst() {
        if round.isEmpty {
            let rows: Int = spreads ? max(1, arrived.count / LeafBacklog.spacing) : 1
            let columns: Int = arrived.count / rows
            for column in 0..<columns {
                for at in stride(from: column, to: arrived.count, by: columns) { round.append(arrived[at]) }
            }
            (depth, arrived) = (spreads ? rows : .max, [])
        }
        round.popFirst()
    }

    /// What stays begins a new round.
    mutating func removeAll(where isGone: (Item) -> Bool) {
        arrived = (round.takeAll() + arrived).filter { !isGone($0) }
    }
}
