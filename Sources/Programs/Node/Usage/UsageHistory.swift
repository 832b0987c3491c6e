// The last hour of this node's CPU and memory and of the cluster's queues, for the console's charts. It is kept in memory only.
import Model
import Queues
import Wire

struct UsageHistory {
    static let interval: TimeSpan = .seconds(10)
    static let length: Int = 360

    private struct Tubes {
        /// At most `NamedTubes.limit`.
        var named: [String: TubeFigures]
        var total: TubeFigures
    }

    private static var counters: [(name: String, value: WritableKeyPath<TubeFigures, UInt64>)] {
        [
            ("ready", \.ready), ("reserved", \.reserved), ("delayed", \.delayed), ("buried", \.buried),
            ("puts", \.puts), ("deletes", \.deletes),
        ]
    }

    private var node: FIFO<(at: MonotonicTime, value: [JSONValue])> = FIFO()
    private var queues: FIFO<(at: MonotonicTime, value: Tubes)> = FIFO()

    mutating func add(cpu: Double?, memoryBytes: UInt64?, at now: MonotonicTime) {
        node.append((now, [JSONValue(figure: cpu), JSONValue(count: memoryBytes)]))
        if node.count > UsageHistory.length { _ = node.popFirst() }
    }

    mutating func add(named: [(String, TubeFigures)], others: TubeFigures, at now: MonotonicTime) {
        var total: TubeFigures = others
        for (_, counter) in UsageHistory.counters {
            for (_, tube) in named { total[keyPath: counter] &+= tube[keyPath: counter] }
        }
        queues.append((now, Tubes(named: Dictionary(named) { $1 }, total: total)))
        if queues.count > UsageHistory.length { _ = queues.popFirst() }
    }

    /// Each row begins with its age, so that no clocks need to agree.
    func nodeMembers(now: MonotonicTime) -> [JSONValue.Member] {
        [
            .init("columns", ["ageMilliseconds", "cpu", "memoryBytes"]),
            .init(
                "rows",
                .array((0..<node.count).map { .array([JSONValue((now - node[$0].at).milliseconds)] + node[$0].value) })),
        ]
    }

    /// - Parameter name: only this queue, and then without the total.
    func queueDocument(_ name: String?, now: MonotonicTime) -> JSONValue {
        let counters = UsageHistory.counters
        var total: [JSONValue] = []
        var tubes: [String: [JSONValue]] = [:]
        // Names come and go, so only those of the last reading are listed.
        let names: [String] =
            name.map { [$0] } ?? (queues.isEmpty ? [] : queues[queues.count - 1].value.named.keys.sorted())
        for (at, reading) in (0..<queues.count).map({ queues[$0] }) {
            func row(_ tube: TubeFigures) -> JSONValue {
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
