// Feature levels: which commands and formats the log of a cluster may contain. During an upgrade two releases run side by side,
// and the log keeps to what both can apply. See docs/internals/raft.md, "Feature levels".
import Model
import Queues
import ScatterJobs
import Scheduling
import Wire

public enum FeatureLevel {
    /// The highest level whose log this release can apply. A release that writes something new into the log raises this number,
    /// and names the new commands in ``StateCommand/neededLevel``. Releases before the first level count as level 0.
    public static let highest = 5
    /// The largest feature level that decoders accept from the network or the disk.
    public static let limit = 10_000
}

/// A change of the cluster's feature level.
public enum LevelCommand: Hashable, Sendable {
    /// Raises the level, because every voter and learner can apply the new one. Only the leader writes this command.
    case raise(Int)
    /// With true, keeps the level from rising, so that nodes can still return to the previous release. False releases
    /// the hold.
    case hold(Bool)
}

extension StateCommand {
    /// The lowest feature level at which the log may contain this command.
    public var neededLevel: Int {
        switch self {
        case _ where withoutCauses != nil: Cause.featureLevel
        case .scatter(let command): command.neededLevel
        case .scheduling(.reportVolumes(let report)): report.hasReturned ? 3 : 2
        case .scheduling(.mark): NodeMark.featureLevel
        case .scheduling(.giveUpAwaitedNodes): 3
        case .scheduling(let command) where command.newPods.contains(where: \.needsLevel3): 3
        case .scheduling(.workload(.apply(let definition))) where definition.rules.needsLevel3: 3
        case .scheduling(.nodeSilent): 2
        case .scheduling(.setPodNetwork): 2
        case .scheduling(.workload(.apply(let definition))) where definition.template.needsLevel2: 2
        case .scheduling(.createPods(let pods, _)) where pods.contains(where: \.needsLevel2),
            .scheduling(.applyPods(let pods, _)) where pods.contains(where: \.needsLevel2),
            .scheduling(.createGather(_, let pods)) where pods.contains(where: \.needsLevel2):
            2
        case .scheduling(.workload(.apply(let definition))) where definition.template.variableSources != nil: 2
        case .credential, .level, .scheduling(.workload), .scheduling(.applyClaim), .scheduling(.deleteClaim),
            .scheduling(.applyConfig), .scheduling(.deleteConfig), .scheduling(.nameImage), .scheduling(.removeImage),
            .scheduling(.applyService), .scheduling(.deleteService):
            1
        case .scheduling(.createPods(let pods, _)), .scheduling(.applyPods(let pods, _)):
            // A pod with literal values of environment variables needs level 1. Queries hide those values for every pod
            // that was stored at level 0. A new cluster also begins at level 0, so such a pod must wait until the level
            // has risen.
            pods.contains { $0.needsFeatureLevel || $0.hasLiteralValues } ? 1 : 0
        case .scheduling(.createGather(_, let pods)):
            pods.contains(where: \.needsFeatureLevel) ? 1 : 0
        case .lease(.revoke): 2
        case .queue(let command) where command.needsLevel2: 2
        case .queue, .lease, .scheduling, .tick, .endSession: 0
        }
    }
}

extension ClientCommand {
    public var neededLevel: Int { max(command.neededLevel, fingerprint == 0 ? 0 : 3) }
}

// MARK: - Codec

extension LevelCommand {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .raise(let level):
            writer.u8(1)
            writer.natural(level)
        case .hold(let isHeld):
            writer.u8(2)
            writer.bool(isHeld)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .raise(try reader.natural(max: FeatureLevel.limit))
        case 2: self = .hold(try reader.bool())
        default: throw .invalid(at: at, what: "change of the feature level")
        }
    }
}
