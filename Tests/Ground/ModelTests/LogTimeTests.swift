import Model
import Testing

struct LogTimeTests {
    @Test func aTimeThatNanosecondsCannotCountIsRefused() {
        #expect(LogTime.nanoseconds("2554-01-01T00:00:00.000000001Z") == 18_429_292_800_000_000_001)
        #expect(LogTime.nanoseconds("2554-07-21T23:34:33.999999999Z") == nil)
        #expect(LogTime.nanoseconds("9999-12-31T23:59:59.000000000Z") == nil)
    }
}
