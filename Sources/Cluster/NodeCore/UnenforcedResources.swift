// Limits that an ordinary user's agent cannot enforce. Where that holds for all nodes, scatter jobs only reserve these resources.

/// The raw value is gossiped.
public struct UnenforcedResources: OptionSet, Hashable, Sendable {
    public let rawValue: UInt8

    public init(rawValue: UInt8) { self.rawValue = rawValue }

    public static let cpu: UnenforcedResources = UnenforcedResources(rawValue: 1)
    public static let memory: UnenforcedResources = UnenforcedResources(rawValue: 2)
}

extension NodeCore {
    /// What no member enforces. Those that are down count too, because a job waits for them.
    public var unenforcedResources: UnenforcedResources {
        membership.members.filter { $0.state != .left && $0.id != options.id }.reduce(health.unenforced) {
            $0.intersection(GossipMeta(decoding: $1.meta)?.unenforced ?? [])
        }
    }
}
