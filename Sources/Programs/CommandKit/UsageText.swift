// Formats CPU use, memory use and throttling for `top`, `describe` and `gather show`. An unknown value is never shown
// as zero.
import Client
import Model
import Protocol
import Wire

/// The answer to a query for the present usage of nodes and their pods.
package struct ClusterUsage {
    package let nodes: [JSONValue]
    /// Why the whole query failed; nil if it succeeded.
    package let failure: String?
    private let pods: [[String]: JSONValue]

    package init(nodes: [JSONValue] = [], failure: String? = nil) {
        self.nodes = nodes
        self.failure = failure
        let all = nodes.flatMap { node in node.list("pods").map { ([node.string("name"), $0.string("name")], $0) } }
        pods = Dictionary(all) { $1 }
    }

    /// Queries the usage. Never throws, because the commands that show usage also work without it.
    package static func ask(_ client: ClusterClient, node: String? = nil) async -> ClusterUsage {
        do { return ClusterUsage(nodes: try await client.query(.usage(UsageQuery(node: node))).list("nodes")) } catch {
            return ClusterUsage(failure: error.message)
        }
    }

    /// Queries the usage for these pods. Sends no query if none of them runs, and asks a single node if that has them
    /// all.
    package static func ask(_ client: ClusterClient, about pods: [JSONValue]) async -> ClusterUsage {
        let nodes: Set<String> = Set(pods.map(PodRow.init(document:)).filter(\.mayUseResources).map(\.node))
        return nodes.isEmpty ? ClusterUsage() : await ask(client, node: nodes.count == 1 ? nodes.first : nil)
    }

    package func node(_ name: String) -> JSONValue {
        nodes.first { $0["name"] == .string(name) }
            ?? ["name": .string(name), "unknown": .string(failure ?? "it is no member of the cluster")]
    }

    /// The usage document of a pod; null for a pod without processes.
    package func pod(_ row: PodRow) -> JSONValue {
        if let pod = pods[[row.node, row.name]] { return pod }
        guard row.mayUseResources, let reason = node(row.node)["unknown"]?.stringValue else { return .null }
        return ["unknown": .string(failure ?? "\(row.node): \(reason)")]
    }

    /// The usage documents of the leaf pods that are running a shard.
    package var shards: [JSONValue] { nodes.flatMap { $0.list("pods") }.filter { $0["shard"] != nil } }

    /// Sentences that say whose usage is unknown, and why.
    package var gaps: [String] {
        failure.map { ["usage is unknown: \($0)"] }
            ?? nodes.compactMap { node in
                node["unknown"]?.stringValue.map { "the usage of \(node.string("name")) is unknown: \($0)" }
            }
    }
}

extension PodRow {
    fileprivate var mayUseResources: Bool {
        status["startTime"] != nil && !["Succeeded", "Failed"].contains(status.string("phase"))
            && !(document["spec"]?.string("nodeName") ?? "").isEmpty
    }
}

