// The statistics and tables of `coterie top`, computed from the documents that each refresh fetches.
import CommandKit
import Model
import Wire

struct TopTable {
    struct Row {
        /// The name of the member, tube, job or pod, by which the row is found again when the order changes.
        var name: String
        var cells: [TopCell]
    }
    var titles: [String]
    var rows: [Row] = []
}

enum TopView: Int, CaseIterable {
    case members, tubes, gathers, pods, shards

    var title: String {
        switch self {
        case .members: "Members"
        case .tubes: "Tubes"
        case .gathers: "Gathers"
        case .pods: "Pods"
        case .shards: "Shards"
        }
    }
}

/// The documents that one refresh fetches.
struct TopDocuments {
    var status: JSONValue
    var members: JSONValue
    var metrics: JSONValue
    var gathers: JSONValue
    var pods: JSONValue
    var usage: ClusterUsage
}

struct TopStatistics {
    private static let graphWidth = 12

    /// Whether the terminal can show block characters.
    let hasBlocks: Bool
    private(set) var tables: [TopView: TopTable] = [:]
    private(set) var status = JSONValue.null
    private(set) var puts = Rate()
    private(set) var deletes = Rate()
    private(set) var ready = TopHistory()
    private(set) var reserved = TopHistory()
    /// The share of one core that the answering node's event loop uses.
    private(set) var load = Rate()
    private(set) var memory = 0.0
    /// Sentences that say whose resource usage is unknown, and why.
    private(set) var gaps: [String] = []
    private var tubePuts: [String: Rate] = [:]
    private var tubeDeletes: [String: Rate] = [:]
    private var shards: [String: WorkRate] = [:]
    private var roundTrips: [String: TopHistory] = [:]

    init(hasBlocks: Bool) { self.hasBlocks = hasBlocks }

    mutating func update(_ documents: TopDocuments, at time: MonotonicTime) {
        status = documents.status
        let metrics = documents.metrics
        puts.count(metrics["queue"]?["puts"]?.doubleValue ?? 0, at: time)
        deletes.count(metrics.list("tubes").reduce(0) { $0 + ($1["deletes"]?.doubleValue ?? 0) }, at: time)
        ready.add(status["queues"]?["ready"]?.doubleValue ?? 0)
        reserved.add(status["queues"]?["reserved"]?.doubleValue ?? 0)
        load.count(metrics["turnSeconds"]?["sum"]?.doubleValue ?? 0, at: time)
        memory = metrics["residentBytes"]?.doubleValue ?? 0
        let pods = documents.pods.list("items").map(PodRow.init(document:))
        tables[.members] = members(documents.members.list("members"), pods, documents.usage)
        tables[.tubes] = tubes(metrics.list("tubes"), at: time)
        tables[.gathers] = gathers(documents.gathers.list("gathers"), at: time)
        tables[.pods] = TopStatistics.table(of: pods, documents.usage)
        tables[.shards] = TopStatistics.table(ofShards: documents.usage.shards)
        gaps = documents.usage.gaps
    }

    private mutating func members(_ members: [JSONValue], _ pods: [PodRow], _ usage: ClusterUsage) -> TopTable {
        var counts: [String: Int] = [:]
        for pod in pods where pod.status["phase"] == "Running" { counts[pod.node, default: 0] += 1 }
        var table = TopTable(
            titles: ["NAME", "STATE", "ROLE", "PODS"] + UsageText.nodeTitles + [
                "RTT", "", "ADDRESS", "VERSION", "TAGS",
            ])
        var seen: [String: TopHistory] = [:]
        for member in members {
            let id = member.string("id")
            let name = member.string("name")
            let trip = member["rttMilliseconds"]?.doubleValue
            var trips = roundTrips[id] ?? TopHistory()
            trips.add(trip ?? 0)
            seen[id] = trips
            let role = member.string("role")
            let isImpaired: Bool = ["unhealthy", "recovering"].contains(member.string("condition"))
            let state =
                member.string(isImpaired ? "condition" : "state")
                + (member["cordoned"] == .bool(true) ? ",cordoned" : "")
            table.rows.append(
                .init(
                    name: name,
                    cells: [
                        .words(name), .state(state), .words(role, role == "leader" ? .good : .plain),
                        .number(Double(counts[name] ?? 0)),
                    ] + UsageText.cells(ofNode: usage.node(name)) + [
                        trip.map { TopCell(text: "\(fixed($0, digits: 2))ms", value: $0) } ?? .words("-", .faint),
                        .words(trips.graph(TopStatistics.graphWidth, blocks: hasBlocks), .faint),
                        .words(member.string("address")), .words(member.string("version")),
                        .words(member["tags"]?.objectValue?.isEmpty ?? true ? "-" : member.cell("tags"), .faint),
                    ]))
        }
        roundTrips = seen
        return table
    }

