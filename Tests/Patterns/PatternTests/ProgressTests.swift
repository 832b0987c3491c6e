import Model
import Testing

@testable import PatternKit
@testable import StandingServices

private func second(_ number: Int64) -> MonotonicTime { .zero + .seconds(number) }

@Suite struct ProgressTests {
    @Test func aNoticeWaitsIsRepeatedAndIsWithdrawnOnce() {
        var schedule = NoticeSchedule()
        var sent: [String] = []
        for now in 0..<200 as Range<Int64> {
            // The first outage is as short as a failover.
            var present: ActiveNotices =
                (0..<59).contains(now) || (100..<175).contains(now) ? [.noMaster: "refused"] : [:]
            if now == 3 { present[.cannotConvert] = "bad" }
            sent += schedule.due(present, now: second(now)).map { "\(now) \($0.rawValue) \($1)" }
        }
        #expect(
            sent == [
                "3 cannotConvert bad", "4 cannotConvert ", "160 noMaster refused", "170 noMaster refused",
                "175 noMaster ",
            ])
    }

    @Test func anErrorIsNoHindranceWhileTheNextRequestWaits() {
        var outage = Outage()
        _ = outage.add(CoterieError(.noLeader, "no leader"), now: second(0))
        #expect(outage.error(now: second(10))?.code == .noLeader && outage.error(now: second(15)) == nil)
    }

    @Test func aRolloutMissesEachShardTooBrieflyForANotice() {
        var absences = ShardAbsences()
        for now in 0..<1_000 as Range<Int64> {
            absences.answered(without: [(Int(now / 50 % 4), "refused")], now: second(now))
            #expect(absences.problem(now: second(now)) == nil)
        }
    }

    @Test(arguments: [1, 5, 60] as [Int64])
    func aShardThatStaysMissingIsNamedUntilItAnswers(interval: Int64) {
        var absences = ShardAbsences()
        for now in stride(from: 0, through: 60, by: Int(interval)) as StrideThrough<Int64> {
            #expect(absences.problem(now: second(now)) == nil)
            absences.answered(without: [(2, "no answer within 1s"), (3, "refused")], now: second(now))
        }
        #expect(absences.problem(now: second(100)) == "shards 2-3 are missing: no answer within 1s")
        #expect(absences.problem(now: second(60) + ShardAbsences.memory) == nil)
        absences.answered(without: [], now: second(100))
        #expect(absences.problem(now: second(100)) == nil)
    }

    @Test func trafficCoversTheLastMinute() {
        var window = TrafficWindow(now: .zero)
        for now in 0..<300 as Range<Int64> {
            let missing: [MissingShard] = now < 280 ? [] : [(2, "slow")]
            window.add(time: .milliseconds(5), isSuccess: now != 299, missing: missing, now: second(now))
        }
        let traffic = window.summary(now: second(300))
        #expect(traffic.requests == 60 && traffic.milliseconds == 60_000)
        #expect(traffic.partial == 19 && traffic.failed == 1 && traffic.missing == [2: 20])
        #expect(window.summary(now: second(360)).requests == 0)
    }
}
