// Finds the nodes whose links are much slower than the others', so that copies can avoid them.
import Model

public struct LinkSpeeds {
    /// A measurement counts for this long. Then a slow node is tried again.
    static let memory: TimeSpan = .seconds(600)
    /// Smaller transfers measure latency and the disk, and quicker ones set no job's pace.
    static let leastBytes: Int = 64 << 10
    static let leastTime: TimeSpan = .milliseconds(500)
    static let factor: Double = 8

    /// The best transfer to each node. Load only ever makes a link look slower than it is.
    private var best: [NodeID: (bytesPerSecond: Double, took: TimeSpan, at: MonotonicTime)] = [:]

    public init() {}

    public mutating func note(_ bytes: Int, to node: NodeID, took: TimeSpan, now: MonotonicTime) {
        guard bytes >= LinkSpeeds.leastBytes else { return }
        best = best.filter { now - $0.value.at < LinkSpeeds.memory }
        let rate: Double = Double(bytes) / Double(max(took.nanoseconds, 1)) * 1e9
        if rate >= best[node]?.bytesPerSecond ?? 0 { best[node] = (rate, took, now) }
    }

    public func slowNodes(now: MonotonicTime) -> Set<NodeID> {
        let recent = best.filter { now - $0.value.at < LinkSpeeds.memory }
        let fastest: Double = recent.values.map(\.bytesPerSecond).max() ?? 0
        let slow = recent.filter { $1.took >= LinkSpeeds.leastTime && $1.bytesPerSecond * LinkSpeeds.factor < fastest }
        return Set(slow.keys)
    }
}
