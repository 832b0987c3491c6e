// How a built-in container tells its node that its work does not progress. The node shows that in the pod's status and
// in the list of problems. Outside a pod of a Coterie node, such as on Kubernetes, nothing is reported.
import Client
import EventLoop
import Model
import Protocol

/// What keeps a container's work from progressing at present, with a text for people. Empty while all is well.
public typealias ActiveNotices = [ContainerNotice.Kind: String]

/// A container whose ``activeNotices`` a ``ProgressReporter`` reads once a second, so that reporting adds no cost to
/// the container's work.
public protocol ProgressSource: AnyObject {
    var activeNotices: ActiveNotices { get }
    /// The container's request statistics. Only the root of a standing service (a scatter-gather whose shards keep
    /// running and answer requests) has them.
    var traffic: ServiceTraffic? { get }
    /// What the container has done with its input. The node decides from that whether a flow is in trouble.
    var flows: [FlowAccount] { get }
    /// The pause between the heartbeats that the node expects; nil if it expects none.
    var heartbeatInterval: TimeSpan? { get }
}

extension ProgressSource {
    public var activeNotices: ActiveNotices { [:] }
    public var traffic: ServiceTraffic? { nil }
    public var flows: [FlowAccount] { [] }
    public var heartbeatInterval: TimeSpan? { nil }
}

/// Decides what to tell the node, and when. No I/O.
struct NoticeSchedule {
    /// A connection that is missing for less than this is part of an ordinary start, rollout or failover.
    static let connectionTimeout: TimeSpan = .seconds(60)

    private var began: [ContainerNotice.Kind: MonotonicTime] = [:]
    private var told: [ContainerNotice.Kind: MonotonicTime] = [:]

    /// How long a notice must be active before it is sent. Most kinds have no delay, because the container has already
    /// waited before raising them.
    private static func timeout(for kind: ContainerNotice.Kind) -> TimeSpan {
        switch kind {
        case .noMaster, .cannotWork, .cannotCampaign: connectionTimeout
        case .cannotShip: .seconds(10)
        default: .zero
        }
    }

    /// Returns the notices to send now, given those that are active. A notice with an empty text tells the node that
    /// the problem has ended.
    mutating func due(_ present: ActiveNotices, now: MonotonicTime) -> ActiveNotices {
        var due: ActiveNotices = [:]
        for kind in began.keys where present[kind] == nil {
            began[kind] = nil
            if told.removeValue(forKey: kind) != nil { due[kind] = "" }
        }
        for (kind, text) in present {
            let since: MonotonicTime = began[kind] ?? now
            began[kind] = since
            guard now >= told[kind].map({ $0 + ContainerNotice.repeatInterval }) ?? since + Self.timeout(for: kind)
            else { continue }
            told[kind] = now
            due[kind] = text.isEmpty ? kind.text : text.clipped(ContainerNotice.textBytes)
        }
        return due
    }
}

public final class ProgressReporter {
    private let loop: EventLoop
    private let source: any ProgressSource
    private let place: ClusterPlace
    private let container: String
    private let timer: LoopTimer
    private var schedule: NoticeSchedule = NoticeSchedule()
    private var lastTraffic: MonotonicTime?
    private var nextFlows: MonotonicTime = .zero
    private var nextHeartbeat: MonotonicTime = .zero
    /// The client for the pod's node, created for the first report.
    private var node: ClusterClient?

    /// Starts to report. Nil where there is no node to tell.
    public init?(loop: EventLoop, source: any ProgressSource) {
        guard environmentVariable("COTERIE_ADDRESS")?.hasSuffix("/pod.sock") == true,
            let place = try? ClusterPlace.named(), let container = environmentVariable("COTERIE_CONTAINER")
        else { return nil }
        self.loop = loop
        self.source = source
        self.place = place
        self.container = container
        timer = LoopTimer(loop: loop)
        timer.start(every: .seconds(1)) { [weak self] in self?.report() }
    }

    public func close() {
        timer.close()
        node.take()?.close()
    }

    private func report() {
        if let interval = source.heartbeatInterval, loop.now >= nextHeartbeat {
            nextHeartbeat = loop.now + interval
            send(.ownHeartbeat)
        }
        for (kind, text) in schedule.due(source.activeNotices, now: loop.now) {
            send(.notice(container: container, kind, text: text))
        }
        if loop.now >= nextFlows {
            for account in source.flows where !account.isUnused {
                nextFlows = loop.now + FlowAccount.interval
                send(.ownFlow(container: container, account))
            }
        }
        guard let traffic = source.traffic else { return }
        let interval: TimeSpan = traffic.requests > 0 ? ServiceTraffic.interval : ContainerNotice.repeatInterval
        guard lastTraffic.map({ loop.now - $0 >= interval }) ?? true else { return }
        lastTraffic = loop.now
        send(.ownTraffic(traffic))
    }

    /// Sends a report and ignores failures. A lost report does no harm, because active notices are repeated, and the
    /// node drops notices that are no longer repeated.
    private func send(_ query: Query) {
        let timeout: TimeSpan = ContainerNotice.repeatInterval
        node =
            node
            ?? ClusterClient(loop: loop, endpoints: place.addresses, key: nil, origin: place.origin, timeout: timeout)
        node?.query(query, deadline: timeout) { _ in }
    }
}
