// Spreads data that many nodes want at the same time. Its holder serves the first readers itself, and refers each later
// one to an earlier one. A reader depends only on earlier readers, so none waits for itself. Pure.
import Model

public struct ReaderTrees<Name: Hashable, Reader: Equatable> {
    /// How many readers are referred to one reader.
    public static var branches: Int { 2 }

    private let memory: TimeSpan
    private var trees: [Name: [Reader]] = [:]
    private var begun: FIFO<(name: Name, at: MonotonicTime)> = FIFO()

    /// - Parameter memory: how long after the first reader has asked the readers still have the data.
    public init(memory: TimeSpan) { self.memory = memory }

    /// The earlier reader from which this one gets the data; nil if the holder serves it.
    /// - Parameter served: how many readers the holder serves itself.
    public mutating func source(of name: Name, for reader: Reader, served: Int, now: MonotonicTime) -> Reader? {
        while let oldest = begun.first, now - oldest.at > memory {
            trees[oldest.name] = nil
            _ = begun.popFirst()
        }
        if trees[name] == nil { begun.append((name, now)) }
        let earlier: [Reader] = trees[name] ?? []
        // Others may be waiting for a reader that asks again.
        guard !earlier.contains(reader) else { return nil }
        trees[name] = earlier + [reader]
        let place: Int = earlier.count - max(served, 1)
        return place < 0 ? nil : earlier[place / ReaderTrees.branches]
    }
}
