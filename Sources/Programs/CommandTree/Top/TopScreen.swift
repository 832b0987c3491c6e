// The screen of `coterie top`: what the keys do, and which lines are drawn. It knows neither the terminal nor the cluster.
import CommandKit
import Model
import Wire

enum TopKey: Equatable {
    case up, down, left, right, pageUp, pageDown, home, end, enter, escape, tab, backspace
    case character(Character)

    private static let sequences: [(String, TopKey)] = [
        ("[A", .up), ("[B", .down), ("[C", .right), ("[D", .left), ("OA", .up), ("OB", .down), ("OC", .right),
        ("OD", .left), ("[5~", .pageUp), ("[6~", .pageDown), ("[H", .home), ("[F", .end), ("[1~", .home),
        ("[4~", .end), ("OH", .home), ("OF", .end),
    ]

    /// Decodes the bytes from a terminal into keys. Unknown escape sequences are skipped.
    static func keys(_ bytes: [UInt8]) -> [TopKey] {
        var keys: [TopKey] = []
        var rest = Substring(String(decoding: bytes, as: UTF8.self))
        while let first = rest.popFirst() {
            switch first {
            case "\u{1B}":
                if let (text, key) = sequences.first(where: { rest.hasPrefix($0.0) }) {
                    rest.removeFirst(text.count)
                    keys.append(key)
                } else if rest.first == "[" || rest.first == "O" {
                    rest.removeFirst()
                    while let next = rest.popFirst(), !next.isLetter, next != "~" {}
                } else {
                    keys.append(.escape)
                }
            case "\r", "\n", "\r\n": keys.append(.enter)
            case "\t": keys.append(.tab)
            case "\u{7F}", "\u{8}": keys.append(.backspace)
            default: keys.append(.character(first))
            }
        }
        return keys
    }
}

struct TopScreen {
    enum Answer { case nothing, quit, lookAgain }

    /// The sort order, selected row and scroll position of a table.
    private struct Place {
        /// The column to sort by; nil keeps the order in which the cluster lists the rows.
        var column: Int?
        var isDescending = false
        var selected: String?
        var top = 0
    }

    var columns = 80
    var rows = 24
    private(set) var view = TopView.members
    private var places: [TopView: Place] = [:]
    private var filter = ""
    private var isTyping = false
    private(set) var isPaused = false
    private var showsHelp = false
    /// The row whose details are shown instead of the table.
    private(set) var detail: (view: TopView, name: String)?
    private var detailTop = 0
    /// The text of the details.
    var detailLines: [String] = []
    /// The error of the last refresh, which makes the statistics outdated; nil if the refresh succeeded.
    var complaint: String?

    private static let help = [
        "1-5, Tab    another table", "up, down    choose a row", "Enter       its details; Esc goes back",
        "left, right sort by another column; r turns the order around, o is the order of the cluster",
        "/           show only rows with a text; Esc shows all", "Space       pause or resume",
        "q           quit",
    ]

    // MARK: - Keys

    mutating func press(_ key: TopKey, _ statistics: TopStatistics) -> Answer {
        if key == .character("\u{3}") { return .quit }
        if isTyping {
            switch key {
            case .enter: isTyping = false
            case .escape: (isTyping, filter) = (false, "")
            case .backspace: _ = filter.popLast()
            case .character(let character): filter.append(character)
            default: break
            }
            return .nothing
        }
        if showsHelp {
            showsHelp = false
            return key == .character("q") ? .quit : .nothing
        }
        if detail != nil, let answer = pressInDetail(key) { return answer }
        switch key {
        case .character("q"): return .quit
        case .character("?"), .character("h"): showsHelp = true
        case .character(" "): isPaused.toggle()
        case .character("/"): (isTyping, filter) = (true, "")
        case .escape: filter = ""
        case .tab: show(TopView(rawValue: (view.rawValue + 1) % TopView.allCases.count) ?? view)
        case .character(let digit)
        where digit.wholeNumberValue.map({ (1...TopView.allCases.count).contains($0) }) ?? false:
            show(TopView(rawValue: (digit.wholeNumberValue ?? 1) - 1) ?? view)
        case .up: move(-1, statistics)
        case .down: move(1, statistics)
        case .pageUp: move(-tableRows, statistics)
        case .pageDown: move(tableRows, statistics)
        case .home: move(-.max, statistics)
        case .end: move(.max, statistics)
        case .left: sort(by: -1, statistics)
        case .right: sort(by: 1, statistics)
        case .character("r"): places[view, default: Place()].isDescending.toggle()
        case .character("o"): places[view, default: Place()].column = nil
        case .enter:
            // The row without a name sums up the unlisted tubes, and has no detail view.
            guard let name = selected(statistics)?.name, !name.isEmpty else { return .nothing }
            detail = (view, name)
            detailTop = 0
            detailLines = []
            return .lookAgain
        default: break
        }
        return .nothing
    }

