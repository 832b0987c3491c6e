// What the leaves of scatter jobs have used and reserved. Each node adds up its own leaves as they end.
import Model
import Pods
import Wire

/// The sum over some leaves. A statistic is nil if it is unknown for one of them.
package struct JobUsage: Hashable, Sendable {
    package private(set) var leaves: Int = 0
    private(set) var leafSeconds: Double = 0
    package private(set) var cpuSeconds: Double? = 0
    private(set) var reservedCoreSeconds: Double = 0
    /// The highest peak memory of any one leaf.
    private(set) var peakMemoryBytes: Double? = 0
    private(set) var reservedMemoryBytes: Double = 0

    package init() {}

    package init(leaf: UsageCounters, seconds: Double, reserved: ResourceAmounts) {
        leaves = 1
        leafSeconds = seconds
        cpuSeconds = leaf.cpuSeconds
        reservedCoreSeconds = cores(reserved.cpuMilli) * seconds
        peakMemoryBytes = leaf.peakMemoryBytes.map { Double($0) }
        reservedMemoryBytes = Double(reserved.memoryBytes)
    }

    package mutating func add(_ other: JobUsage) {
        leaves += other.leaves
        leafSeconds += other.leafSeconds
        cpuSeconds = cpuSeconds.flatMap { own in other.cpuSeconds.map { own + $0 } }
        reservedCoreSeconds += other.reservedCoreSeconds
        peakMemoryBytes = peakMemoryBytes.flatMap { own in other.peakMemoryBytes.map { max(own, $0) } }
        reservedMemoryBytes = max(reservedMemoryBytes, other.reservedMemoryBytes)
    }

    /// The sums as a JSON array, the form in which nodes store and exchange them.
    package var sums: JSONValue {
        [
            JSONValue(leaves), JSONValue(statistic: leafSeconds), JSONValue(statistic: cpuSeconds),
            JSONValue(statistic: reservedCoreSeconds), JSONValue(statistic: peakMemoryBytes),
            JSONValue(statistic: reservedMemoryBytes),
        ]
    }

    package init?(sums: JSONValue?) {
        let values: [Double?] = (sums?.arrayValue ?? []).map(\.doubleValue)
        guard values.count >= 6, values.allSatisfy({ (0..<1e15).contains($0 ?? 0) }) else { return nil }
        leaves = Int(values[0] ?? 0)
        leafSeconds = values[1] ?? 0
        cpuSeconds = values[2]
        reservedCoreSeconds = values[3] ?? 0
        peakMemoryBytes = values[4]
        reservedMemoryBytes = values[5] ?? 0
    }

    /// The usage as JSON members for clients. The numbers of cores are averages for one leaf.
    package var members: JSONMembers {
        func share(_ part: Double?, of whole: Double) -> JSONValue {
            JSONValue(statistic: whole > 0 ? part.map { $0 / whole } : nil)
        }
        let cpu: Double? = leaves > 0 ? cpuSeconds : nil
        let peak: Double? = leaves > 0 ? peakMemoryBytes : nil
        return .pairs([
            "leaves": JSONValue(leaves), "leafSeconds": JSONValue(statistic: leafSeconds),
            "cpuSeconds": JSONValue(statistic: cpu), "cores": share(cpu, of: leafSeconds),
            "reservedCores": share(reservedCoreSeconds > 0 ? reservedCoreSeconds : nil, of: leafSeconds),
            "cpuShare": share(cpu, of: reservedCoreSeconds), "peakMemoryBytes": JSONValue(count: peak.map { Int($0) }),
            "reservedMemoryBytes": JSONValue(count: reservedMemoryBytes > 0 ? Int(reservedMemoryBytes) : nil),
            "memoryShare": share(peak, of: reservedMemoryBytes),
        ])
    }
}

/// For each of the latest jobs, by the job's key: the total usage of its leaves that have ended on this node.
package struct JobUsageLedger: Sendable {
    static let limit: Int = 2_000

    /// Ordered by the time of the latest change, oldest first.
    private var entries: [(key: UInt64, usage: JobUsage)] = []

    package subscript(key: UInt64) -> JobUsage? { entries.last { $0.key == key }?.usage }

    package mutating func add(_ leaf: JobUsage, to key: UInt64) {
        var usage: JobUsage = entries.lastIndex { $0.key == key }.map { entries.remove(at: $0).usage } ?? JobUsage()
        usage.add(leaf)
        entries.append((key, usage))
        if entries.count > JobUsageLedger.limit { entries.removeFirst() }
    }

    /// Each line is `KEY SUMS`.
    package var text: String { entries.map { "\($0.key) \($0.usage.sums.text())\n" }.joined() }

    /// Leaves out damaged lines. The usage of their jobs is then reported as unknown.
    package init(text: String = "") {
        entries = text.split(separator: "\n").suffix(JobUsageLedger.limit).compactMap { line in
            let key: Substring = line.prefix { $0 != " " }
            let usage: JobUsage? = JobUsage(sums: try? JSONValue(parsing: line.dropFirst(key.count).utf8))
            return UInt64(key).flatMap { key in usage.map { (key, $0) } }
        }
    }
}
