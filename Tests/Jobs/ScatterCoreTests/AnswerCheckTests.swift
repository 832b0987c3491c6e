import Model
import Testing

@testable import ScatterCore

@Suite struct AnswerCheckTests {
    private var check = AnswerCheck()
    private var now = MonotonicTime.zero

    /// Sends a request that takes so long, and looks at the program until there is a verdict.
    private mutating func ask(taking time: TimeSpan, then sight: AnswerCheck.Sight) -> (AnswerCheck.Verdict, TimeSpan) {
        _ = check.sent(now: now)
        now = now + time
        check.answered(after: time, now: now)
        let answered = now
        while true {
            let verdict = check.look(sight, now: now)
            guard case .lookAgain(let pause) = verdict else { return (verdict, now - answered) }
            now = now + pause
        }
    }

    @Test mutating func aBlockedProgramIsCheckedAtOnce() {
        #expect(ask(taking: .seconds(9), then: .blocked) == (.checked, .zero))
    }

    @Test mutating func theWaitGrowsWithTheSlowestAnswer() {
        let (verdict, waited) = ask(taking: .seconds(100), then: .working)
        #expect(verdict == .unchecked && waited >= .seconds(200) && waited < .seconds(201))
    }

    @Test mutating func aProgramThatNeverBlocksGetsTheLongWaitOnce() {
        #expect(ask(taking: .milliseconds(1), then: .working).1 >= AnswerCheck.workingTimeout)
        let (verdict, waited) = ask(taking: .milliseconds(1), then: .working)
        #expect(verdict == .unchecked && waited < .seconds(1))
        _ = ask(taking: .milliseconds(1), then: .blocked)
        #expect(ask(taking: .milliseconds(1), then: .working).1 >= AnswerCheck.workingTimeout)
    }

    @Test mutating func requestsPauseUntilTheProgramWasSeenWaiting() {
        _ = check.sent(now: now)
        now = now + AnswerCheck.interval
        #expect(!check.allowsRequest(now: now))
        _ = check.look(.blocked, now: now)
        #expect(check.allowsRequest(now: now))
    }
}
