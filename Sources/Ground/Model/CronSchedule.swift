// The times at which a CronJob starts, in the notation of cron: minute, hour, day of the month, month, day of the week.
import CPure

/// A schedule in UTC. Times are minutes since 1970.
public struct CronSchedule: Hashable, Sendable {
    /// The schedule as it was written.
    public let text: String
    /// The seconds of `@every PERIOD`. The cron fields are then ignored.
    public let period: UInt64?
    private let minutes: Field
    private let hours: Field
    private let days: Field
    private let months: Field
    private let weekdays: Field

    /// A bit mask of the allowed values, and whether the field was written with `*` or `?`.
    private struct Field: Hashable, Sendable {
        var values: UInt64 = 0
        var isAny = false

        func contains(_ value: Int) -> Bool { values & (1 << UInt64(value)) != 0 }
    }

    private static let macros = [
        "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
        "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
    ]
    private static let monthNames = [
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ]
    private static let weekdayNames = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"]

    /// Reads `*/15 8-18 * * mon-fri`, `@daily` or `@every 1h30m`. Nil if the text is no schedule.
    public init?(_ text: String) {
        guard text.utf8.count <= Limit.scheduleBytes.maximum else { return nil }
        var fields = (CronSchedule.macros[text] ?? text).split { $0 == " " || $0 == "\t" }
        period = fields.count == 2 && fields[0] == "@every" ? CronSchedule.seconds(in: fields[1]) : nil
        if period != nil { fields = ["*", "*", "*", "*", "*"] }
        guard fields.count == 5,
            let minutes = CronSchedule.field(fields[0], 0...59), let hours = CronSchedule.field(fields[1], 0...23),
            let days = CronSchedule.field(fields[2], 1...31),
            let months = CronSchedule.field(fields[3], 1...12, CronSchedule.monthNames),
            var weekdays = CronSchedule.field(fields[4], 0...7, CronSchedule.weekdayNames)
        else { return nil }
        // Sunday is 0 and 7.
        if weekdays.contains(7) { weekdays.values |= 1 }
        self.text = text
        self.minutes = minutes
        self.hours = hours
        self.days = days
        self.months = months
        self.weekdays = weekdays
    }

    private static let units: [Substring: Double] = [
        "h": 3_600, "m": 60, "s": 1, "ms": 1e-3, "us": 1e-6, "\u{B5}s": 1e-6, "\u{3BC}s": 1e-6, "ns": 1e-9,
    ]

    /// Reads a duration in Go's syntax, such as `1h30m` or `1.5h`, and returns whole seconds. As in Kubernetes,
    /// fractions of a second are dropped, and the result is at least 1.
    private static func seconds(in duration: Substring) -> UInt64? {
        func isDigit(_ character: Character) -> Bool { character.isASCII && (character.isNumber || character == ".") }
        var (total, rest): (Double, Substring) = (0, duration)
        while !rest.isEmpty {
            let digits: Substring = rest.prefix(while: isDigit)
            let unit: Substring = rest.dropFirst(digits.count).prefix { !isDigit($0) }
            guard let count = Double(digits), let factor = units[unit] else { return nil }
            total += count * factor
            rest = rest.dropFirst(digits.count + unit.count)
        }
        // Adding 1e-6 keeps a floating-point total just below a whole number from being rounded down.
        return total > 0 && total < 1e10 ? max(1, UInt64(total + 1e-6)) : nil
    }

    private static func field(_ text: Substring, _ range: ClosedRange<Int>, _ names: [String] = []) -> Field? {
        func value(_ text: Substring) -> Int? {
            if let name = names.firstIndex(of: text.lowercased()) { return name + range.lowerBound }
            guard text.allSatisfy({ ("0"..."9").contains($0) }), let number = Int(text) else { return nil }
            return range.contains(number) ? number : nil
        }
        var field = Field()
        for part in text.split(separator: ",", omittingEmptySubsequences: false) {
            let halves = part.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
            var step = 1
            if halves.count == 2 {
                guard let given = Int(halves[1]), (1...range.upperBound).contains(given) else { return nil }
                step = given
            }
            let bounds: ClosedRange<Int>
            if halves[0] == "*" || halves[0] == "?" {
                field.isAny = true
                bounds = range
            } else {
                let ends = halves[0].split(separator: "-", maxSplits: 1, omittingEmptySubsequences: false).map(value)
                guard let first = ends[0], let last = ends.count == 2 ? ends[1] : first, first <= last else {
                    return nil
                }
                // `5/10` means from 5 on, every 10.
                bounds = first...(ends.count == 1 && halves.count == 2 ? range.upperBound : last)
            }
            for number in stride(from: bounds.lowerBound, through: bounds.upperBound, by: step) {
                field.values |= 1 << UInt64(number)
            }
        }
        return field
    }

    /// The last time of the schedule that is after `start` and not after `end`. Looks back ten years at most. For
    /// `@every`, the periods count from the minute `origin`, and the end of a period is rounded up to a full minute.
    public func latest(after start: UInt64, notAfter end: UInt64, origin: UInt64 = 0) -> UInt64? {
        guard end > start else { return nil }
        if let period {
            guard end > origin, end < UInt64.max / 120 else { return nil }
            let time: UInt64 = origin + ((end - origin) * 60 / period * period + 59) / 60
            return time > max(start, origin) ? time : nil
        }
        let today = end / 1_440
        for day in stride(from: today, through: max(start / 1_440, today - min(today, 3_660)), by: -1)
        where contains(day: Int(day)) {
            let latest = day == today ? Int(end % 1_440) : 1_439
            for hour in stride(from: latest / 60, through: 0, by: -1) where hours.contains(hour) {
                let last = hour == latest / 60 ? latest % 60 : 59
                guard let minute = (0...last).last(where: { minutes.contains($0) }) else { continue }
                let time = day * 1_440 + UInt64(hour * 60 + minute)
                return time > start ? time : nil
            }
        }
        return nil
    }

    /// As in cron: if both the day of the month and the day of the week are limited, either is enough.
    private func contains(day: Int) -> Bool {
        let date: pure_date = pure_date_of_day(Int64(day))
        guard months.contains(Int(date.month)) else { return false }
        // 1 January 1970 was a Thursday.
        let isDay = days.contains(Int(date.day))
        let isWeekday = weekdays.contains((day + 4) % 7)
        return days.isAny || weekdays.isAny ? isDay && isWeekday : isDay || isWeekday
    }
}
