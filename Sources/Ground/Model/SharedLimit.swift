/// A limit that several holders share. A holder may take another unit only while it holds less than `ratio` times the
/// capacity that is still free. So no holder can take everything, and a new holder is admitted however many others are
/// at their limit.
public struct SharedLimit<Holder: Hashable & Sendable>: Sendable {
    public let capacity: Int
    private var held: [Holder: Int] = [:]
    private var total: Int = 0

    public init(capacity: Int) { self.capacity = capacity }

    /// Whether the holder may take one more unit.
    /// - Parameter ratio: with a ratio of 1, a single holder can get half of the capacity; with 3, it can get three
    ///   quarters.
    public func admits(_ holder: Holder, ratio: Int = 1) -> Bool { held[holder] ?? 0 < (capacity - total) * ratio }

    public mutating func take(_ holder: Holder) {
        held[holder, default: 0] += 1
        total += 1
    }

    public mutating func release(_ holder: Holder) {
        guard let count = held[holder] else { return }
        (held[holder], total) = (count > 1 ? count - 1 : nil, total - 1)
    }
}
