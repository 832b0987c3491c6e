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
    /// The lowest feature level at which the log may contain this command; 0 if every cluster takes it.
    public var neededLevel: Int {
        switch self {
        case .scatter(let command): command.neededLevel
        case .queue(let command): command.neededLevel
        case .scheduling(let command): command.neededLevel
        default: 0
        }
    }
}

extension ClientCommand {
    public var neededLevel: Int { max(command.neededLevel, isFromGuest ? FeatureLevel.guestWork : 0) }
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
