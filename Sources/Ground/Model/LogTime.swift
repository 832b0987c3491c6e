// Formats and parses times as RFC 3339 in UTC. Each log line begins with a time that has nine digits of fraction. All
// these times have the same length, so that comparing the texts compares the times.
import CPure

public enum LogTime {
    /// Nanoseconds since 1970 as `2026-01-02T03:04:05.000000006Z`.
    public static func text(nanoseconds: UInt64) -> String {
        let fraction: Substring = String(1_000_000_000 + nanoseconds % 1_000_000_000).dropFirst()
        return dateAndTime(seconds: nanoseconds / 1_000_000_000) + "." + fraction + "Z"
    }

    /// Milliseconds since 1970 as Kubernetes writes times: `2026-01-02T03:04:05Z`.
    public static func seconds(milliseconds: UInt64) -> String { dateAndTime(seconds: milliseconds / 1_000) + "Z" }

    private static func dateAndTime(seconds: UInt64) -> String {
        String(unsafeUninitializedCapacity: 32) { pure_time_text(seconds, $0.baseAddress, $0.count) }
    }

    /// Parses the output of ``text(nanoseconds:)``. Nil for anything else.
    public static func nanoseconds(_ text: some StringProtocol) -> UInt64? {
        let bytes = Array(text.utf8)
        guard bytes.count == 30 else { return nil }
        func number(_ range: Range<Int>) -> Int? {
            var value = 0
            for byte in bytes[range] {
                guard byte >= 48, byte <= 57 else { return nil }
                value = value * 10 + Int(byte - 48)
            }
            return value
        }
        guard let year = number(0..<4), let month = number(5..<7), let day = number(8..<10), let hour = number(11..<13),
            let minute = number(14..<16), let second = number(17..<19), let fraction = number(20..<29), year >= 1970,
            (1...12).contains(month), (1...31).contains(day), hour < 24, minute < 60, second < 60
        else { return nil }
        let days: Int = Int(pure_day_of_date(pure_date(year: Int32(year), month: Int32(month), day: Int32(day))))
        let seconds = UInt64(days * 86_400 + hour * 3_600 + minute * 60 + second)
        // 64 bits of nanoseconds end in the year 2554.
        guard seconds < UInt64.max / 1_000_000_000 else { return nil }
        let value = seconds * 1_000_000_000 + UInt64(fraction)
        return self.text(nanoseconds: value) == text ? value : nil
    }
}
