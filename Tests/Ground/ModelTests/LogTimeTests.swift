import Model
import Testing

struct LogTimeTests {
    @Test func aLeapDayExistsOnlyInALeapYear() {
        #expect(LogTime.text(nanoseconds: 1_709_251_199_000_000_006) == "2024-02-29T23:59:59.000000006Z")
        #expect(LogTime.seconds(milliseconds: 1_709_251_200_999) == "2024-03-01T00:00:00Z")
        #expect(LogTime.nanoseconds("2024-02-29T23:59:59.000000006Z") == 1_709_251_199_000_000_006)
        #expect(LogTime.nanoseconds("2023-02-29T23:59:59.000000006Z") == nil)
    }

    @Test func aTimeThatNanosecondsCannotCountIsRefused() {
        #expect(LogTime.nanoseconds("2554-01-01T00:00:00.000000001Z") == 18_429_292_800_000_000_001)
        #expect(LogTime.nanoseconds("2554-07-21T23:34:33.999999999Z") == nil)
        #expect(LogTime.nanoseconds("9999-12-31T23:59:59.000000000Z") == nil)
    }
}
