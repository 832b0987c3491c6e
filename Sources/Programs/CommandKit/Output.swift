// Formats documents for people: tables, some colour, YAML.
import Glibc
import Manifests
import Model
import Wire

/// A table whose columns are as wide as their widest cell. Cells can be coloured; control characters are escaped.
package struct Table {
    private var rows: [(cells: [String], widths: [Int])] = []
    private var columnWidths: [Int] = []

    package init(_ headers: String...) { self.init(headers) }
    package init(_ headers: [String]) { add(headers) }

    package mutating func add(_ cells: String...) { add(cells) }

    // A table may have a million cells, and this target is not optimised. Its `for` and `map` would look up generic types
    // for each cell, so the loops here count by themselves.
    package mutating func add(_ cells: [String]) {
        let count: Int = cells.count
        var (shown, widths): ([String], [Int]) = (cells, [Int](repeating: 0, count: count))
        while columnWidths.count < count { columnWidths.append(0) }
        var column: Int = 0
        while column < count {
            let cell: String = TerminalText.line(cells[column])
            let width: Int = TerminalText.withoutColors(cell).count
            (shown[column], widths[column]) = (cell, width)
            if width > columnWidths[column] { columnWidths[column] = width }
            column += 1
        }
        rows.append((shown, widths))
    }

    package var isEmpty: Bool { rows.count == 1 }

    /// The table as text, without trailing spaces. With `headers` false the header line is omitted, but the widths stay
    /// the same.
    package func text(headers: Bool = true) -> String {
        var out: String = ""
        for (cells, widths) in rows.dropFirst(headers ? 0 : 1) {
            let count: Int = cells.count
            var (column, padding): (Int, Int) = (0, 0)
            while column < count {
                if widths[column] > 0 || !cells[column].isEmpty {
                    out += String(repeating: " ", count: padding)
                    out += cells[column]
                    padding = 0
                }
                padding += columnWidths[column] - widths[column] + 2
                column += 1
            }
            while out.utf8.last == UInt8(ascii: " ") { out.unicodeScalars.removeLast() }
            out += "\n"
        }
        return out
    }
}

extension JSONValue {
    /// A member as text for a table; `-` if it does not exist.
    package func cell(_ key: String) -> String {
        switch self[key] {
        case nil, .null: "-"
        case .string(let text), .numeral(let text): text
        case .int(let value): String(value)
        case .double(let value): String(value)
        case .bool(let value): value ? "yes" : "no"
        case .array(let items): items.compactMap(\.stringValue).joined(separator: ",")
        case .object(let members):
            members.map { $0.key + "=" + ($0.value.stringValue ?? $0.value.text()) }.joined(separator: ",")
        }
    }

    package func int(_ key: String) -> Int64 { self[key]?.intValue ?? 0 }
    package func string(_ key: String) -> String { self[key]?.stringValue ?? "" }
    package func list(_ key: String) -> [JSONValue] { self[key]?.arrayValue ?? [] }
    package func texts(_ key: String) -> [String] { list(key).compactMap(\.stringValue) }
}

extension Invocation {
    /// Prints a document: as JSON with `--json`, else as the text that `human` returns.
    package static func show(_ document: JSONValue, human: (JSONValue) -> String) {
        if options.json { print(document) } else { writeOut(TerminalText.block(human(document))) }
    }

    /// Prints an item of a stream: a line of JSON with `--json`, else the text that `human` returns.
    package static func showItem(_ document: JSONValue, human: (JSONValue) -> String) {
        writeOut(options.json ? document.text() + "\n" : TerminalText.block(human(document)))
    }

    static var usesColor: Bool { isTerminal(1) && !options.noColor && environment("TERM") != "dumb" }

    package enum Color: String { case red = "31", green = "32", yellow = "33", dim = "2" }

    package static func colored(_ text: String, _ color: Color) -> String {
        usesColor ? "\(TerminalText.colorMarker)[\(color.rawValue)m\(text)\(TerminalText.colorMarker)[0m" : text
    }

    /// The state of a member or pod, in a colour that shows whether it is good or bad.
    package static func coloredState(_ state: String) -> String {
        switch state {
        case "alive", "healthy", "Running", "Succeeded": colored(state, .green)
        case "dead", "down", "unhealthy", "Failed", "CrashLoopBackOff", "Error", "NodeLost": colored(state, .red)
        case "left": colored(state, .dim)
        default: colored(state, .yellow)
        }
    }
}

/// Formats a JSON document as block-style YAML.
package func yamlText(_ value: JSONValue) -> String { YAMLWriter.text(value) }

/// Formats an age for tables: `12s`, `3m`, `2h`, `4d`.
package func age(milliseconds: Int64) -> String {
    let seconds = milliseconds / 1_000
    if seconds < 120 { return "\(seconds)s" }
    if seconds < 7_200 { return "\(seconds / 60)m" }
    if seconds < 172_800 { return "\(seconds / 3_600)h" }
    return "\(seconds / 86_400)d"
}

/// The age of a time in the format of Kubernetes (`2026-01-02T03:04:05Z`).
package func ago(_ time: String) -> String? {
    guard let then = LogTime.nanoseconds(time.dropLast() + ".000000000Z") else { return nil }
    var clock = timespec()
    clock_gettime(CLOCK_REALTIME, &clock)
    return age(milliseconds: max(0, Int64(clock.tv_sec) - Int64(then / 1_000_000_000)) * 1_000)
}

/// The time `span` ago, as RFC 3339 in UTC with nine digits of fraction. Searches in logs use this format.
package func wallClockText(ago span: TimeSpan) -> String {
    LogTime.text(nanoseconds: UInt64(max(0, (timeOfDay() - span).nanoseconds)))
}

/// The time since 1970.
package func timeOfDay() -> TimeSpan {
    var clock = timespec()
    clock_gettime(CLOCK_REALTIME, &clock)
    return TimeSpan(nanoseconds: Int64(clock.tv_sec) * 1_000_000_000 + Int64(clock.tv_nsec))
}

/// Prints a warning on standard error. Only warnings get the prefix `warning:`; status lines and errors do not.
package func writeWarning(_ text: String) { writeError("coterie: warning: \(text)") }
