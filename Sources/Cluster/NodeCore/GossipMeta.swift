// The facts that a node gossips about itself, beside its address and its tags.
//
// They have this layout:
//
//     version u8 (1) | state u8 | expect u8 | HTTP port u16 | queue port u16 | cordoned u8 | lineage u64 |
//     architecture string | queue memory varint | connection run varint | feature level varint | keeps pods u8 |
//     thousandths of a core varint | bytes of memory varint | ailment u8 | lacks nftables u8 | GPUs varint |
//     their vendor u8 | role u8 | flags of unenforced limits and isolation u8 | unused node id 16 |
//     troubled flows u8 | slow disk u8 | clock error i64 | count u8 | findings: short id u64, kind u8
//
// A node without findings, a slow disk or a clock error leaves out the unused id, and everything after the byte for
// troubled flows.
import Model
import Protocol
import Wire

/// The data that a node gossips about itself in the member's `meta`.
public struct GossipMeta: Hashable, Sendable {
    public enum State: UInt8, Sendable { case virgin = 0, member = 1 }
    public var state: State
    /// The value of `--expect`, the number of nodes that bootstrap the cluster together; 0 for a node that only joins.
    public var expect: UInt8
    /// Ports of the HTTP and queue services; 0 if the service is off or has no port of its own.
    public var httpPort: UInt16
    public var queuePort: UInt16
    /// The node accepts no new pods.
    public var cordoned: Bool
    /// Identifies the history of the cluster that the node belongs to; each recovery or restore starts a new history.
    /// Meaningful for members only.
    public var lineage: Lineage
    /// The processor architecture by its Kubernetes name, such as `amd64` or `arm64`; empty if the node does not report
    /// it.
    public var architecture: String
    /// How many bytes of queue jobs the node has memory for; 0 if the node does not say.
    public var queueMemory: UInt64
    /// A number that identifies this process. The process includes it in the ids under which its client connections
    /// reserve jobs, so that a reserved job can be traced to the process. 0 if the node does not report it. See
    /// ``ConnectionHolders``.
    public var connectionRun: UInt32
    /// Whether the node's pods keep running when its agent process ends.
    public var keepsPods: Bool
    /// How much memory and CPU the node has for pods; zero if it does not say.
    public var capacity: ResourceAmounts
    /// The highest feature level (version of the log's commands) that the node can apply. See ``FeatureLevel``.
    public var level: Int
    /// Why the node should get no pods; nil if it is healthy, or does not say.
    public var ailment: Ailment?
    /// Whether the host lacks the program `nft`, so that its pods cannot use Services. The node still gets pods.
    public var lacksNftables: Bool = false
    public var role: Role = .member
    public var unenforced: UnenforcedResources = []
    var isolation: NodeIsolation = []
    var findings: [PeerFinding] = []
    var hasSlowDisk: Bool = false
    /// By how many seconds the node's wall clock is ahead of the other voters'. See ``VoterClocks``.
    var clockError: Int64 = 0
    /// Whether some of the node's flows are in trouble. See ``FlowBook``.
    public var hasTroubledFlows: Bool = false

    /// Whether the node is a full member, or a worker node that neither votes nor keeps copies of stored data. The raw
    /// values are gossiped.
    public enum Role: UInt8, Sendable {
        case member = 0
        /// The node was started as a worker node, and may still have logs or images that no member has.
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
        writer.string(architecture)
        writer.varint(queueMemory)
        writer.varint(UInt64(connectionRun))
        writer.natural(level)
        writer.bool(keepsPods)
        writer.varint(capacity.cpuMilli)
        writer.varint(capacity.memoryBytes)
        writer.u8(ailment?.rawValue ?? 0)
        writer.bool(lacksNftables)
        writer.varint(capacity.gpus)
        writer.u8(capacity.gpuVendor?.rawValue ?? 0)
        writer.u8(role.rawValue)
        writer.u8(unenforced.rawValue | isolation.rawValue)
        let hasFindings: Bool = !findings.isEmpty || hasSlowDisk || clockError != 0
        // Readers skip the bytes of a node id here, unless only a single byte follows.
        if hasFindings { writer.nodeID(NodeID(high: 0, low: 1)) }
        writer.bool(hasTroubledFlows)
        guard hasFindings else { return writer.bytes }
        writer.bool(hasSlowDisk)
        writer.i64(clockError)
        writer.u8(UInt8(clamping: findings.count))
        for finding in findings {
            writer.u64(finding.peer)
            writer.u8(finding.kind.rawValue)
        }
        return writer.bytes
    }

    /// Nil if the bytes have an unknown format. Such a node still takes part in gossip, but nothing more is known about
    /// it.
    public init?(decoding bytes: [UInt8]) {
        var reader = ByteReader(bytes)
        guard (try? reader.u8()) == 1, let state = (try? reader.u8()).flatMap(State.init(rawValue:)),
            let expect = try? reader.u8(),
            let http = try? reader.u16(), let queue = try? reader.u16(), let cordoned = try? reader.bool(),
            let lineage = try? reader.u64(), let architecture = try? reader.string(max: 32),
            let queueMemory = try? reader.varint(), let connectionRun = try? reader.varint(),
            let level = try? reader.natural(max: FeatureLevel.limit)
        else { return nil }
        self.init(
            state: state, expect: expect, httpPort: http, queuePort: queue, cordoned: cordoned,
            lineage: Lineage(rawValue: lineage), architecture: architecture, queueMemory: queueMemory,
            connectionRun: UInt32(clamping: connectionRun), level: level)
        // Release 0.7.0 ends after the last field that does not have its default.
        keepsPods = (try? reader.bool()) ?? false
        capacity.cpuMilli = (try? reader.varint()) ?? 0
        capacity.memoryBytes = (try? reader.varint()) ?? 0
        ailment = (try? reader.u8()).flatMap(Ailment.init(rawValue:))
        lacksNftables = (try? reader.bool()) ?? false
        capacity.gpus = (try? reader.varint()) ?? 0
        capacity.gpuVendor = (try? reader.u8()).flatMap(GPUVendor.init(rawValue:))
        role = (try? reader.u8()).flatMap(Role.init(rawValue:)) ?? .member
        let flags: UInt8 = (try? reader.u8()) ?? 0
        unenforced = UnenforcedResources(rawValue: flags).intersection([.cpu, .memory])
        isolation = NodeIsolation(rawValue: flags & ~unenforced.rawValue)
        if reader.remaining > 1 { _ = try? reader.nodeID() }
        hasTroubledFlows = (try? reader.bool()) ?? false
        guard !reader.isAtEnd else { return }
        hasSlowDisk = (try? reader.bool()) ?? false
        clockError = (try? reader.i64()) ?? 0
        for _ in 0..<((try? reader.u8()) ?? 0) {
            guard let peer = try? reader.u64(), let kind = (try? reader.u8()).flatMap(PeerFinding.Kind.init(rawValue:))
            else { continue }
            findings.append(PeerFinding(peer: peer, kind: kind))
        }
    }
}