    /// Handles a key in the detail view. Returns nil for keys that work the same in every view.
    private mutating func pressInDetail(_ key: TopKey) -> Answer? {
        let last = max(0, detailLines.count - tableRows)
        switch key {
        case .escape, .backspace, .left: detail = nil
        case .up: detailTop = max(0, detailTop - 1)
        case .down: detailTop = min(last, detailTop + 1)
        case .pageUp: detailTop = max(0, detailTop - tableRows)
        case .pageDown, .character("f"): detailTop = min(last, detailTop + tableRows)
        case .home: detailTop = 0
        case .end: detailTop = last
        case .enter, .right, .character("/"), .character("r"), .character("o"): break
        default: return nil
        }
        return .nothing
    }

    private mutating func show(_ view: TopView) {
        self.view = view
        detail = nil
    }

    private mutating func sort(by step: Int, _ statistics: TopStatistics) {
        let titles = statistics.tables[view]?.titles ?? []
        let sortable = titles.indices.filter { !titles[$0].isEmpty }
        var place = places[view] ?? Place()
        let position = place.column.flatMap { sortable.firstIndex(of: $0) }
        guard !sortable.isEmpty else { return }
        let next = position.map { ($0 + step + sortable.count) % sortable.count } ?? (step > 0 ? 0 : sortable.count - 1)
        place.column = sortable[next]
        // Sort numeric columns in descending order and text in ascending order, which is what people usually want
        // first.
        place.isDescending = statistics.tables[view]?.rows.contains { $0.cells[sortable[next]].value != nil } ?? false
        places[view] = place
    }

    private func shownRows(_ statistics: TopStatistics) -> [TopTable.Row] {
        var rows = statistics.tables[view]?.rows ?? []
        if !filter.isEmpty {
            rows = rows.filter { row in row.cells.contains { $0.text.lowercased().contains(filter.lowercased()) } }
        }
        guard let place = places[view], let column = place.column else { return rows }
        func precedes(_ a: TopTable.Row, _ b: TopTable.Row) -> Bool {
            let x = a.cells[column]
            let y = b.cells[column]
            if x.value != nil || y.value != nil { return (x.value ?? -1) < (y.value ?? -1) }
            return x.text < y.text
        }
        // Equal rows keep their order in both directions.
        let sorted = rows.enumerated().sorted { a, b in
            let (first, second) = place.isDescending ? (b, a) : (a, b)
            if precedes(first.element, second.element) { return true }
            if precedes(second.element, first.element) { return false }
            return a.offset < b.offset
        }
        return sorted.map(\.element)
    }

    private func selected(_ statistics: TopStatistics) -> TopTable.Row? {
        let rows = shownRows(statistics)
        return rows.first { $0.name == places[view]?.selected } ?? rows.first
    }

    private mutating func move(_ step: Int, _ statistics: TopStatistics) {
        let rows = shownRows(statistics)
        guard !rows.isEmpty else { return }
        let old = rows.firstIndex { $0.name == places[view]?.selected } ?? 0
        let (sum, overflow) = old.addingReportingOverflow(step)
        let new = overflow ? (step > 0 ? rows.count - 1 : 0) : min(max(0, sum), rows.count - 1)
        places[view, default: Place()].selected = rows[new].name
    }

