import Model
import Queues
import Scheduling
import Testing

@testable import NodeCore

@Suite struct JobOutcomeTests {
    private var outcomes = JobOutcomes()

    private mutating func report(updates: Int = 0, inheritsFault: Bool = false) -> Bool {
        var container = ContainerStatus(name: "worker", state: .running, ready: true)
        container.updateCount = updates
        let status = PodStatus(phase: .running, containers: [container])
        let report = PodReport(name: "p", uid: 1, generation: 1, node: NodeID(high: 1, low: 1), status: status)
        return !outcomes.adding(to: report, isWatched: true, inheritsFault: inheritsFault, now: .zero).status
            .recordedFindings.isEmpty
    }

    private mutating func fail(_ ids: UInt64...) {
        for id in ids { outcomes.count(.bury(id: id, lease: 1, priority: 0), of: "p", now: .zero) }
    }

    /// For each new report, whether it has the notice.
    private mutating func news(at seconds: Int64) -> [Bool] {
        outcomes.takeNews(now: .zero + .seconds(seconds)).map { !$0.status.recordedFindings.isEmpty }
    }

    @Test mutating func aFewBadJobsAreForgivenAndManyAreNot() {
        _ = report()
        fail(1, 1, 1, 2)
        let few = [news(at: 0), news(at: 4), news(at: 5)]
        #expect(few == [[true], [], [false]])
        fail(3)
        let many = [news(at: 6), news(at: 600)]
        #expect(many == [[true], []])
    }

    @Test mutating func jobsThatFailedElsewhereCountOnlyInBulk() {
        _ = report()
        var seen: [Bool] = []
        for id in 1...21 as ClosedRange<UInt64> {
            outcomes.give(
                [ReservedJob(id: id, tube: "t", priority: 0, ttrMilliseconds: 1, lease: 1, releases: 1, body: [])],
                to: "p")
            fail(id)
            seen.append(report())
        }
        #expect(seen.firstIndex(of: true) == 20)
    }

    @Test mutating func aPodAtFaultRestsLongerAfterEachFailure() {
        _ = report()
        var rests: [Int64?] = []
        for id in 1...13 as ClosedRange<UInt64> {
            fail(id)
            rests.append((0...999).first { !outcomes.isResting("p", now: .zero + .seconds($0)) })
        }
        #expect(rests == [0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300])
    }

    @Test mutating func anInheritedFaultLastsUntilASuccess() {
        let first = report(inheritsFault: true)
        let idle = news(at: 600)
        outcomes.count(.delete(id: 9, lease: 1), of: "p", now: .zero)
        let later = news(at: 601)
        #expect(first && idle.isEmpty && later == [false])
    }

    @Test mutating func aSuccessCountsUntilTheNextUpdate() {
        _ = report()
        outcomes.count(.pipeline([.delete(id: 9, lease: 1)]), of: "p", now: .zero)
        fail(1, 2, 3)
        let before = [report(), report(updates: 1)]
        fail(4)
        let after = [report(updates: 1), report(updates: 2)]
        #expect(before == [false, false] && after == [true, false])
    }
}
