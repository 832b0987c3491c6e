// Remembers how far a container's log was shown, so that another read of it repeats no line and leaves none out. No I/O.
import Wire

struct LogCursor {
    /// The time of the last line that was shown, at which the next read must begin. Empty before the first line.
    private(set) var time: String = ""
    /// How many lines with that time were shown. The lines of one write share their time, and a read may end among them.
    private var shown: Int = 0
    /// How many lines with that time the present read has yet to pass over.
    private var repeated: Int = 0
    private var startsAtTail: Bool = false

    /// - Parameter atTail: the read has `--tail`, which leaves out an unknown number of the lines with its first time.
    mutating func beginRead(atTail: Bool) { (repeated, startsAtTail) = (shown, atTail) }

    /// Returns the lines that were not shown yet, and counts them as shown.
    mutating func advance(over all: LogLines) -> LogLines {
        var start: Int = 0
        for line in all {
            guard repeated > 0, line.time == time, let feed = all.bytes[start...].firstIndex(of: 10) else { break }
            (start, repeated) = (feed + 1, repeated - 1)
        }
        let lines: LogLines = start == 0 ? all : LogLines(Array(all.bytes[start...]))
        guard let last = lines.lastTime else { return lines }
        let times: LogLines = lines.selected(by: LogPeriod(from: last))
        let count: Int = times.bytes.count { $0 == 10 }
        let isUnknown: Bool = startsAtTail && times.bytes.count == lines.bytes.count
        shown = isUnknown ? Int(Int32.max) : count + (last == time ? shown : 0)
        (time, repeated, startsAtTail) = (last, 0, false)
        return lines
    }
}