    // MARK: - Lines

    /// The number of lines around the table's rows: three of statistics, the tabs, the column titles, and the footer.
    private static let frame = 6
    private var tableRows: Int { max(1, rows - TopScreen.frame) }

    /// The lines of the screen, at most as many and as long as it has room for.
    mutating func draw(_ statistics: TopStatistics) -> [TopLine] {
        var lines = header(statistics)
        lines.append(tabs(statistics))
        if showsHelp {
            lines += [TopLine()] + TopScreen.help.map { TopLine($0) }
        } else if let detail {
            lines.append(TopLine("\(detail.view.title) > \(detail.name)", .title))
            detailTop = min(detailTop, max(0, detailLines.count - tableRows))
            lines += detailLines.dropFirst(detailTop).prefix(tableRows).map { TopLine($0) }
        } else {
            lines += table(statistics)
        }
        lines = Array(lines.prefix(max(0, rows - 1)))
        while lines.count < rows - 1 { lines.append(TopLine()) }
        return (lines + [footer(statistics)]).map { $0.clipped(to: columns) }
    }

    private func header(_ statistics: TopStatistics) -> [TopLine] {
        let status = statistics.status
        var first = TopLine("\(status["cluster"]?.string("name") ?? "")  ", .strong)
        let quorum = status["quorum"] ?? .null
        let missing = quorum.int("voters") - quorum.int("alive")
        if let leader = status["leader"], !leader.isNull {
            first.add("leader \(leader.string("name")), term \(status.int("term"))")
        } else {
            first.add("no leader", .bad)
        }
        first.add("  \(quorum.int("alive")) of \(quorum.int("voters")) voters alive", missing > 0 ? .doubtful : .plain)
        if case let count = status.list("unhealthy").count, count > 0 { first.add(", \(count) unhealthy", .bad) }
        let node = status["node"]?.string("name") ?? ""
        let load = Int((statistics.load.perSecond * 100).rounded())
        first.add("  asked \(node): \(load)% of a core, \(shortNumber(statistics.memory))B", .faint)
        func statistic(_ name: String, _ value: String, _ history: TopHistory) -> TopLine {
            var line = TopLine(name.padded(to: 10))
            line.add(value.padded(to: 7, atRight: false) + " ", .strong)
            line.add(history.graph(max(8, min(60, columns / 2 - 22)), blocks: statistics.hasBlocks), .good)
            return line
        }
        func pair(_ a: TopLine, _ b: TopLine) -> TopLine {
            var line = a
            line.add("  ")
            line.parts += b.parts
            return line
        }
        return [
            first,
            pair(
                statistic("put", "\(shortNumber(statistics.puts.perSecond))/s", statistics.puts.history),
                statistic("ready", shortNumber(statistics.ready.last), statistics.ready)),
            pair(
                statistic("done", "\(shortNumber(statistics.deletes.perSecond))/s", statistics.deletes.history),
                statistic("reserved", shortNumber(statistics.reserved.last), statistics.reserved)),
        ]
    }

    private func tabs(_ statistics: TopStatistics) -> TopLine {
        var line = TopLine()
        for one in TopView.allCases {
            let text = " \(one.rawValue + 1) \(one.title) \(statistics.tables[one]?.rows.count ?? 0) "
            line.add(text, one == view ? .selected : .faint)
            line.add(" ")
        }
        return line
    }

