// The rule for all flows, on virtual time.
import Model
import Protocol
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

@Suite struct FlowWatchTests {
    /// Reports an account every five seconds for ten minutes. Returns each change of the verdict, as `SECOND TROUBLE`.
    private func changes(_ policy: FlowAccount.Policy = .ordinary, _ step: (Int, inout FlowAccount) -> Void) -> [String]
    {
        var account = FlowAccount("out", unit: "lines", policy: policy)
        var watch = FlowWatch(account, now: .zero)
        var last: FlowWatch.Trouble?
        var changes: [String] = []
        for second in stride(from: 5, through: 600, by: 5) {
            step(second, &account)
            watch.observe(account, now: .zero + .seconds(Int64(second)))
            if watch.verdict?.trouble != last { changes.append("\(second) \(watch.verdict?.trouble.rawValue ?? "ok")") }
            last = watch.verdict?.trouble
        }
        return changes
    }

    @Test func healthyFlowsAreNeverInTrouble() {
        #expect(changes { _, _ in } == [], "silence")
        #expect(changes { $1.filtered += $0 } == [], "a filter that drops everything")
        #expect(changes { if $0 == 5 { $1.fail("refused") } } == [], "one failure")
        #expect(
            changes { second, flow in
                if (100...150).contains(second) { flow.fail("failover", count: 50) }
                if second < 100 { flow.delivered += 50 }
            } == [], "an outage of less than a minute, and then silence")
        #expect(
            changes { second, flow in
                flow.delivered += 10_000
                flow.failed += 5
                flow.waiting = second
            } == [], "a busy flow with few failures")
        #expect(
            changes(.backlogOnly) { second, flow in
                flow.waiting = 1_000 - second % 100 * 10
                flow.delivered += 50
            } == [], "bursts that are worked off")
    }

    @Test func inputWithoutDeliveryIsTroubleAfterAMinute() {
        #expect(
            changes { second, flow in
                flow.unreadBytes = second < 100 ? 1 : 0
                flow.delivered = second < 100 ? 0 : 1
            } == ["65 notDelivering", "100 ok"])
        #expect(
            changes { second, flow in
                flow.delivered = 1
                if second <= 80 { flow.fail("refused") }
            } == ["70 notDelivering", "260 ok"])
        #expect(changes { if $0 == 5 { $1.fail("bad", count: 100) } } == ["65 notDelivering", "185 ok"])
        #expect(
            changes { second, flow in
                flow.delivered += 1
                flow.blocker = second < 100 ? "no permission" : nil
            } == ["65 notDelivering", "100 ok"])
        #expect(changes(.backlogOnly) { _, flow in flow.fail("exit code 1") } == [])
    }

    @Test func frequentFailuresAndEveryLossAreTrouble() {
        #expect(
            changes { second, flow in
                flow.delivered += 4
                if second <= 200 { flow.fail("bad") }
            } == ["120 losingInput", "220 ok"])
        #expect(
            changes(.lossless) { second, flow in
                flow.delivered += 1_000
                if second == 20 { flow.fail("refused") }
            } == ["20 losingInput"])
    }

    @Test func aBacklogIsTroubleWhileItGrows() {
        #expect(
            changes(.backlogOnly) { second, flow in
                flow.delivered += 1
                flow.waiting += second <= 300 ? 10 : -1
            } == ["180 growingBacklog", "355 ok"])
    }

    @Test func aRestartedContainerStartsAfresh() {
        #expect(
            changes { second, flow in
                flow.failed = second < 100 ? second : 0
            } == ["65 notDelivering", "100 ok"])
    }

    @Test func reportsSurviveTheirWayBetweenNodes() throws {
        var account = FlowAccount("http://a/b c?d", unit: "lines", policy: .lossless)
        account.fail("it answers 400 \"no\"\n", count: 2)
        for query in [Query.ownFlow(container: "logs", account), .flows(.cluster), .flows(.here), .flows(.troubled)] {
            #expect(try Query(path: query.path) == query)
        }
        let message = AmbassadorMessage.flow(service: "web", account)
        #expect(AmbassadorMessage(message.line) == message && !message.line.contains("\n"))
        var book = FlowBook(node: "n1")
        book.add(account, of: .pod("web-0", container: "logs"), now: .zero)
        let report = try #require(book.reports(now: .zero, wallClock: 7, onlyTroubled: true).first)
        #expect(book.hasTrouble && FlowReport(document: report.document)?.document == report.document)
        book.forgetOld(now: .zero + .seconds(30))
        #expect(!book.hasTrouble)
        account.delivered = -1
        #expect(FlowAccount(document: .object(account.members)) == nil)
    }

    @Test(arguments: [false, true])
    func gossipCarriesTheFlagBesideFindings(hasFindings: Bool) {
        var meta = GossipMeta(state: .member, expect: 3)
        if hasFindings { (meta.findings, meta.clockError) = ([PeerFinding(peer: 1, kind: .noData)], -7) }
        for hasTrouble in [false, true] {
            meta.hasTroubledFlows = hasTrouble
            #expect(GossipMeta(decoding: meta.encoded) == meta)
        }
    }
}
