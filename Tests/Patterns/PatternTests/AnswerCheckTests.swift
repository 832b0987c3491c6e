import Model
import Testing

@testable import PatternKit

@Suite struct AnswerCheckTests {
    private var check = AnswerCheck(.batches)
    private var now = MonotonicTime.zero

    /// Sends a request that takes so long, and looks at the program until there is a verdict.
    private mutating func ask(taking time: TimeSpan, then sight: InputState) -> (AnswerCheck.Verdict, TimeSpan) {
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

    @Test mutating func aSingleRequestIsLookedAtAgainWithoutATimer() {
        check = AnswerCheck(.single)
        check.answered(after: .milliseconds(1), now: now)
        #expect(check.look(.working, now: now) == .lookAgain(after: .zero))
        #expect(check.look(.working, now: now + .milliseconds(1) / 5) == .lookAgain(after: .milliseconds(1) / 20))
        #expect(check.look(.working, now: now + .milliseconds(2)) == .lookAgain(after: .milliseconds(1)))
    }

    @Test mutating func aLastingStateIsWaitedOutOnlyNowAndThen() {
        func held(_ state: InputState) -> [Int] {
            check = AnswerCheck(.single)
            return (0..<300).filter { _ in ask(taking: .milliseconds(1), then: state).0 != .skipped }
        }
        #expect(held(.working) == [0, 1, 3, 7, 15, 31, 63, 127, 255])
        #expect(held(.listening) == [0, 128, 256])
        #expect(ask(taking: .milliseconds(1), then: .working).1 >= AnswerCheck.workingTimeout)
    }

    @Test(arguments: [false, true])
    mutating func aDeadlineEndsTheCheckOnlyOfAProgramThatWasNeverSeenWaiting(wasSeen: Bool) {
        check = AnswerCheck(.single)
        if wasSeen { check.sawWaitForInput() }
        check.answered(after: .zero, now: now)
        check.deadlinePassed()
        #expect((check.look(.working, now: now + .seconds(1)) == .unchecked) == !wasSeen)
    }

    @Test mutating func requestsPauseUntilTheProgramWasSeenWaiting() {
        _ = check.sent(now: now)
        now = now + AnswerCheck.interval
        #expect(!check.allowsRequest(now: now))
        _ = check.look(.blocked, now: now)
        #expect(check.allowsRequest(now: now))
    }
}