package enum UsageText {
    package static let titles: [String] = ["CPU", "MEMORY", "THROTTLED"]
    package static let nodeTitles: [String] = titles + ["CORES", "GPUS", "DISK FREE"]
    /// The keys of a scatter job's document that only nodes and root pods need, and that are hidden from people.
    private static let internalKeys: Set<String> = [
        "places", "placesWithRoom", "wantedPods", "podNodes", "leases", "graceMilliseconds", "hasHistory",
        "filesGivenAtMilliseconds",
    ]

    package static func cores(_ value: Double) -> String {
        value == value.rounded() && value > 0 ? fixed(value, digits: 0) : fixed(value, digits: 2)
    }

    package static func bytes(_ value: Double) -> String {
        let units: [String] = ["Ki", "Mi", "Gi", "Ti"]
        var scaled: Double = value / 1_024
        var unit: Int = 0
        while scaled >= 1_024, unit < units.count - 1 {
            scaled /= 1_024
            unit += 1
        }
        return fixed(scaled, digits: scaled < 10 ? 1 : 0) + units[unit]
    }

    private static func percent(_ share: Double) -> String { fixed(share * 100, digits: 0) + "%" }

    /// The cells under ``titles`` for a node, pod or container. Use and limit are written as `0.25/2`.
    package static func cells(_ usage: JSONValue) -> [TopCell] {
        guard !usage.isNull else { return titles.map { _ in .words("-", .faint) } }
        let isLimited: Bool = ([usage] + usage.list("containers")).contains { $0["cpuLimit"]?.doubleValue != nil }
        let isFree: Bool = usage["throttled"]?.doubleValue == nil && !isLimited && usage["unknown"]?.stringValue == nil
        var throttled: TopCell = isFree ? .words("-", .faint) : cell(usage["throttled"], percent)
        if throttled.value ?? 0 > 0 { throttled.style = .doubtful }
        return [
            cell(usage["cpu"], of: usage["cpuLimit"] ?? usage["machineCores"], cores),
            cell(usage["memoryBytes"], of: usage["memoryLimitBytes"] ?? usage["machineMemoryBytes"], bytes), throttled,
        ]
    }

    /// The cells under ``nodeTitles``.
    package static func cells(ofNode node: JSONValue) -> [TopCell] {
        cells(node) + [
            cell(node["cores"], cores), cell(node["gpus"]) { fixed($0, digits: 0) },
            cell(node["diskFreeBytes"], of: node["diskBytes"], bytes),
        ]
    }

    private static func cell(_ statistic: JSONValue?, of limit: JSONValue? = nil, _ text: (Double) -> String) -> TopCell
    {
        guard let value = statistic?.doubleValue else { return .words("unknown", .faint) }
        return TopCell(text: text(value) + (limit?.doubleValue.map { "/" + text($0) } ?? ""), value: value)
    }

    private static func table(_ titles: [String], _ rows: [[String]]) -> String {
        var table = Table(titles)
        for row in rows { table.add(row) }
        return rows.isEmpty ? "" : "\n" + table.text()
    }

    // MARK: - Blocks of text, each after an empty line

    package static func text(_ usage: ClusterUsage) -> String {
        table(["NODE"] + nodeTitles, usage.nodes.map { [$0.string("name")] + cells(ofNode: $0).map(\.text) })
            + usage.gaps.map { TerminalText.line($0) + "\n" }.joined()
            + text(ofPods: usage.nodes.flatMap { $0.list("pods") })
    }

    package static func text(ofPods pods: [JSONValue]) -> String {
        let hasShards: Bool = pods.contains { $0["shard"] != nil }
        return table(
            ["POD"] + titles + (hasShards ? ["SHARD"] : []),
            pods.map { [$0.string("name")] + cells($0).map(\.text) + (hasShards ? [$0.cell("shard")] : []) })
    }

    package static func text(ofPod usage: JSONValue) -> String {
        if let reason = usage["unknown"]?.stringValue { return "\nusage is unknown: \(reason)\n" }
        guard !usage.isNull else { return "" }
        let whole: String = usage["shard"] == nil ? "(pod)" : "(shard \(usage.cell("shard")))"
        return table(
            ["USAGE"] + titles,
            [[whole] + cells(usage).map(\.text)]
                + usage.list("containers").map { [$0.string("name")] + cells($0).map(\.text) })
    }

    // MARK: - Scatter jobs

    /// Adds `usage` to the document of a job.
    package static func adding(to gather: JSONValue, _ client: ClusterClient) async -> JSONValue {
        guard gather["durable"] != nil else { return gather }
        do {
            return gather.adding("usage", try await client.query(.usage(UsageQuery(.gather(gather.string("id"))))))
        } catch { return gather.adding("usage", ["unknown": [["node": .null, "reason": .string(error.message)]]]) }
    }

    /// The document of a job as YAML, with its usage in words.
    package static func text(ofGather gather: JSONValue) -> String {
        let shown: JSONValue = .object(
            (gather.objectValue ?? []).filter { !internalKeys.contains($0.key) && $0.key != "usage" })
        guard let usage = gather["usage"] else { return yamlText(shown) }
        var lines: JSONMembers = []
        if usage.int("leaves") > 0 {
            func line(_ used: String?, _ reserved: String?, _ share: String) -> JSONValue {
                guard let used else { return "unknown" }
                guard let reserved, let share = usage[share]?.doubleValue else {
                    return .string(used + ", none reserved")
                }
                return .string("\(used), \(percent(share)) of the \(reserved) reserved")
            }
            let cpu: String? = usage["cores"]?.doubleValue.map { "\(cores($0)) cores for each leaf on average" }
            let memory: String? = usage["peakMemoryBytes"]?.doubleValue.map { "at most \(bytes($0)) in one leaf" }
            lines.add([
                "cpu": line(cpu, usage["reservedCores"]?.doubleValue.map(cores), "cpuShare"),
                "memory": line(memory, usage["reservedMemoryBytes"]?.doubleValue.map(bytes), "memoryShare"),
            ])
        }
        let gaps: [JSONValue] = usage.list("unknown").map { gap in
            .string((gap["node"]?.stringValue.map { $0 + ": " } ?? "") + gap.string("reason"))
        }
        lines.items("unknown", gaps)
        return yamlText(shown.adding("usage", lines.isEmpty ? "no leaf has run" : .object(lines)))
            + text(ofPods: usage.list("shards"))
    }
}
