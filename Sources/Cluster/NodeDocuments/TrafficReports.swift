// The rate, latency and missing shards of standing services (long-running scatter-gather services), from the last
// report of each root pod. The reports are kept in this node's memory, and are not part of the replicated state.
import Model
import NodeCore
import Protocol
import Scheduling
import Wire

public struct TrafficReports: Sendable {
    /// How long a report stays valid. Even an idle root reports every ten seconds.
    private static let life: TimeSpan = .seconds(25)

    /// The last report of each root, by the name of the root's pod.
    private var reports: [String: (traffic: ServiceTraffic, at: MonotonicTime)] = [:]

    public init() {}

    subscript(pod: String) -> ServiceTraffic? { reports[pod]?.traffic }

    public mutating func add(_ traffic: ServiceTraffic, of pod: String, now: MonotonicTime) {
        if reports[pod] == nil { forgetOld(now: now) }
        reports[pod] = (traffic, now)
    }

    public mutating func forgetOld(now: MonotonicTime) {
        reports = reports.filter { now - $1.at < TrafficReports.life }
    }

    /// The reports in the form in which one node sends them to another.
    public var document: JSONValue {
        .object(reports.sorted { $0.key < $1.key }.map { .init($0, $1.traffic.document) })
    }

    public mutating func add(document: JSONValue, now: MonotonicTime) {
        for member in document.objectValue ?? [] {
            if let traffic = ServiceTraffic(document: member.value) { add(traffic, of: member.key, now: now) }
        }
    }

    /// The statistics of one service, whose running roots are these pods.
    func summary(of service: String, roots: [String]) -> JSONValue {
        let known: [ServiceTraffic] = roots.compactMap { self[$0] }
        var sum = ServiceTraffic()
        var rate: Double = 0
        for traffic in known {
            sum.add(traffic)
            rate += Double(traffic.requests) * 1_000 / Double(max(traffic.milliseconds, 1_000))
        }
        func latency(_ percentile: Int) -> JSONValue {
            sum.latency(percentile: percentile).map { .double(Double($0.nanoseconds / 1_000) / 1_000) } ?? .null
        }
        return [
            "name": .string(service), "roots": JSONValue(roots.count), "reportingRoots": JSONValue(known.count),
            "requests": JSONValue(sum.requests), "requestsPerSecond": .double((rate * 100).rounded() / 100),
            "partial": JSONValue(sum.partial), "failed": JSONValue(sum.failed),
            "p50Milliseconds": latency(50), "p99Milliseconds": latency(99),
            "missingShards": .array(sum.mostMissed.map { ["shard": JSONValue($0), "answers": JSONValue($1)] }),
        ]
    }
}

extension NodeCore {
    private var runningRoots: [PodRecord] {
        state.scheduling.unparkedPods.filter {
            $0.spec.labels[StandingLabels.role] == "root" && $0.status.phase == .running
        }
    }

    public var otherNodesWithRoots: [SocketAddress] {
        let nodes: Set<NodeID> = Set(runningRoots.compactMap(\.node))
        return membership.members.filter { nodes.contains($0.id) && $0.id != options.id && $0.state.isPresent }.map(
            \.address)
    }

    /// `{"items":[…]}`, with an item for the Service of each standing service.
    public func trafficDocument(_ reports: TrafficReports) -> JSONValue {
        let roots: [PodRecord] = runningRoots
        let services: [ServiceSpec] = state.scheduling.services.map(\.spec)
            .filter { $0.selector[StandingLabels.role] == "root" }
        let items: [JSONValue] = services.map { service in
            reports.summary(of: service.name, roots: roots.filter { service.selects($0.spec) }.map(\.name))
        }
        return ["items": .array(items)]
    }
}
