import Linearizability
import Testing

/// Checks whole histories, as the simulator and the tests of real processes record them.
@Suite struct HistoryTests {
    private var recorder = HistoryRecorder()
    private var verdict: HistoryVerdict { recorder.history.check() }

    /// Records an operation; times are in milliseconds. Without an answer, its outcome is unknown.
    private mutating func add(_ call: HistoryCall, _ answer: HistoryAnswer?, _ time: ClosedRange<Int64>) {
        let id = recorder.invoke(client: 0, call, at: time.lowerBound * 1_000_000)
        let end = time.upperBound * 1_000_000
        if let answer { recorder.answer(id, answer, at: end) } else { recorder.giveUp(id, at: end) }
    }

    private mutating func lease(
        _ input: LeaseModel.Input, _ output: LeaseModel.Output?, _ time: ClosedRange<Int64>, key: String = "e"
    ) {
        add(.lease(key: key, input), output.map { .lease($0) }, time)
    }

    private mutating func jobs(
        _ call: HistoryCall.JobCall, _ answer: HistoryAnswer.JobAnswer?, _ time: ClosedRange<Int64>
    ) {
        add(.jobs(call), answer.map { .jobs($0) }, time)
    }

    private func acquire(_ holder: String) -> LeaseModel.Input { .acquire(holder: holder, ttlMilliseconds: 1_000) }

    private func put(_ jobs: UInt64...) -> HistoryCall.JobCall {
        .put(jobs.map { .init(job: $0, delayMilliseconds: 0, ttrMilliseconds: 500) })
    }

    private func taken(_ jobs: (job: UInt64, id: UInt64, lease: UInt64)...) -> HistoryAnswer.JobAnswer {
        .reserved(jobs.map { .init(job: $0.job, id: $0.id, lease: $0.lease) })
    }

    /// Job 1 is done. Jobs 2 and 3 are reserved, although the producer of job 3 got no answer.
    private mutating func work() {
        jobs(put(1, 2), .inserted([10, 11]), 0...4)
        jobs(.reserve(tubes: ["t"], count: 1), taken((1, 10, 1)), 2...6)
        jobs(.delete(job: 1, lease: 1), .plain(.done), 8...10)
        jobs(put(3), nil, 9...12)
        jobs(.look(job: 1), .plain(.notFound), 14...16)
        jobs(.reserve(tubes: ["t"], count: 5), taken((2, 11, 2), (3, 12, 3)), 18...20)
    }

    @Test mutating func everyKindOfCallAndAnswerFitsItsModel() {
        lease(acquire("a"), .granted(token: 9), 0...1)
        lease(acquire("b"), .held(token: 9, holder: "a"), 2...3)
        lease(.renew(token: 9, ttlMilliseconds: 1_000), .renewed, 4...5)
        lease(.inspect, .state(token: 9, holder: "a"), 6...7)
        lease(.release(token: 9), .released, 8...9)
        lease(.release(token: 9), .lost(newest: 9), 10...11)
        lease(.inspect, .state(token: 9, holder: nil), 12...13)
        work()
        jobs(.touch(job: 2, lease: 2), .plain(.done), 22...23)
        jobs(.release(job: 2, lease: 2, delayMilliseconds: 0), .plain(.buried), 24...25)
        jobs(.touch(job: 2, lease: 2), .plain(.leaseExpired), 26...27)
        jobs(.delete(job: 1, lease: 1), .plain(.notFound), 28...29)
        jobs(.reserve(tubes: [], count: 1), nil, 30...31)
        #expect(verdict.description == "18 operations on 4 objects: linearizable")
    }

    @Test mutating func aLeaseMayPassOnIfItsRenewalMayHaveBeenLost() {
        lease(acquire("a"), .granted(token: 1), 0...3)
        lease(acquire("b"), .held(token: 1, holder: "a"), 1...4)
        lease(.renew(token: 1, ttlMilliseconds: 1_000), nil, 800...900)
        lease(acquire("b"), .granted(token: 2), 990...1_001)
        lease(.renew(token: 1, ttlMilliseconds: 1_000), .lost(newest: 2), 1_002...1_003)
        lease(.release(token: 2), .released, 1_004...1_005)
        #expect(verdict.isLinearizable, "\(verdict)")
    }

    @Test mutating func theReportShowsWhatNoOrderExplains() {
        lease(acquire("a"), .granted(token: 1), 0...3)
        lease(acquire("b"), .granted(token: 1), 5...6, key: "other")
        lease(acquire("b"), .granted(token: 2), 700...795)
        lease(.release(token: 2), nil, 1_004...1_005)
        #expect(
            verdict.description == """
                4 operations on 2 objects: NOT linearizable
                lease e: no order explains
                    700000000: acquire(holder: "b", ttlMilliseconds: 1000) -> granted(token: 2), 795000000
                  after 1 operations
                    0: acquire(holder: "a", ttlMilliseconds: 1000) -> granted(token: 1), 3000000
                  and beside
                    1004000000: release(token: 2) -> unknown
                """)
    }

    @Test mutating func aReservedJobIsNotReservedAgainUnlessJobsMayBeGivenBack() {
        work()
        #expect(verdict.isLinearizable, "\(verdict)")
        jobs(.reserve(tubes: ["t"], count: 5), taken((3, 12, 4)), 22...24)
        #expect(verdict.violations.map { $0.prefix(6) } == ["job 3:"])
        var lenient = recorder.history
        lenient.mayGiveJobsBack = true
        #expect(lenient.check().isLinearizable)
    }

    @Test mutating func aRefusedOperationExplainsNothing() {
        let id = recorder.invoke(client: 1, .jobs(put(1)), at: 0)
        jobs(.reserve(tubes: ["t"], count: 1), taken((1, 10, 1)), 2...3)
        #expect(verdict.isLinearizable, "without an end, the put may have happened")
        recorder.refuse(id, at: 1)
        #expect(verdict.violations.count == 1)
    }

    @Test mutating func idsAndNumbersOfJobsBelongTogether() {
        jobs(put(1, 2), .inserted([10, 11]), 0...1)
        jobs(.reserve(tubes: ["t"], count: 1), taken((1, 11, 1)), 2...3)
        #expect(verdict.violations == ["job 1 has the ids 10 and 11", "the id 11 is that of the jobs 2 and 1"])
    }

    @Test mutating func anObjectThatUsesUpTheBudgetIsUndecided() {
        for _ in 0..<20 { lease(.inspect, .state(token: 0, holder: nil), 0...1) }
        let verdict = recorder.history.check(budget: 5)
        #expect(verdict.undecided == ["lease e"] && verdict.violations.isEmpty && !verdict.isLinearizable)
    }
}
