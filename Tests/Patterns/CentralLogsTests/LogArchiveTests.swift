// The segments of one node and the merging of several nodes' pages, compared with a sorted list of what was written.
import Foundation
import Model
import Testing
import Wire

@testable import CentralLogs

private final class Node {
    let directory: String = NSTemporaryDirectory() + "logs-" + UUID().uuidString
    var now: UInt64 = 1_800_000_000_000_000_000
    var warnings: [String] = []
    var limits = LogLimits()
    lazy var archive: LogArchive = reopened()

    deinit { try? FileManager.default.removeItem(atPath: directory) }

    func reopened() -> LogArchive {
        LogArchive(
            directory: directory, limits: limits, clock: { [unowned self] in now },
            log: { [unowned self] in warnings.append($0) })
    }

    func add(_ entries: [StoredLogLine], pod: String = "web-0") throws {
        var writer = ByteWriter()
        for entry in entries { entry.encode(into: &writer) }
        let app = String(pod.prefix { $0 != "-" })
        let source = LogSource(pod: pod, node: "n0", workloads: ["deployment/" + app], labels: ["app": app])
        try archive.add(LogSegment(holders: [], chunks: [try LogBatch(writer.bytes[...], from: source)]))
    }
}

private func entry(_ time: UInt64, _ text: String, offset: UInt64 = 0) -> StoredLogLine {
    StoredLogLine(time: time, offset: offset, stream: .stdout, container: "app", text: Array(text.utf8)[...])
}

/// All pages, each merged from the encoded pages of the nodes.
private func read(_ nodes: [Node], _ parameters: String = "", after mark: UInt64 = 0) throws -> [String] {
    var (texts, cursor): ([String], LogKey?) = ([], nil)
    repeat {
        let query = try LogQuery(parameters + (cursor.map { "&after=" + $0.text } ?? ""))
        var page = LogPage()
        for node in nodes { page.merge(try LogPage(decoding: node.archive.page(query, after: mark).encoded), query) }
        page.finish(query)
        texts += page.lines.map { String(decoding: $0.entry.text, as: UTF8.self) }
        try #require(page.bound == nil || page.bound != cursor)
        cursor = page.bound
    } while cursor != nil
    return texts
}

@Suite struct LogArchiveTests {
    @Test(arguments: 1...3 as ClosedRange<UInt64>)
    func pagesHaveEveryLineOnceAndInOrder(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        let nodes: [Node] = [Node(), Node(), Node()]
        var written: [(key: LogKey, text: String)] = []
        for pod in ["web-0", "web-1", "db-0"] {
            var time: UInt64 = 1_000_000_000
            let entries: [StoredLogLine] = (0..<100 as Range<UInt64>).map { offset in
                time += UInt64.random(in: 0...1, using: &random) * 1_000_000_000
                written.append((LogKey(time: time, pod: pod, container: "app", offset: offset), "\(pod) \(offset)"))
                return entry(time, "\(pod) \(offset)", offset: offset)
            }
            // Batches overlap, as after a lost confirmation, and arrive in any order.
            for start in stride(from: 0, to: 100, by: 10).shuffled(using: &random) {
                let batch = Array(entries.dropFirst(start).prefix(Int.random(in: 10...25, using: &random)))
                for node in nodes.shuffled(using: &random).prefix(2) { try node.add(batch, pod: pod) }
            }
        }
        written.sort { $0.key < $1.key }
        let all: [String] = written.map(\.text)
        func check() throws {
            #expect(try read(nodes, "limit=7") == all)
            #expect(try read(Array(nodes.dropFirst()), "limit=40&last=1") == all.reversed())
            #expect(try read(nodes, "limit=9&selector=app!%3Dweb") == all.filter { $0.hasPrefix("db") })
            #expect(try read(nodes, "workload=Deployment/web&pod=web-1") == all.filter { $0.hasPrefix("web-1") })
            #expect(
                try read(nodes, "limit=5&since=1970-01-01T01:00:10%2B01:00&until=1970-01-01T00:00:20Z")
                    == written.filter { (10..<20).contains($0.key.time / 1_000_000_000) }.map(\.text))
            #expect(try read(nodes, "container=other") == [])
        }
        try check()
        for node in nodes {
            node.now += 86_400_000_000_000
            try node.archive.tidy()
            node.archive = node.reopened()
            #expect(node.archive.files.count == 1 && node.warnings == [])
        }
        try check()
    }

    @Test func aFollowerGetsLinesThatArriveLate() throws {
        let node = Node()
        try node.add([entry(50, "first")])
        let mark: UInt64 = node.archive.page(try LogQuery(""), after: 0).mark
        node.now -= 1_000
        try node.add([entry(10, "late")], pod: "web-1")
        node.now += 86_400_000_000_000
        try node.archive.tidy()
        #expect(try node.archive.files.count == 1 && read([node], after: mark) == ["late"])
    }

    @Test func linesExpireAndTheOldestMakeRoom() throws {
        let node = Node()
        (node.limits.budget, node.limits.retention) = (1 << 20, .seconds(100))
        for number in 0..<6 as Range<UInt64> {
            node.now += 10_000_000_000
            try node.add([entry(number, String(repeating: "\(number)", count: 300_000))])
            #expect(node.archive.usage <= 1 << 20)
        }
        #expect(try read([node]).map(\.first) == ["3", "4", "5"] && node.warnings.count == 1)
        node.now += 95_000_000_000
        #expect(try read([node]).map(\.first) == ["5"])
        try node.archive.tidy()
        #expect(try FileManager.default.contentsOfDirectory(atPath: node.directory).count == 1)
    }

    @Test func aDamagedSegmentIsReportedAndTheOthersAreRead() throws {
        let node = Node()
        try node.add([entry(1, "lost")])
        let path: String = node.directory + "/" + (try #require(node.archive.files.keys.first)).digits
        try node.add([entry(2, "kept")])
        var bytes = try Data(contentsOf: URL(fileURLWithPath: path))
        for length in 0..<bytes.count { _ = try? LogSegment(decoding: Array(bytes.prefix(length))) }
        bytes[bytes.count - 1] ^= 1
        try bytes.write(to: URL(fileURLWithPath: path))
        #expect(try read([node]) == ["kept"] && node.warnings.count == 1 && node.archive.files.count == 1)
    }

    @Test(arguments: [
        "limit=0", "limit=x", "since=yesterday", "until=2026-01-02T03:04:05", "after=1", "marks=a", "workload=web",
        "selector=a%20in%20(b)", "last=yes", "pods=web",
    ])
    func badParametersAreRefused(text: String) {
        let error = #expect(throws: CoterieError.self) { try LogQuery(text) }
        #expect(error?.code == .badInput)
    }
}
