// What a log store accepts from other nodes.
import EventLoop
import Foundation
import Model
import Security
import Testing
import Wire

@testable import CentralLogs

@Suite struct LogReplicaTests {
    @Test func aNodeRefusesACopyThatWasMeantForAnother() throws {
        let directory = NSTemporaryDirectory() + "logs-" + UUID().uuidString
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let (sender, former, own) = (NodeID(high: 1, low: 1), NodeID(high: 2, low: 2), NodeID(high: 3, low: 3))
        let archive = LogArchive(directory: directory, limits: LogLimits(), clock: { 1 << 60 }, log: { _ in })
        let store = try LogStore(loop: EventLoop(), node: own, archive: archive, key: .random(), log: { _ in })
        defer { store.close() }
        var writer = ByteWriter()
        StoredLogLine(time: 1, offset: 0, stream: .stdout, container: "app", text: [104]).encode(into: &writer)
        let chunk = try LogBatch(writer.bytes[...], from: LogSource(pod: "p", node: "n", workloads: [], labels: [:]))
        #expect(throws: CoterieError.self) {
            try store.answer(peer: .store, LogSegment(holders: [sender, former], chunks: [chunk]).encoded)
        }
        #expect(archive.files.isEmpty)
        _ = try store.answer(peer: .store, LogSegment(holders: [sender, own], chunks: [chunk]).encoded)
        #expect(archive.files.count == 1)
    }
}
