// Time series of the statistics in `coterie top`, and their small graphs.
import Model

/// The latest values of a statistic, one for each refresh.
struct TopHistory {
    private static let limit = 120
    private(set) var values: [Double] = []

    var last: Double { values.last ?? 0 }

    mutating func add(_ value: Double) {
        values.append(value)
        if values.count > TopHistory.limit { values.removeFirst() }
    }

    private static let blocks: [Character] = ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"]
    private static let letters: [Character] = [".", ":", "-", "=", "+", "*", "#", "@"]

    /// The newest values as a graph of this width, from 0 to the highest of them. Values of 0 are blank, so that a
    /// small value is distinguishable from zero.
    func graph(_ width: Int, blocks hasBlocks: Bool) -> String {
        let shown = values.suffix(width)
        let highest = shown.max() ?? 0
        let marks = hasBlocks ? TopHistory.blocks : TopHistory.letters
        let graph = shown.map { value -> Character in
            guard value > 0, highest > 0 else { return " " }
            return marks[min(marks.count - 1, Int(value / highest * Double(marks.count - 1) + 0.5))]
        }
        return String(repeating: " ", count: max(0, width - shown.count)) + String(graph)
    }
}

/// How fast a counter rises.
struct Rate {
    private var last: (time: MonotonicTime, total: Double)?
    private(set) var history = TopHistory()

    var perSecond: Double { history.last }

    /// Records the counter's total. If it has fallen, because the node restarted or another node answers, the rate
    /// counts as 0.
    mutating func count(_ total: Double, at time: MonotonicTime) {
        if let last, time > last.time { history.add(max(0, total - last.total) / (time - last.time).seconds) }
        last = (time, total)
    }
}
