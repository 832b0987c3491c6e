// What keeps a live node from doing work. Each node gossips its own fault of this kind, called an ailment, and the
// leader places no pods on it.
import Consensus
import Membership
import Model
import Wire

/// A fault that keeps a node from running pods. The raw values are gossiped.
public enum Ailment: UInt8, Sendable {
    case diskFull = 1
    case diskFailed = 2
    /// The host cannot start pods, for example because it does not allow user namespaces.
    case noSandbox = 3
    case diskHung = 4
    case noDescriptors = 5

    /// The text that follows "node NAME is unhealthy:" in messages.
    package var text: String {
        switch self {
        case .diskFull: "the disk is full"
        case .diskFailed: "the disk has failed"
        case .diskHung: "the disk hangs"
        case .noDescriptors: "its agent lacks file descriptors"
        case .noSandbox: "pods cannot start there"
        }
    }
}

extension GossipMember {
    var ailment: Ailment? { state.isPresent ? GossipMeta(decoding: meta)?.ailment : nil }

    /// The text that follows "node NAME is unhealthy:" if the node accepts no connections.
    var unreachedText: String { "connections do not reach it at \(address) (TCP port \(address.port))" }
}

/// The health of this node and of the voters' disks.
struct NodeHealth: Sendable {
    /// The ailment that the driver has found on the host, if any.
    var observed: Ailment?
    var lacksNftables: Bool = false
    var hasTroubledFlows: Bool = false
    var unenforced: UnenforcedResources = []
    var isolation: NodeIsolation = []
    var capacity: ResourceAmounts = ResourceAmounts()
    var hasHandedOver: Bool = false
    var clockError: Int64 = 0
    var faultTimes = NodeFaultTimes()
    var workerRestarts: WorkerRestarts = WorkerRestarts()
    /// Set while a majority of the voters is short of disk space. Their journals then write into segments that were
    /// allocated in advance. Refusing puts keeps that reserve for the commands that free space.
    var putRefusal: CoterieError?
    var nextLook = MonotonicTime.zero
}

extension NodeCore {
    /// Whether the driver last reported that this host lacks `nft`.
    public var lacksNftables: Bool { health.lacksNftables }
    public var hasTroubledFlows: Bool { health.hasTroubledFlows }
    public var isolation: NodeIsolation { health.isolation }

    var ownAilment: Ailment? {
        if storageFailure != nil { return .diskFailed }
        if fullDisk != nil { return .diskFull }
        return fitness.disk.wait(now: now) >= DiskPace.hungWrite ? .diskHung : health.observed
    }

    mutating func watchVoterDisks() {
        guard now >= health.nextLook else { return }
        health.nextLook = now + .milliseconds(100)
        let voters = raft?.configuration.voters ?? []
        let full = voters.filter { membership.member($0)?.ailment == .diskFull }
        guard full.count * 2 > voters.count else {
            health.putRefusal = nil
            return
        }
        health.putRefusal = CoterieError(
            .busy, "the disk is full on \(full.map(displayName).sorted().joined(separator: ", ")), so puts are refused",
            hint: "free disk space, for example by deleting the pods that fill it")
    }

    package var unhealthyDocument: JSONValue {
        .array(
            membership.members.sorted { $0.name < $1.name }.compactMap { member -> JSONValue? in
                let reason: String? =
                    condition(of: member.id) == .givenUp ? roster.reason(for: member.id) : member.ailment?.text
                return reason.map { ["name": .string(member.name), "reason": .string($0)] }
            })
    }
}
