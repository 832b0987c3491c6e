// CPU and memory limits that an agent cannot enforce, because it does not run as root. If no node can enforce a limit,
// scatter jobs use it only to reserve the resource.

/// A set of resources whose limits a node cannot enforce. The raw value is gossiped.
public struct UnenforcedResources: OptionSet, Hashable, Sendable {
    public let rawValue: UInt8

    public init(rawValue: UInt8) { self.rawValue = rawValue }

    public static let cpu: UnenforcedResources = UnenforcedResources(rawValue: 1)
    public static let memory: UnenforcedResources = UnenforcedResources(rawValue: 2)
}

extension NodeCore {
    /// The resources whose limits no member enforces. Members that are down count too, because a job waits for them.
    public var unenforcedResources: UnenforcedResources {
        guard !options.hasContainerWorkers else { return [.cpu, .memory] }
        return membership.members.filter { $0.state != .left && $0.id != options.id }.reduce(health.unenforced) {
            $0.intersection(GossipMeta(decoding: $1.meta)?.unenforced ?? [])
        }
    }
}
