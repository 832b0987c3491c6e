// What the log sidecar sends again, and how long it holds a record, on virtual time.
import Model
import Testing

@testable import Sidecar

@Suite struct SidecarRuleTests {
    private var window = ResendWindow()

    private mutating func arrive(_ name: UInt8, at second: Int64, bytes: Int = 1) {
        let batch = ResendWindow.Batch(bytes: Array(repeating: name, count: bytes), sent: .zero + .seconds(second))
        window.arrived(batch, window: 64 << 10)
    }

    /// Breaks the connection, and returns what the next one gets.
    private mutating func resent(reset: Bool, at second: Int64, life: TimeSpan = .seconds(5)) -> [UInt8] {
        _ = window.broke(wasReset: reset, life: life, now: .zero + .seconds(second))
        var names: [UInt8] = []
        while let batch = window.owed.first {
            names.append(batch.bytes[0])
            window.owedArrived(sent: .zero + .seconds(second), window: 64 << 10)
        }
        return names
    }

    @Test mutating func aResetRepeatsAsMuchAsAKernelHoldsHoweverOldButOnlyTwice() {
        for name in UInt8(1)...3 { arrive(name, at: 0, bytes: ResendWindow.leastBytes / 2) }
        #expect([3_600, 7_200, 10_800].map { resent(reset: true, at: $0) } == [[2, 3], [2, 3], []])
    }

    @Test mutating func aRepeatThatIsResetAtOnceDoesNotCount() {
        arrive(1, at: 0)
        for _ in 0..<50 { #expect(resent(reset: true, at: 0) == [1]) }
    }

    @Test(arguments: [true, false]) func aBatchGivesItsRecordsBack(isSyslog: Bool) {
        let records = ["a b\n 12 c", "", "é"].map {
            LogRecord(
                time: "2026-01-02T03:04:05.123456000Z", container: "app", stream: "stderr", message: Array($0.utf8))
        }
        var batch: [UInt8] = []
        for record in records {
            if isSyslog { record.appendSyslog(pod: "p", to: &batch) } else { record.appendJSON(pod: "p", to: &batch) }
        }
        #expect(LogRecord.records(in: batch, isSyslog: isSyslog) == records)
    }

    @Test mutating func anOrderlyCloseRepeatsOnlyTheLatestAndNotForEver() {
        arrive(1, at: 0)
        arrive(2, at: 90)
        #expect([100, 110, 120].map { resent(reset: false, at: $0) } == [[2], [2], []])
    }

    @Test mutating func aServerThatChokesOnALineGetsPastItWithALoss() {
        arrive(1, at: 0, bytes: 7)
        for _ in 1..<ResendWindow.briefResetLimit { #expect(resent(reset: true, at: 1, life: .zero) == [1]) }
        #expect(window.broke(wasReset: true, life: .zero, now: .zero).map(\.bytes.count) == [7] && window.owed.isEmpty)
    }

    @Test func aRecordThatKeepsGrowingEndsAtItsLongestAge() throws {
        var joiner = MultilineJoiner(begins: try Regex("^E"))
        var now = MonotonicTime.zero
        func add(_ text: String) -> LogRecord? {
            let line = LogRecord(time: "", container: "app", stream: "stdout", message: Array(text))
            return joiner.add(line, file: 1, offset: 0, now: now)
        }
        #expect(add("E") == nil)
        while now < .zero + MultilineJoiner.longestAge {
            #expect(joiner.takeComplete(now: now, isFinishing: false) == [])
            now = now + .milliseconds(500)
            #expect(add("x") == nil)
        }
        #expect(joiner.takeComplete(now: now, isFinishing: false).map(\.message.count) == [41])
        #expect(add("y")?.message == Array("y"))
    }
}
