// `--multiline REGEX`: joins the lines of one container or file into records, such as a message and its stack trace. No I/O.
import Model

/// Joins lines into records. A line that the regular expression matches begins a record, and any other line continues
/// the open record of its stream. If no record is open, such a line becomes a record by itself.
struct MultilineJoiner {
    private struct Open {
        var record: LogRecord
        /// The offset of the record's first line in each file that the record spans. A checkpoint must not pass these
        /// offsets.
        var starts: [UInt64: UInt64]
        let begun: MonotonicTime
        var grown: MonotonicTime
    }

    private let begins: Regex<AnyRegexOutput>
    private var open: [Open] = []

    /// A longer record is sent in pieces.
    private static let limit: Int = 256 << 10
    /// A record is complete when no line has followed for this long.
    private static let pause: TimeSpan = .seconds(1)
    /// A record is complete at this age, even if lines keep following.
    static let longestAge: TimeSpan = .seconds(10)

    init(begins: Regex<AnyRegexOutput>) { self.begins = begins }

    var isEmpty: Bool { open.isEmpty }

    /// Returns the record that the line completes, if any.
    mutating func add(_ line: LogRecord, file: UInt64, offset: UInt64, now: MonotonicTime) -> LogRecord? {
        let isFirstLine: Bool = (try? begins.firstMatch(in: String(decoding: line.message, as: UTF8.self))) != nil
        var complete: LogRecord?
        if let index = open.firstIndex(where: { $0.record.stream == line.stream }) {
            let fits: Bool = open[index].record.message.count + line.message.count < MultilineJoiner.limit
            if fits, !isFirstLine {
                open[index].record.message += [10] + line.message
                open[index].starts[file] = open[index].starts[file] ?? offset
                open[index].grown = now
                return nil
            }
            complete = open.remove(at: index).record
        } else if !isFirstLine {
            return line
        }
        open.append(Open(record: line, starts: [file: offset], begun: now, grown: now))
        return complete
    }

    func firstOpen(in file: UInt64) -> UInt64? { open.compactMap { $0.starts[file] }.min() }

    /// Removes and returns the records that are complete because no line has followed for `pause`, or because they have
    /// reached `longestAge`. Call it only after the files have been read to their end.
    mutating func takeComplete(now: MonotonicTime, isFinishing: Bool) -> [LogRecord] {
        func isComplete(_ record: Open) -> Bool {
            isFinishing || now - record.grown >= MultilineJoiner.pause
                || now - record.begun >= MultilineJoiner.longestAge
        }
        defer { open.removeAll(where: isComplete) }
        return open.filter(isComplete).map(\.record)
    }

    /// Forgets the open records' offsets in a file, because the file has been rewritten.
    mutating func forget(file: UInt64) { for index in open.indices { open[index].starts[file] = nil } }

    mutating func clear() { open = [] }
}
