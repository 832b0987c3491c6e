// The log of an agent: one line for each event, on standard error. Everything that an agent writes there has this
// format, including the messages of its console process.
import Glibc
import Model
import NodeCore
import Protocol
import Wire

public struct AgentLog: Sendable {
    public enum Format: String, Sendable, CaseIterable { case text, json }

    package let node: String
    let format: Format
    /// Lines below this level are left out. `coterie log-level` changes it.
    public var level: LogLevel

    public init(node: String, format: Format, level: LogLevel) {
        self.node = node
        self.format = format
        self.level = level
    }

    public func write(_ level: LogLevel, _ text: String) {
        guard level >= self.level else { return }
        let bytes = Array((AgentLog.journalPrefix(level) + line(level, text, time: wallTime()) + "\n").utf8)
        _ = bytes.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
    }

    /// Whether standard error goes to systemd's journal. Child processes inherit `JOURNAL_STREAM` even if their output
    /// is redirected, so its device and inode are compared with those of standard error.
    public static let isJournal: Bool = {
        var info = stat()
        return fstat(2, &info) == 0
            && getenv("JOURNAL_STREAM").map { String(cString: $0) } == "\(info.st_dev):\(info.st_ino)"
    }()

    /// The journal takes a line's priority from this prefix, and removes it.
    private static func journalPrefix(_ level: LogLevel) -> String {
        guard isJournal else { return "" }
        return level >= .error ? "<3>" : level >= .warning ? "<4>" : level >= .info ? "<6>" : "<7>"
    }

    func line(_ level: LogLevel, _ text: String, time: String) -> String {
        switch format {
        case .text: return "\(time) \(level.rawValue) \(node): \(text.replacing("\n", with: " "))"
        case .json:
            let document: JSONValue = [
                "time": .string(time), "level": .string(level.rawValue), "node": .string(node),
                "message": .string(text),
            ]
            return document.text()
        }
    }
}

/// The current time as RFC 3339 in UTC, with milliseconds.
package func wallTime() -> String { LogTime.text(nanoseconds: wallClockMilliseconds() * 1_000_000).prefix(23) + "Z" }

/// Milliseconds since 1970.
package func wallClockMilliseconds() -> UInt64 {
    var clock = timespec()
    clock_gettime(CLOCK_REALTIME, &clock)
    return UInt64(clamping: clock.tv_sec) * 1_000 + UInt64(clamping: clock.tv_nsec / 1_000_000)
}
