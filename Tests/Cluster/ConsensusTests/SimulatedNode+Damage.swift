import Consensus
import Journal
import Model
import Simulator

extension SimulatedNode {
    /// Damages a random file of this stopped node at a random place. Two kinds of damage are outside of the model; then
    /// the disk is restored, and the result is false:
    /// - the last write of the log is lost, which looks like a write that a crash cut off, unless a second record tells
    ///   what was synced;
    /// - the term is lost, although `mayLoseTerm` is false.
    func damage(mayLoseTerm: Bool, using generator: inout SeededGenerator) throws -> Bool {
        guard let target = DiskDamage.pick(log: logDisk, snapshots: snapshotDisk, using: &generator),
            let before = target.disk.contents(target.name)
        else { return false }
        let was = try verify()
        // A snapshot that was stored, but never reported as stored, does not count here: nothing was acknowledged for
        // it.
        let end = try endOfLog()
        let unwritten = DiskDamage.spoil(target, using: &generator)
        let found = try verify()
        let isTermLost = found.recovery?.isTermLost ?? false
        if isTermLost && !mayLoseTerm {
            target.disk.place(target.name, before)
            return false
        }
        let owed = max(was.recovery?.floor ?? .zero, end)
        let isCovered =
            try endOfLog() == end && found.recovery == was.recovery
            || found.recovery.map { $0.floor >= owed || $0.isTermLost && !$0.isFloorKnown } ?? false
        if !isCovered {
            guard DiskDamage.isLastWriteLost(unwritten, of: target, found) else {
                throw OracleFailure("node \(index): damage to \(target.name) hides that \(owed) was there: \(found)")
            }
            target.disk.place(target.name, before)
            return false
        }
        markDamaged(isTermLost: isTermLost)
        return true
    }
}
