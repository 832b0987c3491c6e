// The feature level that each command of the log needs, and the command that changes the level.
import Model
import Queues
import ScatterJobs
import Scheduling
import Wire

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
        case .scheduling(.workload(.judge)): FeatureLevel.rolloutVerdicts
        case .scheduling(.workload(.apply(let definition))) where definition.hasRolloutTimes:
            FeatureLevel.rolloutVerdicts
        case .scheduling(.report(let reports))
        where reports.contains { $0.status.recordedFindings.notices.contains { $0.kind == .failingJobs } }:
            FeatureLevel.rolloutVerdicts
        case .scheduling(.report(let reports)) where reports.contains { $0.confirmedUpdate != nil }:
            FeatureLevel.confirmedUpdates
        case _ where withoutCauses != nil: FeatureLevel.causes
        case .scatter(let command): command.neededLevel
        case .scheduling(.reportVolumes(let report)):
            report.hasReturned ? FeatureLevel.awaitedNodes : FeatureLevel.volumeReports
        case .credential(.renew): FeatureLevel.renewCommand
        case .scheduling(.mark): FeatureLevel.nodeMarks
        case .scheduling(.giveUpAwaitedNodes): FeatureLevel.awaitedNodes
        case .scheduling(let command) where command.newPods.contains(where: \.needsLevel3): FeatureLevel.hostResources
        case .scheduling(.workload(.apply(let definition))) where definition.rules.needsLevel3: FeatureLevel.cronPeriods
        case .scheduling(.nodeSilent): FeatureLevel.silentNodes
        case .scheduling(.setPodNetwork): FeatureLevel.podNetwork
        case .scheduling(.workload(.apply(let definition))) where definition.template.needsLevel2:
            FeatureLevel.podModesAndProbes
        case .scheduling(.createPods(let pods, _)) where pods.contains(where: \.needsLevel2),
            .scheduling(.applyPods(let pods, _)) where pods.contains(where: \.needsLevel2),
            .scheduling(.createGather(_, let pods)) where pods.contains(where: \.needsLevel2):
            FeatureLevel.podModesAndProbes
        case .scheduling(.workload(.apply(let definition))) where definition.template.variableSources != nil:
            FeatureLevel.currentConfigValues
        case .credential, .level, .scheduling(.workload), .scheduling(.applyClaim), .scheduling(.deleteClaim),
            .scheduling(.applyConfig), .scheduling(.deleteConfig), .scheduling(.nameImage), .scheduling(.removeImage),
            .scheduling(.applyService), .scheduling(.deleteService):
            FeatureLevel.clusterObjects
        case .scheduling(.createPods(let pods, _)), .scheduling(.applyPods(let pods, _)):
            // A pod with literal values of environment variables needs level 1. Queries hide those values for every pod
            // that was stored at level 0. A new cluster also begins at level 0, so such a pod must wait until the level
            // has risen.
            pods.contains { $0.needsFeatureLevel || $0.hasLiteralValues } ? FeatureLevel.extendedPods : 0
        case .scheduling(.createGather(_, let pods)):
            pods.contains(where: \.needsFeatureLevel) ? FeatureLevel.extendedPods : 0
        case .lease(.revoke): FeatureLevel.leaseRevocation
        case .queue(let command) where command.needsLevel2: FeatureLevel.queueOutcomes
        case .queue, .lease, .scheduling, .tick, .endSession: 0
        }
    }
}

extension ClientCommand {
    public var neededLevel: Int {
        max(
            command.neededLevel, fingerprint == 0 ? 0 : FeatureLevel.fingerprints,
            isFromGuest ? FeatureLevel.guestWork : 0)
    }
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
