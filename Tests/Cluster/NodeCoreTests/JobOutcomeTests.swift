import Model
import Queues
import Testing

@testable import NodeCore
@testable import Scheduling

@Suite struct JobOutcomeTests {
    private var outcomes = JobOutcomes()
    private var queues = QueueMachine()
    private var now = MonotonicTime.zero
    private static let new = RolloutSide.new(RolloutSide.Comparison())
    private static let excused = RolloutSide.new(RolloutSide.Comparison(doOldJobsFail: true))

    init() { _ = queues.apply(.put((1...20).map { _ in NewJob(tube: "t", body: []) }), index: 1, now: 0) }

    private mutating func notice(_ side: RolloutSide = Self.new, updates: Int = 0) -> ContainerNotice.Kind? {
        var container = ContainerStatus(name: "worker", state: .running, ready: true)
        container.updateCount = updates
        let status = PodStatus(phase: .running, containers: [container])
        let report = PodReport(name: "p", uid: 1, generation: 1, node: NodeID(high: 1, low: 1), status: status)
        _ = outcomes.takeNews(queues, now: now)
        return outcomes.adding(to: report, side: side, queues, now: now).status.recordedFindings.notices.first?.kind
    }

    private mutating func fail(_ ids: UInt64...) {
        for id in ids { outcomes.count(.bury(id: id, lease: 1, priority: 0), of: "p", in: queues, now: now) }
    }

    private mutating func succeed() {
        outcomes.count(.pipeline([.delete(id: 9, lease: 1)]), of: "p", in: queues, now: now)
    }
    private mutating func finishElsewhere(_ id: UInt64) {
        guard case .reserved(let jobs) = queues.apply(.reserveJob(id: id, holder: 3), index: 2, now: 0) else { return }
        _ = queues.apply(.delete(id: id, lease: jobs[0].lease), index: 3, now: 0)
    }

    @Test mutating func aPodIsAtFaultOnceOthersFinishJobsAndItsOwnHaveAllFailed() {
        var seen = [notice()]
        fail(1, 1, 2)
        finishElsewhere(20)
        seen.append(notice())
        fail(3)
        seen.append(notice())
        succeed()
        seen.append(notice())
        #expect(seen == [nil, .noRecentSuccess, .failingJobs, nil])
    }

    @Test mutating func failuresThatNoOldPodCanBeComparedWithHoldNothingUp() {
        _ = notice()
        fail(1, 2, 3, 4)
        let undecided = notice()
        _ = queues.apply(.purge(tube: "t"), index: 2, now: 0)
        let news = outcomes.takeNews(queues, now: now).map(\.status.recordedFindings.isEmpty)
        #expect(undecided == .noRecentSuccess && news == [true])
    }

    @Test(arguments: [false, true]) mutating func oldPodsThatFailTooExcuseAllButAConfirmedFault(failsAgain: Bool) {
        _ = notice()
        fail(1, 2, 3)
        finishElsewhere(20)
        now = now + .seconds(1)
        if failsAgain { fail(4) }
        _ = notice(Self.excused)
        fail(5, 6, 7)
        finishElsewhere(19)
        let busy = notice(Self.excused)
        let isResting = outcomes.isResting("p", now: now)
        now = now + .seconds(5)
        let idle = notice()
        #expect([busy, idle] == (failsAgain ? [.failingJobs, .failingJobs] : [.noRecentSuccess, nil]) && isResting)
    }

    @Test mutating func anIdlePodWaitsForItsTurnWhileOthersFinishJobs() {
        _ = notice()
        outcomes.count(.reserve(tubes: ["t"], holder: 1, count: 1), of: "p", in: queues, now: now)
        var seen: [Bool] = []
        for (id, seconds) in zip(1...4 as ClosedRange<UInt64>, [1, 8, 50, 2] as [Int64]) {
            now = now + .seconds(seconds)
            finishElsewhere(id)
            seen.append(notice() != nil)
        }
        #expect(seen == [false, true, true, false])
    }

    @Test mutating func anOldPodReportsWhileItsLatestJobsFail() {
        var seen = [notice(.old(isCompared: true))]
        for succeeds in [true, true, false, false, false, true, true] {
            if succeeds { succeed() } else { fail(1) }
            seen.append(notice(.old(isCompared: true)))
        }
        #expect(seen.map { $0 == .noRecentSuccess } == [false, false, false, false, true, true, true, false])
    }

    @Test mutating func aPodRestsLongerAfterEachFailureOfAStreak() {
        _ = notice()
        var rests: [Int64?] = []
        for id in 1...13 as ClosedRange<UInt64> {
            fail(id)
            let rest = (0...999 as ClosedRange<Int64>).first { !outcomes.isResting("p", now: now + .seconds($0)) }
            rests.append(rest)
            now = now + .seconds(rest ?? 0)
        }
        #expect(rests == [0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300])
    }

    @Test mutating func anInheritedFaultLastsUntilASuccess() {
        let first = notice(.new(RolloutSide.Comparison(inheritsFault: true)))
        succeed()
        let later = notice()
        #expect(first == .failingJobs && later == nil)
    }

    @Test mutating func aSuccessCountsUntilTheNextUpdate() {
        _ = notice()
        succeed()
        fail(1, 2, 3)
        let before = [notice(), notice(updates: 1)]
        fail(4)
        let after = [notice(updates: 1), notice(updates: 2)]
        #expect(before == [nil, nil] && after == [.noRecentSuccess, nil])
    }
}
