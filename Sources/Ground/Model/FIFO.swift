/// A queue in one array: appends at the back and removes from the front, both in constant time on average. When half of
/// the array has been consumed, that half is released.
public struct FIFO<Element> {
    private var items: [Element] = []
    private var start = 0

    public init() {}

    public var count: Int { items.count - start }
    public var isEmpty: Bool { items.count == start }
    public var first: Element? { start < items.count ? items[start] : nil }

    /// Elements by their distance from the front.
    public subscript(offset: Int) -> Element {
        get { items[start + offset] }
        _modify { yield &items[start + offset] }
    }

    public mutating func append(_ element: Element) { items.append(element) }

    @discardableResult
    public mutating func popFirst() -> Element? {
        guard start < items.count else { return nil }
        let element = items[start]
        start += 1
        if start == items.count {
            items.removeAll(keepingCapacity: items.capacity <= 4_096)
            start = 0
        } else if start >= 64 && start * 2 >= items.count {
            items.removeFirst(start)
            start = 0
        }
        return element
    }

    /// Removes and returns all elements, front first.
    public mutating func takeAll() -> [Element] {
        defer {
            items = []
            start = 0
        }
        return Array(items[start...])
    }
}