    private mutating func tubes(_ tubes: [JSONValue], at time: MonotonicTime) -> TopTable {
        var table = TopTable(
            titles: ["NAME", "READY", "RESERVED", "DELAYED", "BURIED", "PUT/s", "", "DONE/s", "NEXT WAITS"])
        var (puts, deletes): ([String: Rate], [String: Rate]) = ([:], [:])
        for tube in tubes {
            // The last entry has no name: it is the sum of all tubes that are not listed.
            let name = tube["name"]?.stringValue ?? ""
            var (put, done) = (tubePuts[name] ?? Rate(), tubeDeletes[name] ?? Rate())
            put.count(tube["puts"]?.doubleValue ?? 0, at: time)
            done.count(tube["deletes"]?.doubleValue ?? 0, at: time)
            (puts[name], deletes[name]) = (put, done)
            func count(_ key: String) -> Double { tube[key]?.doubleValue ?? 0 }
            let jobs = ["ready", "reserved", "delayed", "buried"].reduce(0) { $0 + count($1) }
            guard jobs > 0 || !name.isEmpty && (put.history.values + done.history.values).contains(where: { $0 > 0 })
            else { continue }
            let age = tube["nextJobAgeSeconds"]?.doubleValue
            table.rows.append(
                .init(
                    name: name,
                    cells: [
                        name.isEmpty ? .words("(all others)", .faint) : .words(name), .number(count("ready")),
                        .number(count("reserved")), .number(count("delayed")), .number(count("buried"), .bad),
                        .number(put.perSecond),
                        .words(put.history.graph(TopStatistics.graphWidth, blocks: hasBlocks), .faint),
                        .number(done.perSecond),
                        age.map { TopCell(text: CommandKit.age(milliseconds: Int64($0 * 1_000)), value: $0) }
                            ?? .words("-", .faint),
                    ]))
        }
        (tubePuts, tubeDeletes) = (puts, deletes)
        return table
    }

    private mutating func gathers(_ gathers: [JSONValue], at time: MonotonicTime) -> TopTable {
        var table = TopTable(titles: ["ID", "STATE", "DONE", "", "RATE", "LEFT", "RUNNING", "FAILED", "RETRIED"])
        var rates: [String: WorkRate] = [:]
        for gather in gathers.reversed() {
            let id = gather.string("id")
            let counts = gather["shards"] ?? .null
            let total = Double(counts.int("total"))
            let failed = counts.int("failed") + counts.int("timedOut")
            let done = Double(counts.int("successful") + failed + counts.int("cancelled"))
            let isRunning = gather["state"] == "running"
            var rate = shards[id] ?? WorkRate(now: time)
            if isRunning {
                rate.add(done: UInt64(done), now: time)
                rates[id] = rate
            }
            table.rows.append(
                .init(
                    name: id,
                    cells: [
                        .words(id), .state(GatherText.state(of: gather)),
                        TopCell(text: "\(Int(done))/\(Int(total))", value: done),
                        .words(bar(total > 0 ? done / total : 0)),
                        .words(isRunning ? rate.text ?? "-" : "-"),
                        .words(isRunning ? rate.timeLeft(for: UInt64(max(0, total - done))) ?? "-" : "-"),
                        .number(Double(counts.int("running"))), .number(Double(failed), .bad),
                        .number(Double(gather.int("retried")), .doubtful),
                    ]))
        }
        shards = rates
        return table
    }

    private func bar(_ share: Double) -> String {
        let full = Int(share * Double(TopStatistics.graphWidth))
        return String(repeating: hasBlocks ? "█" : "#", count: full)
            + String(repeating: hasBlocks ? "░" : ".", count: TopStatistics.graphWidth - full)
    }

    private static func table(of pods: [PodRow], _ usage: ClusterUsage) -> TopTable {
        var table = TopTable(
            titles: ["NAME", "STATUS", "READY", "RESTARTS"] + UsageText.titles + ["NODE", "AGE", "OWNER", "REASON"])
        for pod in pods {
            table.rows.append(
                .init(
                    name: pod.name,
                    cells: [
                        .words(pod.name), .state(pod.state), .words(pod.ready),
                        .number(Double(pod.restarts), .doubtful),
                    ] + UsageText.cells(usage.pod(pod)) + [
                        .words(pod.node), .words(pod.age),
                        .words(pod.owner.map { "\($0.kind)/\($0.name)" } ?? "-", .faint), .words(pod.reason),
                    ]))
        }
        return table
    }

    /// The table of running shards. Each row is named after the shard's pod, so that its details are those of the pod.
    private static func table(ofShards shards: [JSONValue]) -> TopTable {
        let rows: [TopTable.Row] = shards.map { pod in
            let number = TopCell(text: pod.cell("shard"), value: pod["shard"]?.doubleValue)
            let place: [TopCell] = [.words(pod.string("node")), .words(pod.string("name"), .faint)]
            return TopTable.Row(
                name: pod.string("name"), cells: [.words(pod.string("gather")), number] + UsageText.cells(pod) + place)
        }
        return TopTable(titles: ["GATHER", "SHARD"] + UsageText.titles + ["NODE", "POD"], rows: rows)
    }
}
