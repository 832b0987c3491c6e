// What the leaves of scatter jobs have used and reserved. Each node adds up its own leaves as they end.
import Model
import Pods
import Wire

/// The sum over some leaves. A figure is nil if it is unknown for one of them.
struct JobUsage: Hashable, Sendable {
    private(set) var leaves: Int = 0
    private(set) var leafSeconds: Double = 0
    private(set) var cpuSeconds: Double? = 0
    private(set) var reservedCoreSeconds: Double = 0
    /// Of the largest leaf.
    private(set) var peakMemoryBytes: Double? = 0
    private(set) var reservedMemoryBytes: Double = 0

    init() {}

    init(leaf: UsageCounters, seconds: Double, reserved: ResourceAmounts) {
        leaves = 1
        leafSeconds = seconds
        cpuSeconds = leaf.cpuSeconds
        reservedCoreSeconds = cores(reserved.cpuMilli) * seconds
        peakMemoryBytes = leaf.peakMemoryBytes.map { Double($0) }
        reservedMemoryBytes = Double(reserved.memoryBytes)
    }

    mutating func add(_ other: JobUsage) {
        leaves += other.leaves
        leafSeconds += other.leafSeconds
        cpuSeconds = cpuSeconds.flatMap { own in other.cpuSeconds.map { own + $0 } }
        reservedCoreSeconds += other.reservedCoreSeconds
        peakMemoryBytes = peakMemoryBytes.flatMap { own in other.peakMemoryBytes.map { max(own, $0) } }
        reservedMemoryBytes = max(reservedMemoryBytes, other.reservedMemoryBytes)
    }

    /// The form in which nodes store and exchange it.
    var sums: JSONValue {
        [
            JSONValue(leaves), JSONValue(figure: leafSeconds), JSONValue(figure: cpuSeconds),
            JSONValue(figure: reservedCoreSeconds), JSONValue(figure: peakMemoryBytes),
            JSONValue(figure: reservedMemoryBytes),
        ]
    }

    init?(sums: JSONValue?) {
        let values: [Double?] = (sums?.arrayValue ?? []).map(\.doubleValue)
        guard values.count >= 6, values.allSatisfy({ (0..<1e15).contains($0 ?? 0) }) else { return nil }
        leaves = Int(values[0] ?? 0)
        leafSeconds = values[1] ?? 0
        cpuSeconds = values[2]
        reservedCoreSeconds = values[3] ?? 0
        peakMemoryBytes = values[4]
        reservedMemoryBytes = values[5] ?? 0
    }

    /// The figures for clients. Cores are averages for one leaf.
    var members: [JSONValue.Member] {
        func share(_ part: Double?, of whole: Double) -> JSONValue {
            JSONValue(figure: whole > 0 ? part.map { $0 / whole } : nil)
        }
        let cpu: Double? = leaves > 0 ? cpuSeconds : nil
        let peak: Double? = leaves > 0 ? peakMemoryBytes : nil
        return [
            .init("leaves", JSONValue(leaves)), .init("leafSeconds", JSONValue(figure: leafSeconds)),
            .init("cpuSeconds", JSONValue(figure: cpu)), .init("cores", share(cpu, of: leafSeconds)),
            .init("reservedCores", share(reservedCoreSeconds > 0 ? reservedCoreSeconds : nil, of: leafSeconds)),
            .init("cpuShare", share(cpu, of: reservedCoreSeconds)),
            .init("peakMemoryBytes", JSONValue(count: peak.map { Int($0) })),
            .init("reservedMemoryBytes", JSONValue(count: reservedMemoryBytes > 0 ? Int(reservedMemoryBytes) : nil)),
            .init("memoryShare", share(peak, of: reservedMemoryBytes)),
        ]
    }
}

/// The sums of a node's ended leaves for its latest jobs, by the key of the job.
struct JobUsageLedger: Sendable {
    static let limit: Int = 2_000

    /// The job that has changed last stands last.
    private var entries: [(key: UInt64, usage: JobUsage)] = []

    subscript(key: UInt64) -> JobUsage? { entries.last { $0.key == key }?.usage }

    mutating func add(_ leaf: JobUsage, to key: UInt64) {
        var usage: JobUsage = entries.lastIndex { $0.key == key }.map { entries.remove(at: $0).usage } ?? JobUsage()
        usage.add(leaf)
        entries.append((key, usage))
        if entries.count > JobUsageLedger.limit { entries.removeFirst() }
    }

    /// Each line is `KEY SUMS`.
    var text: String { entries.map { "\($0.key) \($0.usage.sums.text())\n" }.joined() }

    /// Leaves out damaged lines. The usage of their jobs is then reported as unknown.
    init(text: String = "") {
        entries = text.split(separator: "\n").suffix(JobUsageLedger.limit).compactMap { line in
            let key: Substring = line.prefix { $0 != " " }
            let usage: JobUsage? = JobUsage(sums: try? JSONValue(parsing: line.dropFirst(key.count).utf8))
            return UInt64(key).flatMap { key in usage.map { (key, $0) } }
        }
    }
}
