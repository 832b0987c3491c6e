// Damage to stored files, as real disks cause it: flipped bits, zeroed pages, truncated files, and sectors that were
// written to the wrong place or not at all.
import Journal
import Model

public enum DiskDamage {
    /// A file that can be damaged.
    public struct Target {
        public var disk: SimulatedDisk
        public var name: String
        /// End of the used part: the position after the last byte that is not zero.
        public var used: Int
    }

    /// Picks a file of the node's log or snapshots that has contents. Log segments are the most likely choice.
    public static func pick(
        log: SimulatedDisk, snapshots: SimulatedDisk, using generator: inout SeededGenerator
    ) -> Target? {
        var targets: [Target] = []
        for (disk, weight) in [(log, 3), (snapshots, 1)] {
            for name in (try? disk.list().sorted()) ?? [] {
                guard
                    name.hasPrefix("segment-") || name == "hardstate" || name == "recovery" || name.hasSuffix(".snap"),
                    let bytes = disk.contents(name), let last = bytes.lastIndex(where: { $0 != 0 })
                else { continue }
                let count = name.hasPrefix("segment-") ? weight : 1
                for _ in 0..<count { targets.append(Target(disk: disk, name: name, used: last + 1)) }
            }
        }
        return targets.isEmpty ? nil : targets[Int(generator.next() % UInt64(targets.count))]
    }

    /// Damages one place of the file. Returns the byte range that may now look as if it had never been written, or an
    /// empty range if the damage only left wrong contents. The caller needs the range because a missing last write
    /// cannot be detected: it looks the same as a write that a crash cut off.
    public static func spoil(_ target: Target, using generator: inout SeededGenerator) -> Range<Int> {
        let at = Int(generator.next() % UInt64(target.used))
        let sector = at / SimulatedDisk.sector * SimulatedDisk.sector
        switch generator.next() % 8 {
        case 0, 1:
            target.disk.corrupt(target.name, at: at, mask: 1 << UInt8(generator.next() % 8))
            return 0..<0
        case 2:
            target.disk.zero(target.name, at..<at + 30)
            return at..<at + 30
        case 3:
            let page = at / 4_096 * 4_096
            target.disk.zero(target.name, page..<page + 4_096)
            return page..<page + 4_096
        case 4:
            target.disk.zero(target.name, max(0, target.used - 30)..<target.used)
            return max(0, target.used - 30)..<target.used
        case 5:
            let bytes = target.disk.contents(target.name) ?? []
            let end = max(0, generator.chance(0.5) ? at : target.used - 11)
            target.disk.place(target.name, Array(bytes[..<end]))
            return end..<target.used
        case 6:
            // A write of another sector ended up here.
            let other = Int(generator.next() % UInt64(target.used)) / SimulatedDisk.sector * SimulatedDisk.sector
            target.disk.copySector(target.name, from: other, to: sector)
            // Records in the wrong place are recognised as damage. Zeros look like the end of the log.
            let copied = target.disk.contents(target.name)?.dropFirst(sector).prefix(SimulatedDisk.sector) ?? []
            return copied.allSatisfy { $0 == 0 } ? sector..<sector + SimulatedDisk.sector : 0..<0
        default:
            // The disk confirmed the last write of this sector but never did it.
            target.disk.revertSector(target.name, sector)
            return sector..<sector + SimulatedDisk.sector
        }
    }

    /// Whether the damage may have erased part of the log's last write. `unwritten` is the result of
    /// ``spoil(_:using:)``, and `report` describes the log after the damage.
    public static func isLastWriteLost(_ unwritten: Range<Int>, of target: Target, _ report: JournalReport) -> Bool {
        if unwritten.isEmpty { return false }
        if unwritten.upperBound >= target.used { return true }
        guard let last = report.segments.last, last.name == target.name else { return false }
        return unwritten.upperBound > last.usedBytes
    }
}
