/// The identity of a node: 128 random bits, created at the first start and stored in the data directory. The name and
/// address of a node may change, its id never does. Gossip sends only the first 64 bits (``short``).
public struct NodeID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var high: UInt64
    public var low: UInt64

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    public init(using generator: inout some RandomNumberGenerator) {
        self.init(high: generator.next(), low: generator.next())
    }

    /// Reads 32 hexadecimal digits. Nil for anything else.
    public init?(text: some StringProtocol) {
        guard text.utf8.count == 32, let high = UInt64(hexadecimal: text.utf8.prefix(16)),
            let low = UInt64(hexadecimal: text.utf8.dropFirst(16))
        else { return nil }
        self.init(high: high, low: low)
    }

    /// The first 64 bits, which identify the node in gossip.
    public var short: UInt64 { high }

    public static func < (a: Self, b: Self) -> Bool { (a.high, a.low) < (b.high, b.low) }

    public var description: String { hexadecimal(high) + hexadecimal(low) }
}

/// One run of an agent: 64 random bits, made when the process starts and stored nowhere. If a data directory is copied,
/// the agents on the original and on the copy have the same node id and the same count of starts. Only the run id tells
/// them apart.
public struct RunID: Hashable, Sendable {
    public var rawValue: UInt64

    public init(rawValue: UInt64) { self.rawValue = rawValue }

    public init(using generator: inout some RandomNumberGenerator) { rawValue = generator.next() }
}
