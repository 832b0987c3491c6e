// A binary heap: the smallest item is first, and adding or removing an item takes O(log n).

/// How the items of a ``Heap`` are ordered. Items may be small references to records in a `Store`, which then also
/// remembers each item's position, so that any item can be removed.
public protocol HeapOrder: Sendable {
    associatedtype Item: Sendable
    associatedtype Store

    /// Must be a total order, so that the sequence in which items leave does not depend on how the heap was filled.
    static func precedes(_ a: Item, _ b: Item, in store: borrowing Store) -> Bool
    /// Called each time when an item takes a new position.
    static func place(_ item: Item, at position: Int, in store: inout Store)
}

public struct Heap<Order: HeapOrder>: Sendable {
    /// The items in no useful order, except that the first one is the smallest.
    public private(set) var items: [Order.Item] = []

    public init() {}

    public var isEmpty: Bool { items.isEmpty }
    public var count: Int { items.count }
    public var first: Order.Item? { items.first }

    public mutating func insert(_ item: Order.Item, in store: inout Order.Store) {
        items.append(item)
        put(item, at: rise(item, from: items.count - 1, in: &store), in: &store)
    }

    @discardableResult
    public mutating func remove(at position: Int, in store: inout Order.Store) -> Order.Item {
        let removed = items[position]
        let last = items.removeLast()
        if position < items.count { settle(last, from: position, in: &store) }
        if items.capacity > 1_024, items.count < items.capacity / 8 { shrink() }
        return removed
    }

    /// Restores the order after the item at `position` has changed, or puts another item in its place.
    public mutating func update(at position: Int, to item: Order.Item? = nil, in store: inout Order.Store) {
        settle(item ?? items[position], from: position, in: &store)
    }

    /// The number of items for which `isEarly` is true, counted up to `limit`. `isEarly` must be monotonic: if it is
    /// true for an item, it must be true for all smaller items. Takes time in proportion to the result, not to the
    /// heap.
    public func count(upTo limit: Int, while isEarly: (Order.Item) -> Bool) -> Int {
        var count = 0
        var open = [0]
        while count < limit, let position = open.popLast() {
            guard position < items.count, isEarly(items[position]) else { continue }
            count += 1
            open.append(2 * position + 1)
            open.append(2 * position + 2)
        }
        return count
    }

    /// True if the heap is in order, and `position` gives the position of each item. Takes O(n).
    public func isConsistent(in store: borrowing Order.Store, position: ((Order.Item) -> Int)? = nil) -> Bool {
        for (i, item) in items.enumerated() {
            if i > 0, Order.precedes(item, items[(i - 1) / 2], in: store) { return false }
            if let position, position(item) != i { return false }
        }
        return true
    }

    private mutating func settle(_ item: Order.Item, from position: Int, in store: inout Order.Store) {
        var hole = rise(item, from: position, in: &store)
        if hole == position { hole = rise(item, from: sink(from: position, in: &store), in: &store) }
        put(item, at: hole, in: &store)
    }

    private mutating func put(_ item: Order.Item, at position: Int, in store: inout Order.Store) {
        items[position] = item
        Order.place(item, at: position, in: &store)
    }

    /// Moves larger items from above `hole` down into the hole. Returns where `item` belongs.
    private mutating func rise(_ item: Order.Item, from hole: Int, in store: inout Order.Store) -> Int {
        var hole = hole
        while hole > 0 {
            let parent = (hole - 1) / 2
            guard Order.precedes(item, items[parent], in: store) else { break }
            put(items[parent], at: hole, in: &store)
            hole = parent
        }
        return hole
    }

    /// Moves the hole down to a leaf of the tree, by moving the smaller child up at each level. The caller then sifts
    /// the replacement item up from there. That item is usually large and belongs near the bottom, so this takes fewer
    /// comparisons than sifting it down.
    private mutating func sink(from hole: Int, in store: inout Order.Store) -> Int {
        var hole = hole
        while true {
            var child = 2 * hole + 1
            guard child < items.count else { return hole }
            if child + 1 < items.count, Order.precedes(items[child + 1], items[child], in: store) { child += 1 }
            put(items[child], at: hole, in: &store)
            hole = child
        }
    }

    private mutating func shrink() {
        var smaller: [Order.Item] = []
        smaller.reserveCapacity(2 * items.count)
        smaller.append(contentsOf: items)
        items = smaller
    }
}

/// The order of items that compare by themselves.
public enum Ascending<Item: Comparable & Sendable>: HeapOrder {
    public static func precedes(_ a: Item, _ b: Item, in store: borrowing Void) -> Bool { a < b }
    public static func place(_ item: Item, at position: Int, in store: inout Void) {}
}

/// A heap of values.
public typealias MinimumHeap<Item: Comparable & Sendable> = Heap<Ascending<Item>>

extension Heap where Order.Item: Equatable {
    /// Whether the item is in this heap, at this position.
    public func has(_ item: Order.Item, at position: Int) -> Bool { position < items.count && items[position] == item }
}

extension Heap where Order.Store == Void {
    public mutating func insert(_ item: Order.Item) {
        var nothing: Void = ()
        insert(item, in: &nothing)
    }

    @discardableResult
    public mutating func removeFirst() -> Order.Item? {
        var nothing: Void = ()
        return isEmpty ? nil : remove(at: 0, in: &nothing)
    }

    public mutating func replaceFirst(with item: Order.Item) {
        var nothing: Void = ()
        update(at: 0, to: item, in: &nothing)
    }
}
