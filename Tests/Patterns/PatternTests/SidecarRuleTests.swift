// How the log sidecar decodes a batch, and how long it holds a record, on virtual time.
import Model
import Testing

@testable import Sidecar

@Suite struct SidecarRuleTests {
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
