import Consensus
import Model
import Simulator
import Testing
import Wire

@testable import Journal

/// What the hard state must not let a node forget: its vote, and how far its log went.
@Suite struct HardStateTests {
    private static let sectors = [0, 2_048, 4_096, 6_144]
    private let voted = HardState(term: 4, vote: someNode)

    /// A disk whose node has voted in term 4, and its file from before that vote.
    private func diskAfterVote() throws -> (SimulatedDisk, before: [UInt8]) {
        let disk = SimulatedDisk()
        var (journal, _) = try openJournal(disk)
        try journal.write([PersistRequest(ticket: 1, hardState: HardState(term: 3), entries: [entry(1)])])
        let before = try #require(disk.contents(HardStateFile.name))
        let syncs = disk.syncs
        try journal.write([PersistRequest(ticket: 2, hardState: voted)])
        #expect(disk.syncs == syncs + 2, "each slot has a write of its own")
        return (disk, before)
    }

    private func loseWrite(_ range: Range<Int>, of disk: SimulatedDisk, before: [UInt8]) throws {
        var bytes = try #require(disk.contents(HardStateFile.name))
        bytes[range] = before[range]
        disk.place(HardStateFile.name, bytes)
    }

    private func diskWithLog(through last: UInt64) throws -> SimulatedDisk {
        let disk = SimulatedDisk()
        var (journal, _) = try openJournal(disk)
        try journal.write([PersistRequest(ticket: 0, hardState: voted)])
        for i in 1...last { try journal.write([append(i...i)]) }
        return disk
    }

    @Test(arguments: [0, 4_096]) func aLostWriteOfOnePageForgetsNoVote(page: Int) throws {
        let (disk, before) = try diskAfterVote()
        try loseWrite(page..<page + 4_096, of: disk, before: before)
        let (_, recovered) = try openJournal(disk)
        #expect(recovered.outcome == .clean)
        #expect(recovered.log.hardState == voted)
    }

    /// Each of the four sectors is sound, has lost its last write, or has a flipped bit.
    @Test func threeFaultySectorsNeverBringAnEarlierTermBackUnnoticed() throws {
        for combination in 0..<81 {
            let faults = [1, 3, 9, 27].map { combination / $0 % 3 }
            guard faults.contains(0) else { continue }
            let (disk, before) = try diskAfterVote()
            for (sector, fault) in zip(Self.sectors, faults) {
                if fault == 1 { try loseWrite(sector..<sector + 512, of: disk, before: before) }
                if fault == 2 { disk.corrupt(HardStateFile.name, at: sector + 24) }
            }
            let (_, recovered) = try openJournal(disk)
            if faults[..<2] == [2, 2] || faults[2...] == [2, 2] {
                #expect(recovered.log.recovery?.isTermLost == true, "\(faults)")
            } else {
                #expect(recovered.outcome == .clean && recovered.log.hardState == voted, "\(faults)")
            }
        }
    }

    /// Releases up to 0.5.0 leave such a file, and so does a crash between the two writes.
    @Test(arguments: [0, 4_096], [0, 4_096]) func aStartCopiesAVoteThatOnlyOneSlotHas(first: Int, second: Int) throws {
        let (disk, before) = try diskAfterVote()
        try loseWrite(first..<first + 4_096, of: disk, before: before)
        _ = try openJournal(disk)
        try loseWrite(second..<second + 4_096, of: disk, before: before)
        #expect(try openJournal(disk).1.log.hardState == voted)
    }

    /// Some of these logs have one segment, and some end with the first batch of a segment.
    @Test func aMissingLastSegmentIsDamageThatCanHeal() throws {
        for last in UInt64(1)...40 {
            let disk = try diskWithLog(through: last)
            let names = try segmentNames(disk)
            try disk.remove(try #require(names.last))

            var (journal, recovered) = try Journal.open(disk: disk, options: smallOptions, salvage: true)

            guard case .damaged(let damages) = recovered.outcome else {
                Issue.record("\(last) entries: \(recovered.outcome)")
                return
            }
            #expect(damages.map(\.place) == [.missingSegment(serial: UInt64(names.count))])
            #expect(recovered.log.recovery == LogRecovery(floor: LogPosition(index: LogRecovery.unknownIndex, term: 4)))
            var request = append(journal.last.index + 1...last)
            request.recovered = true
            try journal.write([request])
            let (_, healed) = try openJournal(disk)
            #expect(healed.outcome == .clean && healed.log.entries == (1...last).map { entry($0) })
        }
    }

    @Test func aStartRecordsTheLastSegmentOfAnEarlierRelease() throws {
        let disk = try diskWithLog(through: 40)
        var bytes = try #require(disk.contents(HardStateFile.name))
        for sector in Self.sectors {
            bytes[sector + 88] = 0
            let head = CRC32C.checksum(bytes[sector..<sector + 12])
            let crc = CRC32C.checksum(bytes[sector + 16..<sector + 512], continuing: head)
            withUnsafeBytes(of: crc.littleEndian) { bytes.replaceSubrange(sector + 12..<sector + 16, with: $0) }
        }
        disk.place(HardStateFile.name, bytes)
        #expect(try openJournal(disk).1.outcome == .clean)
        try disk.remove(try #require(try segmentNames(disk).last))
        #expect(try openJournal(disk).1.isDamaged)
    }
}
