// The facts that a node gossips about itself, beside its address and its tags.
import Model
import Protocol
import Wire

/// The data that a node gossips about itself in the member's `meta`.
public struct GossipMeta: Hashable, Sendable {
    public enum State: UInt8, Sendable { case virgin = 0, member = 1 }
    public var state: State
    /// K of `--expect`; 0 for a node that only joins.
    public var expect: UInt8
    /// Ports of the HTTP and queue services; 0 if the service is off or has no port of its own.
    public var httpPort: UInt16
    public var queuePort: UInt16
    /// The node accepts no new pods.
    public var cordoned: Bool
    /// The history of the cluster that the node belongs to. Meaningful for members only.
    public var lineage: Lineage
    /// What Kubernetes calls it: `amd64`, `arm64`; empty if the node does not say.
    public var architecture: String
    /// How many bytes of jobs the node has memory for; 0 if the node does not say.
    public var queueMemory: UInt64
    /// Which reserved jobs belong to connections of this process; 0 if the node does not say. See ``ConnectionHolders``.
    public var connectionRun: UInt32
    /// The node's pods go on when its process ends.
    public var keepsPods: Bool
    /// How much memory and CPU the node has for pods; zero if it does not say.
    public var capacity: ResourceAmounts
    /// The highest feature level that the node can apply; 0 for releases before the first level. See ``FeatureLevel``.
    public var level: Int
    /// Why the node should get no pods; nil if it is healthy, or does not say.
    public var ailment: Ailment?
    /// The host has no `nft`, so its pods cannot use Services. It still gets pods.
    public var lacksNftables: Bool = false
    public var role: Role = .member
    public var unenforced: UnenforcedResources = []
    /// A live node to which this one cannot connect. See ``PortWatch``.
    public var closedNode: NodeID?

    /// The raw values are gossiped.
    public enum Role: UInt8, Sendable {
        case member = 0
        /// It was started as a worker node, and may still have logs or images that no member has.
        case becomingWorker = 1
        case worker = 2
    }

    public init(
        state: State, expect: UInt8, httpPort: UInt16 = 0, queuePort: UInt16 = 0, cordoned: Bool = false,
        lineage: Lineage = .original, architecture: String = "", queueMemory: UInt64 = 0, connectionRun: UInt32 = 0,
        level: Int = 0, keepsPods: Bool = false, capacity: ResourceAmounts = ResourceAmounts()
    ) {
        self.capacity = capacity
        self.keepsPods = keepsPods
        self.level = level
        self.connectionRun = connectionRun
        self.queueMemory = queueMemory
        self.lineage = lineage
        self.architecture = architecture
        self.state = state
        self.expect = expect
        self.httpPort = httpPort
        self.queuePort = queuePort
        self.cordoned = cordoned
    }

    public var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.u8(1)
        writer.u8(state.rawValue)
        writer.u8(expect)
        writer.u16(httpPort)
        writer.u16(queuePort)
        writer.bool(cordoned)
        writer.u64(lineage.rawValue)
        let hasRole: Bool = role != .member || !unenforced.isEmpty || closedNode != nil
        let hasCapacity = capacity != ResourceAmounts() || ailment != nil || lacksNftables || hasRole
        let isLater = level > 0 || keepsPods || hasCapacity
        if !architecture.isEmpty || queueMemory > 0 || connectionRun > 0 || isLater { writer.string(architecture) }
        if queueMemory > 0 || connectionRun > 0 || isLater { writer.varint(queueMemory) }
        if connectionRun > 0 || isLater { writer.varint(UInt64(connectionRun)) }
        if isLater { writer.natural(level) }
        if keepsPods || hasCapacity { writer.bool(keepsPods) }
        if hasCapacity {
            writer.varint(capacity.cpuMilli)
            writer.varint(capacity.memoryBytes)
        }
        let hasGPUs: Bool = capacity.gpus > 0 || hasRole
        if ailment != nil || lacksNftables || hasGPUs { writer.u8(ailment?.rawValue ?? 0) }
        if lacksNftables || hasGPUs { writer.bool(lacksNftables) }
        if hasGPUs {
            writer.varint(capacity.gpus)
            writer.u8(capacity.gpuVendor?.rawValue ?? 0)
        }
        if hasRole { writer.u8(role.rawValue) }
        if !unenforced.isEmpty || closedNode != nil { writer.u8(unenforced.rawValue) }
        if let closedNode { writer.nodeID(closedNode) }
        return writer.bytes
    }

    /// Nil if the bytes have an unknown format. Such a node then counts as a plain member of the gossip.
    public init?(decoding bytes: [UInt8]) {
        var reader = ByteReader(bytes)
        guard (try? reader.u8()) == 1, let state = (try? reader.u8()).flatMap(State.init(rawValue:)),
            let expect = try? reader.u8(),
            let http = try? reader.u16(), let queue = try? reader.u16(), let cordoned = try? reader.bool()
        else { return nil }
        // Older builds, without recovery, do not send the lineage.
        let lineage = (try? reader.u64()).map { Lineage(rawValue: $0) } ?? .original
        // Neither do older builds send what follows.
        let architecture = (try? reader.string(max: 32)) ?? ""
        self.init(
            state: state, expect: expect, httpPort: http, queuePort: queue, cordoned: cordoned, lineage: lineage,
            architecture: architecture, queueMemory: (try? reader.varint()) ?? 0,
            connectionRun: UInt32(clamping: (try? reader.varint()) ?? 0),
            level: (try? reader.natural(max: FeatureLevel.limit)) ?? 0, keepsPods: (try? reader.bool()) ?? false)
        capacity.cpuMilli = (try? reader.varint()) ?? 0
        capacity.memoryBytes = (try? reader.varint()) ?? 0
        ailment = (try? reader.u8()).flatMap(Ailment.init(rawValue:))
        lacksNftables = (try? reader.bool()) ?? false
        capacity.gpus = (try? reader.varint()) ?? 0
        capacity.gpuVendor = (try? reader.u8()).flatMap(GPUVendor.init(rawValue:))
        role = (try? reader.u8()).flatMap(Role.init(rawValue:)) ?? .member
        unenforced = UnenforcedResources(rawValue: (try? reader.u8()) ?? 0)
        closedNode = try? reader.nodeID()
    }
}
