// The last hour of this node's CPU and memory and of the cluster's queues, for the console's charts. It is kept in memory only.
import Model
import Queues
import Wire

package struct UsageHistory {
    package static let interval: TimeSpan = .seconds(10)
    static let length: Int = 360

    private struct Tubes {
        /// The statistics of individual tubes, by name. Holds at most `NamedTubes.limit` tubes.
        var named: [String: TubeStatistics]
        var total: TubeStatistics
    }

    private static var counters: [(name: String, value: WritableKeyPath<TubeStatistics, UInt64>)] {
        [
            ("ready", \.ready), ("reserved", \.reserved), ("delayed", \.delayed), ("buried", \.buried),
            ("puts", \.puts), ("deletes", \.deletes),
        ]
    }

    private var node: FIFO<(at: MonotonicTime, value: [JSONValue])> = FIFO()
    private var queues: FIFO<(at: MonotonicTime, value: Tubes)> = FIFO()

    package init() {}

    package mutating func add(cpu: Double?, memoryBytes: UInt64?, at now: MonotonicTime) {
        node.append((now, [JSONValue(statistic: cpu), JSONValue(count: memoryBytes)]))
        if node.count > UsageHistory.length { _ = node.popFirst() }
    }

    package mutating func add(named: [(String, TubeStatistics)], others: TubeStatistics, at now: MonotonicTime) {
        var total: TubeStatistics = others
        for (_, counter) in UsageHistory.counters {
            for (_, tube) in named { total[keyPath: counter] &+= tube[keyPath: counter] }
        }
        queues.append((now, Tubes(named: Dictionary(named) { $1 }, total: total)))
        if queues.count > UsageHistory.length { _ = queues.popFirst() }
    }

    /// This node's history as a table. Each row has the age of its reading instead of a timestamp, so that the clocks
    /// of node and client need not agree.
    package func nodeMembers(now: MonotonicTime) -> JSONMembers {
        JSONMembers.pairs([
            "columns": ["ageMilliseconds", "cpu", "memoryBytes"],
            "rows": .array(
                (0..<node.count).map { .array([JSONValue((now - node[$0].at).milliseconds)] + node[$0].value) }),
        ])
    }

    /// - Parameter name: if given, the document has only this queue, and no total.
    package func queueDocument(_ name: String?, now: MonotonicTime) -> JSONValue {
        let counters = UsageHistory.counters
        var total: [JSONValue] = []
        var tubes: [String: [JSONValue]] = [:]
        // Queues appear and disappear over time, so only those of the latest reading are listed.
        let names: [String] =
            name.map { [$0] } ?? (queues.isEmpty ? [] : queues[queues.count - 1].value.named.keys.sorted())
        for (at, reading) in (0..<queues.count).map({ queues[$0] }) {
            func row(_ tube: TubeStatistics) -> JSONValue {
                .array([JSONValue((now - at).milliseconds)] + counters.map { JSONValue(tube[keyPath: $0.value]) })
            }
            total.append(row(reading.total))
            for name in names { if let tube = reading.named[name] { tubes[name, default: []].append(row(tube)) } }
        }
        return [
            "columns": .array(["ageMilliseconds"] + counters.map { .string($0.name) }),
            "total": name == nil ? .array(total) : .null,
            "tubes": .array(names.map { ["name": .string($0), "rows": .array(tubes[$0] ?? [])] }),
        ]
    }
}
