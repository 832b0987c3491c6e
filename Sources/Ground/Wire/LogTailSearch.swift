// Finds where the last lines of a container's log begin. One pass counts the lines, and a second one skips all but the
// last, so the search needs no memory however many lines are wanted.
import Model

/// A position in the files of a log.
public struct LogPlace: Sendable {
    public var file: Int
    public var offset: Int

    public init(file: Int = 0, offset: Int = 0) { (self.file, self.offset) = (file, offset) }
}

public struct LogTailSearch: Sendable {
    public private(set) var isCounting: Bool = true
    /// How many lines precede the wanted ones.
    private var surplus: Int
    /// For each stream, where its unfinished line has begun.
    private var begun: [LogStream: LogPlace] = [:]

    public init(lines: Int) { surplus = -max(lines, 0) }

    /// Ends the first pass. The caller then passes the same entries again.
    public mutating func finishCounting() { isCounting = false }

    /// Takes the entries at `place`. Returns the start of the wanted lines, once it is found.
    public mutating func take(_ lines: LogLines, at place: LogPlace, within period: LogPeriod) -> LogPlace? {
        for line in lines where period.contains(line) {
            guard !isCounting else {
                if !line.isPartial { surplus += 1 }
                continue
            }
            let start: LogPlace =
                (begun.isEmpty ? nil : begun.removeValue(forKey: line.stream))
                ?? LogPlace(file: place.file, offset: place.offset + line.bytes.startIndex)
            if line.isPartial {
                begun[line.stream] = start
            } else if surplus > 0 {
                surplus -= 1
            } else {
                // The other stream's unfinished line ends later, so it is wanted too.
                return begun.values.first { ($0.file, $0.offset) < (start.file, start.offset) } ?? start
            }
        }
        return nil
    }
}