    private mutating func table(_ statistics: TopStatistics) -> [TopLine] {
        guard let table = statistics.tables[view] else { return [] }
        let rows = shownRows(statistics)
        var place = places[view] ?? Place()
        let chosen = rows.firstIndex { $0.name == place.selected } ?? 0
        // Scroll so that the selected row stays on the screen.
        place.top = min(max(place.top, chosen - tableRows + 1), chosen, max(0, rows.count - tableRows))
        place.top = max(0, place.top)
        places[view] = place
        let shown = rows.dropFirst(place.top).prefix(tableRows)
        let isNumber = table.titles.indices.map { column in rows.contains { $0.cells[column].value != nil } }
        let widths = table.titles.indices.map { column in
            max(
                table.titles[column].count + (place.column == column ? 1 : 0),
                shown.map { $0.cells[column].text.count }.max() ?? 0)
        }
        var titles = TopLine()
        for (column, title) in table.titles.enumerated() {
            let mark = place.column == column ? (place.isDescending ? "v" : "^") : ""
            titles.add((title + mark).padded(to: widths[column], atRight: !isNumber[column]), .title)
            titles.add("  ", .title)
        }
        var lines = [titles]
        for (index, row) in shown.enumerated() {
            let isChosen = place.top + index == chosen
            var line = TopLine()
            for (column, cell) in row.cells.enumerated() {
                let text = cell.text.padded(to: widths[column], atRight: !isNumber[column])
                line.add(text + "  ", isChosen ? .selected : TopLine.Style(cell.style))
            }
            lines.append(line)
        }
        if rows.isEmpty {
            lines.append(TopLine(filter.isEmpty ? "nothing here" : "no row has \"\(filter)\"; Esc shows all", .faint))
        }
        return lines
    }

    private func footer(_ statistics: TopStatistics) -> TopLine {
        if isTyping { return TopLine("/\(filter)_", .strong) }
        if let complaint { return TopLine(complaint, .bad) }
        if detail != nil { return TopLine("up, down scroll   Esc back   q quit", .faint) }
        var line = TopLine()
        if isPaused { line.add("paused; Space resumes   ", .doubtful) }
        if !filter.isEmpty { line.add("only \"\(filter)\"; Esc shows all   ", .doubtful) }
        if view != .tubes, view != .gathers, let gap = statistics.gaps.first { line.add(gap + "   ", .doubtful) }
        line.add("Enter details   left, right sort   / search   ? help   q quit", .faint)
        return line
    }
}

/// A line of the screen in pieces of one style each.
struct TopLine: Equatable {
    enum Style {
        case plain, strong, faint, good, bad, doubtful, title, selected

        init(_ cell: TopCell.Style) {
            switch cell {
            case .plain: self = .plain
            case .good: self = .good
            case .bad: self = .bad
            case .doubtful: self = .doubtful
            case .faint: self = .faint
            }
        }

        /// The ANSI (SGR) code of this style. Without `hasColors`, only codes that change no colour are used.
        func code(hasColors: Bool) -> String? {
            switch self {
            case .plain: nil
            case .strong, .title: "1"
            case .selected: "7"
            case .faint: "2"
            case .good: hasColors ? "32" : nil
            case .bad: hasColors ? "31" : "1"
            case .doubtful: hasColors ? "33" : nil
            }
        }
    }

    struct Part: Equatable {
        var text: String
        var style: Style
    }
    var parts: [Part] = []

    init(_ text: String = "", _ style: Style = .plain) { if !text.isEmpty { add(text, style) } }

    mutating func add(_ text: String, _ style: Style = .plain) {
        parts.append(Part(text: TerminalText.line(text), style: style))
    }

    var text: String { parts.map(\.text).joined() }

    func clipped(to width: Int) -> TopLine {
        var left = width
        var line = TopLine()
        for part in parts where left > 0 {
            let text = String(part.text.prefix(left))
            line.add(text, part.style)
            left -= text.count
        }
        return line
    }

    func drawn(hasColors: Bool) -> String {
        parts.map { part in
            guard let code = part.style.code(hasColors: hasColors) else { return part.text }
            return "\u{1B}[\(code)m\(part.text)\u{1B}[0m"
        }.joined()
    }
}

extension String {
    /// Pads the text with spaces to this width: on the right, or on the left if `atRight` is false.
    fileprivate func padded(to width: Int, atRight: Bool = true) -> String {
        let blanks = String(repeating: " ", count: max(0, width - count))
        return atRight ? self + blanks : blanks + self
    }
}
