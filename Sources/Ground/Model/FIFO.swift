/// A queue that appends at the back and removes from the front, both in constant time on average. It keeps no element
/// that was removed, because elements may be megabytes of a job's data.
public struct FIFO<Element> {
    /// The oldest elements in reverse order, so that the next one can be moved out of the array's end.
    private var front: [Element] = []
    /// The elements that were appended since `front` was last refilled.
    private var back: [Element] = []

    public init() {}

    public var count: Int { front.count + back.count }
    public var isEmpty: Bool { front.isEmpty && back.isEmpty }
    public var first: Element? { isEmpty ? nil : self[0] }

    /// Elements by their distance from the front.
    public subscript(offset: Int) -> Element {
        get {
            // Choosing the array first lets the optimiser read one field without copying the whole element.
            let isInFront: Bool = offset < front.count
            return (isInFront ? front : back)[isInFront ? front.count - 1 - offset : offset - front.count]
        }
        _modify {
            let frontCount = front.count
            if offset < frontCount { yield &front[frontCount - 1 - offset] } else { yield &back[offset - frontCount] }
        }
    }

    public mutating func append(_ element: Element) { back.append(element) }

    @discardableResult
    public mutating func popFirst() -> Element? {
        if front.isEmpty {
            swap(&front, &back)
            front.reverse()
        }
        let element = front.popLast()
        // Free a large empty buffer, so that the memory from one burst of elements is not kept forever.
        if front.isEmpty && front.capacity > 4_096 { front = [] }
        return element
    }

    /// Removes and returns all elements, front first.
    public mutating func takeAll() -> [Element] {
        defer { self = FIFO() }
        return front.isEmpty ? back : front.reversed() + back
    }
}

extension FIFO: Sendable where Element: Sendable {}
