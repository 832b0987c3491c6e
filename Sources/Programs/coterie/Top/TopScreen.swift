// The screen of `coterie top`: what the keys do, and which lines are drawn. It knows neither the terminal nor the cluster.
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

    /// The keys behind the bytes of a terminal. Sequences that stand for other keys are skipped.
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

    /// How a table is sorted and where its reader is.
    private struct Place {
        /// Nil: in the order of the documents.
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
    /// The thing whose details are shown instead of the table.
    private(set) var detail: (view: TopView, name: String)?
    private var detailTop = 0
    /// The text of the details.
    var detailLines: [String] = []
    /// Why the figures are old; nil if they are not.
    var complaint: String?

    private static let help = [
        "1-5, Tab    another table", "up, down    choose a row", "Enter       its details; Esc goes back",
        "left, right sort by another column; r turns the order around, o is the order of the cluster",
        "/           show only rows with a text; Esc shows all", "Space       pause or resume",
        "q           quit",
    ]

    // MARK: - Keys

    mutating func press(_ key: TopKey, _ figures: TopFigures) -> Answer {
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
        case .up: move(-1, figures)
        case .down: move(1, figures)
        case .pageUp: move(-tableRows, figures)
        case .pageDown: move(tableRows, figures)
        case .home: move(-.max, figures)
        case .end: move(.max, figures)
        case .left: sort(by: -1, figures)
        case .right: sort(by: 1, figures)
        case .character("r"): places[view, default: Place()].isDescending.toggle()
        case .character("o"): places[view, default: Place()].column = nil
        case .enter:
            // The sum of all other tubes has no details.
            guard let name = selected(figures)?.name, !name.isEmpty else { return .nothing }
            (detail, detailTop, detailLines) = ((view, name), 0, [])
            return .lookAgain
        default: break
        }
        return .nothing
    }

    /// Returns nil for keys that do the same everywhere.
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

    private mutating func sort(by step: Int, _ figures: TopFigures) {
        let titles = figures.tables[view]?.titles ?? []
        let sortable = titles.indices.filter { !titles[$0].isEmpty }
        var place = places[view] ?? Place()
        let position = place.column.flatMap { sortable.firstIndex(of: $0) }
        guard !sortable.isEmpty else { return }
        let next = position.map { ($0 + step + sortable.count) % sortable.count } ?? (step > 0 ? 0 : sortable.count - 1)
        place.column = sortable[next]
        // People look for the highest numbers and the first names.
        place.isDescending = figures.tables[view]?.rows.contains { $0.cells[sortable[next]].value != nil } ?? false
        places[view] = place
    }

    private func shownRows(_ figures: TopFigures) -> [TopTable.Row] {
        var rows = figures.tables[view]?.rows ?? []
        if !filter.isEmpty {
            rows = rows.filter { row in row.cells.contains { $0.text.lowercased().contains(filter.lowercased()) } }
        }
        guard let place = places[view], let column = place.column else { return rows }
        func precedes(_ a: TopTable.Row, _ b: TopTable.Row) -> Bool {
            let (x, y) = (a.cells[column], b.cells[column])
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

    private func selected(_ figures: TopFigures) -> TopTable.Row? {
        let rows = shownRows(figures)
        return rows.first { $0.name == places[view]?.selected } ?? rows.first
    }

    private mutating func move(_ step: Int, _ figures: TopFigures) {
        let rows = shownRows(figures)
        guard !rows.isEmpty else { return }
        let old = rows.firstIndex { $0.name == places[view]?.selected } ?? 0
        let (sum, overflow) = old.addingReportingOverflow(step)
        let new = overflow ? (step > 0 ? rows.count - 1 : 0) : min(max(0, sum), rows.count - 1)
        places[view, default: Place()].selected = rows[new].name
    }

    // MARK: - Lines

    /// Lines above the table: three of figures, the names of the tables, the titles of the columns. One is below.
    private static let frame = 6
    private var tableRows: Int { max(1, rows - TopScreen.frame) }

    /// The lines of the screen, at most as many and as long as it has room for.
    mutating func draw(_ figures: TopFigures) -> [TopLine] {
        var lines = header(figures)
        lines.append(tabs(figures))
        if showsHelp {
            lines += [TopLine()] + TopScreen.help.map { TopLine($0) }
        } else if let detail {
            lines.append(TopLine("\(detail.view.title) > \(detail.name)", .title))
            detailTop = min(detailTop, max(0, detailLines.count - tableRows))
            lines += detailLines.dropFirst(detailTop).prefix(tableRows).map { TopLine($0) }
        } else {
            lines += table(figures)
        }
        lines = Array(lines.prefix(max(0, rows - 1)))
        while lines.count < rows - 1 { lines.append(TopLine()) }
        return (lines + [footer(figures)]).map { $0.clipped(to: columns) }
    }

    private func header(_ figures: TopFigures) -> [TopLine] {
        let status = figures.status
        var first = TopLine("\(status["cluster"]?.string("name") ?? "")  ", .strong)
        let quorum = status["quorum"] ?? .null
        let missing = quorum.int("voters") - quorum.int("alive")
        if let leader = status["leader"], !leader.isNull {
            first.add("leader \(leader.string("name")), term \(status.int("term"))")
        } else {
            first.add("no leader", .bad)
        }
        first.add("  \(quorum.int("alive")) of \(quorum.int("voters")) voters alive", missing > 0 ? .doubtful : .plain)
        let node = status["node"]?.string("name") ?? ""
        let load = Int((figures.load.perSecond * 100).rounded())
        first.add("  asked \(node): \(load)% of a core, \(shortNumber(figures.memory))B", .faint)
        func figure(_ name: String, _ value: String, _ history: History) -> TopLine {
            var line = TopLine(name.padded(to: 10))
            line.add(value.padded(to: 7, atRight: false) + " ", .strong)
            line.add(history.graph(max(8, min(60, columns / 2 - 22)), blocks: figures.hasBlocks), .good)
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
                figure("put", "\(shortNumber(figures.puts.perSecond))/s", figures.puts.history),
                figure("ready", shortNumber(figures.ready.last), figures.ready)),
            pair(
                figure("done", "\(shortNumber(figures.deletes.perSecond))/s", figures.deletes.history),
                figure("reserved", shortNumber(figures.reserved.last), figures.reserved)),
        ]
    }

    private func tabs(_ figures: TopFigures) -> TopLine {
        var line = TopLine()
        for one in TopView.allCases {
            let text = " \(one.rawValue + 1) \(one.title) \(figures.tables[one]?.rows.count ?? 0) "
            line.add(text, one == view ? .selected : .faint)
            line.add(" ")
        }
        return line
    }

    private mutating func table(_ figures: TopFigures) -> [TopLine] {
        guard let table = figures.tables[view] else { return [] }
        let rows = shownRows(figures)
        var place = places[view] ?? Place()
        let chosen = rows.firstIndex { $0.name == place.selected } ?? 0
        // The chosen row stays on the screen.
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

    private func footer(_ figures: TopFigures) -> TopLine {
        if isTyping { return TopLine("/\(filter)_", .strong) }
        if let complaint { return TopLine(complaint, .bad) }
        if detail != nil { return TopLine("up, down scroll   Esc back   q quit", .faint) }
        var line = TopLine()
        if isPaused { line.add("paused; Space resumes   ", .doubtful) }
        if !filter.isEmpty { line.add("only \"\(filter)\"; Esc shows all   ", .doubtful) }
        if view != .tubes, view != .gathers, let gap = figures.gaps.first { line.add(gap + "   ", .doubtful) }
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

        /// The escape sequence's numbers; without colours only those that change no colour.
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
    /// With blanks behind the text, or with `atRight` false before it.
    fileprivate func padded(to width: Int, atRight: Bool = true) -> String {
        let blanks = String(repeating: " ", count: max(0, width - count))
        return atRight ? self + blanks : blanks + self
    }
}
