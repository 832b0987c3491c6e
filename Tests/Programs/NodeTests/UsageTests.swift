import Model
import Pods
import Queues
import Testing
import Wire

@testable import Node
@testable import NodePods

struct UsageTests {
    /// The notices after each reading, ten seconds apart, with these shares of throttled time.
    private func notices(_ shares: [Double]) -> [String?] {
        var (watch, seconds) = (ThrottleWatch(), 0.0)
        return ([0] + shares).enumerated().map { index, share in
            seconds += 10 * share
            let reading = ThrottleWatch.Reading(
                key: "p.1.1", pod: "p", container: "app", limitMilli: 20, throttledSeconds: seconds)
            return watch.take([reading], at: Double(index) * 10).first?.text
        }
    }

    @Test func aThrottledContainerIsReportedAfterAMinuteWithOneTextUntilItRecovers() {
        let told = notices([1, 0.6, 0.9, 1, 0.7, 1] + [0.3, 0, 0, 0.4] + [0, 0.1, 0] + [0])
        #expect(told[...5].allSatisfy { $0 == nil })
        #expect(Set(told[6...12]).count == 1 && told[6]?.contains("20m") == true)
        #expect(told[13] == "" && told[14] == nil)
    }

    @Test func burstsAreNotReported() {
        #expect(notices(Array(repeating: [1, 1, 1, 1, 1, 0.2], count: 5).flatMap { $0 }).allSatisfy { $0 == nil })
    }

    @Test func aRateNeedsTwoReadingsOfACounterThatHasNotFallen() {
        func pod(_ time: Double, cpu: Double, throttled: Double) -> UsageSample.Pod {
            let counters = UsageCounters(cpuSeconds: cpu, memoryBytes: 5, throttledSeconds: throttled)
            return UsageSample.Pod(
                key: "k", name: "p", time: time, counters: counters,
                containers: [
                    .init(name: "app", limits: Resources(cpuMilli: 500), counters: counters),
                    .init(name: "free", limits: Resources(), counters: UsageCounters()),
                ])
        }
        let (earlier, later) = (pod(1, cpu: 3, throttled: 1), pod(3, cpu: 4, throttled: 2.5))
        let usage = JSONValue.object(later.members(since: earlier))
        #expect(usage["cpu"] == 0.5 && usage["throttled"] == 0.75 && usage["cpuLimit"] == .null)
        #expect(usage["containers"]?.arrayValue?.map { $0["cpu"] } == [0.5, .null])
        #expect(JSONValue.object(later.members(since: nil))["cpu"] == .null)
        #expect(JSONValue.object(pod(4, cpu: 1, throttled: 3).members(since: later))["cpu"] == .null)
    }

    @Test func theHistoryKeepsOneHour() {
        var (history, now) = (UsageHistory(), MonotonicTime.zero)
        for step in 0..<1_000 {
            now = now + UsageHistory.interval
            var tube = TubeStatistics()
            tube.ready = UInt64(step)
            history.add(cpu: 1, memoryBytes: nil, at: now)
            history.add(named: [("mail", tube), ("other-\(step)", tube)], others: tube, at: now)
        }
        let rows = JSONValue.object(history.nodeMembers(now: now))["rows"]?.arrayValue ?? []
        #expect(rows.count == 360 && rows.first == [3_590_000, 1.0, nil])
        let all = history.queueDocument(nil, now: now)
        #expect(all["total"]?.arrayValue?.count == 360 && all["total"]?.arrayValue?.last == [0, 2_997, 0, 0, 0, 0, 0])
        #expect(all["tubes"]?.arrayValue?.map { $0["name"] } == ["mail", "other-999"])
        let one = history.queueDocument("mail", now: now)
        #expect(one["total"] == .null && !one.text().contains("other"))
    }

    @Test func aJobAddsUpItsLeavesAndSurvivesAsText() {
        let reserved = ResourceAmounts(memoryBytes: 1_000, cpuMilli: 2_000)
        var ledger = JobUsageLedger()
        for (cpu, peak, seconds) in [(9.0, 250 as UInt64, 10.0), (1, 100, 30)] {
            let counters = UsageCounters(cpuSeconds: cpu, peakMemoryBytes: peak)
            ledger.add(JobUsage(leaf: counters, seconds: seconds, reserved: reserved), to: .max)
        }
        ledger = JobUsageLedger(text: "damaged\n7 [1,-4]\n" + ledger.text)
        var usage = JSONValue.object(ledger[.max]?.members ?? [])
        #expect(usage["cores"] == 0.25 && usage["reservedCores"] == 2.0 && usage["cpuShare"] == 0.125)
        #expect(usage["peakMemoryBytes"] == 250 && usage["memoryShare"] == 0.25 && ledger[7] == nil)
        ledger.add(JobUsage(leaf: UsageCounters(cpuSeconds: 1), seconds: 1, reserved: reserved), to: .max)
        usage = .object(ledger[.max]?.members ?? [])
        #expect(usage["cpuSeconds"] == 11.0 && usage["peakMemoryBytes"] == .null && usage["memoryShare"] == .null)
        #expect(JSONValue.object(JobUsage().members)["cpuSeconds"] == .null)
        for key in 0..<UInt64(JobUsageLedger.limit) { ledger.add(JobUsage(), to: key) }
        #expect(ledger[.max] == nil && ledger[0] != nil)
    }
}
