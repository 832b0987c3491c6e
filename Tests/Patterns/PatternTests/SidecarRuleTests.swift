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

    @Test mutating func everyResetRepeatsAsMuchAsAKernelHoldsHoweverOld() {
        for name in UInt8(1)...3 { arrive(name, at: 0, bytes: ResendWindow.leastBytes / 2) }
        for round in Int64(1)...50 { #expect(resent(reset: true, at: round * 3_600) == [2, 3]) }
    }

    @Test mutating func anOrderlyCloseRepeatsOnlyTheLatestAndNotForEver() {
        arrive(1, at: 0)
        arrive(2, at: 90)
        #expect([100, 110, 120].map { resent(reset: false, at: $0) } == [[2], [2], []])
    }

    @Test mutating func aServerThatChokesOnALineGetsPastItWithALoss() {
        arrive(1, at: 0, bytes: 7)
        for _ in 1..<ResendWindow.briefResetLimit { #expect(resent(reset: true, at: 1, life: .zero) == [1]) }
        #expect(window.broke(wasReset: true, life: .zero, now: .zero) == 7 && window.owed.isEmpty)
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
