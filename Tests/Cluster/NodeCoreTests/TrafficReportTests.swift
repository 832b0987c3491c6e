import Model
import Protocol
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

@Suite struct TrafficReportTests {
    @Test func theRootsOfSeveralNodesAddUpAndASilentOneIsCounted() throws {
        var fast = ServiceTraffic()
        fast.milliseconds = 10_000
        for _ in 0..<98 { fast.addRequest(taking: .milliseconds(10)) }
        var slow = ServiceTraffic()
        slow.milliseconds = 20_000
        for _ in 0..<2 { slow.addRequest(taking: .seconds(2)) }
        slow.partial = 2
        slow.missing = [3: 1, 7: 2]
        var other = TrafficReports()
        other.add(slow, of: "b", now: .zero)
        var own = TrafficReports()
        own.add(fast, of: "c", now: .zero)
        own.add(fast, of: "a", now: .zero + .seconds(30))
        own.add(document: other.document, now: .zero + .seconds(30))
        let summary = own.summary(of: "s", roots: ["a", "b", "c"])
        #expect(summary["reportingRoots"] == 2 && summary["roots"] == 3 && summary["partial"] == 2)
        #expect(summary["requestsPerSecond"] == 9.9)
        #expect((10...12).contains(try #require(summary["p50Milliseconds"]?.doubleValue)))
        #expect((2_000...2_400).contains(try #require(summary["p99Milliseconds"]?.doubleValue)))
        #expect(summary["missingShards"] == [["shard": 7, "answers": 2], ["shard": 3, "answers": 1]])
    }

    @Test func theLargestReportFitsAQuery() throws {
        var traffic = ServiceTraffic()
        for step in 0..<500 { traffic.addRequest(taking: .microseconds(Int64(step * step * step * step / 10))) }
        for shard in 0..<10_000 { traffic.missing[shard] = 1 }
        for _ in 0..<24 { traffic.add(traffic) }
        let path = Query.ownTraffic(traffic).path
        #expect(path.utf8.count <= 4_096)
        guard case .ownTraffic(let read) = try Query(path: path) else { return #expect(Bool(false)) }
        #expect(read.requests == traffic.requests && read.missing.count == 32)
    }
}
