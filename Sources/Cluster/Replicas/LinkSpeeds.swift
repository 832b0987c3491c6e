// Finds the nodes whose network links are much slower than the others', so that copies of stored data can be placed on
// other nodes.
import Model

public struct LinkSpeeds {
    /// How long a measurement stays valid. After that time a slow node is tried again.
    static let memory: TimeSpan = .seconds(600)
    /// Transfers below `leastBytes` are ignored, because they measure latency and the disk rather than the link. A
    /// transfer shorter than `leastTime` never marks a node as slow, because it delays no job noticeably.
    static let leastBytes: Int = 64 << 10
    static let leastTime: TimeSpan = .milliseconds(500)
    static let factor: Double = 8

    /// The fastest recent transfer to each node. Only the fastest counts, because load only ever makes a link look
    /// slower than it is.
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
