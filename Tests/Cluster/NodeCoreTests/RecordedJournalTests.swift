import Foundation
import NodeCore
import Simulator
import Testing

/// Replays the journals that the simulators of releases have recorded. A difference means that a rule of a released
/// feature level has changed, so that stored logs now lead to another state. Never record a journal again to mend that.
@Suite struct RecordedJournalTests {
    private static let releases = URL(fileURLWithPath: #filePath + "/../../../../testdata/releases").standardized.path
    private static let files = (FileManager.default.subpaths(atPath: releases) ?? []).filter {
        $0.hasSuffix(".journal")
    }
    .sorted()

    /// Returns the levels at which a hash was compared.
    private func replay(_ file: String) throws -> Set<Int> {
        let bytes = try Data(contentsOf: URL(fileURLWithPath: "\(Self.releases)/\(file)"))
        let journal = try RecordedJournal(decoding: Array(bytes))
        var (state, levels) = (SavedState(), Set<Int>())
        for entry in journal.entries {
            try #require(state.apply(entry) != nil, "\(file): entry \(entry.index) is unreadable")
            guard let recorded = journal.hashes[entry.index] else { continue }
            try #require(
                RecordedJournal.hash(of: state) == recorded,
                "\(file): another state after entry \(entry.index), at level \(state.level)")
            levels.insert(state.level)
        }
        return levels
    }

    @Test func everyReleasedLevelReplaysToItsRecordedStates() throws {
        #expect(Set(try Self.files.flatMap(replay)) == Set(0...7))
    }
}
