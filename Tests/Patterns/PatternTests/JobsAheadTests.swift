import Model
import Queues
import Testing

@testable import WorkQueue

@Suite struct JobsAheadTests {
    private func after(_ successes: Int, of time: TimeSpan, concurrency: Int = 1) -> JobsAhead {
        var ahead = JobsAhead(concurrency: concurrency)
        for _ in 0..<successes { ahead.jobEnded(succeeded: true, after: time) }
        return ahead
    }

    private func jobs(_ count: Int) -> [ReservedJob] {
        (0..<UInt64(count)).map { ReservedJob(id: $0, tube: "t", priority: 0, ttrMilliseconds: 1, lease: $0, body: []) }
    }

    @Test func theWindowGrowsWithQuickSuccessesUpToTheWorkOfTheHorizon() {
        #expect([2, 3, 10, 100].map { after($0, of: .milliseconds(1)).wanted } == [0, 12, 40, 50])
        #expect(after(100, of: .milliseconds(10), concurrency: 4).wanted == 20)
        #expect(after(10_000, of: .zero).wanted == JobsAhead.limit)
        #expect(after(100, of: .milliseconds(25)).wanted == 0)
    }

    @Test func moreAreWantedOnceHalfHaveStarted() {
        var ahead: JobsAhead = after(100, of: .milliseconds(5))
        ahead.add(jobs(6), asked: .zero, now: .zero)
        #expect(ahead.wanted == 0 && ahead.next()?.job.id == 0 && ahead.wanted == 5)
    }

    @Test func anEmptyAnswerEndsTheRequestsAndKeepsTheJobs() {
        var ahead: JobsAhead = after(100, of: .zero)
        ahead.add(jobs(2), asked: .zero, now: .zero)
        ahead.add([], asked: .zero, now: .zero)
        #expect(ahead.wanted == 0 && ahead.deadline == .zero + JobsAhead.holdTime)
        #expect(ahead.takeAll(isAsking: false).count == 2 && ahead.deadline == nil)
    }

    @Test(arguments: [false, true]) func jobsThatArriveAfterEarlierOnesWereGivenBackAreDueAtOnce(isAsking: Bool) {
        var ahead: JobsAhead = after(100, of: .zero)
        ahead.add(jobs(2), asked: .zero, now: .zero)
        _ = ahead.takeAll(isAsking: isAsking)
        ahead.jobEnded(succeeded: true, after: .zero)
        ahead.add(jobs(2), asked: .zero, now: .zero)
        #expect(ahead.deadline == .zero + (isAsking ? .zero : JobsAhead.holdTime))
    }

    @Test(arguments: [false, true]) func afterAFailedOrSlowJobAllAreDueAtOnce(isSlow: Bool) {
        var ahead: JobsAhead = after(100, of: .zero)
        ahead.add(jobs(2), asked: .zero, now: .zero)
        ahead.jobEnded(succeeded: isSlow, after: isSlow ? .milliseconds(30) : .zero)
        #expect(ahead.wanted == 0 && ahead.deadline == .zero)
    }
}
