// How a supplied container tells its node that its work does not progress. The node shows that in the pod's status and in the list of
// problems. Outside a pod of a Coterie node, such as on Kubernetes, nothing is reported.
import Client
import EventLoop
import Model
import Protocol

/// What keeps a container's work from progressing at present, with a text for people. Empty while all is well.
public typealias Hindrances = [ContainerNotice.Kind: String]

/// A container whose ``hindrances`` a ``ProgressReporter`` reads once a second, so that its work pays nothing for the reports.
public protocol ProgressSource: AnyObject {
    var hindrances: Hindrances { get }
    /// Only the root of a standing service has it.
    var traffic: ServiceTraffic? { get }
}

extension ProgressSource {
    public var traffic: ServiceTraffic? { nil }
}

/// Decides what to tell the node, and when. No I/O.
struct NoticeSchedule {
    /// A connection that is missing for less than this is part of an ordinary start, rollout or failover.
    static let connectionPatience: TimeSpan = .seconds(60)

    private var began: [ContainerNotice.Kind: MonotonicTime] = [:]
    private var told: [ContainerNotice.Kind: MonotonicTime] = [:]

    /// How long a hindrance must last before it is told. For most kinds, the container has weighed the time already.
    private static func patience(for kind: ContainerNotice.Kind) -> TimeSpan {
        switch kind {
        case .noMaster, .cannotWork, .cannotCampaign: connectionPatience
        case .cannotShip: .seconds(10)
        default: .zero
        }
    }

    /// The notices to send now. An empty text withdraws one.
    mutating func due(_ present: Hindrances, now: MonotonicTime) -> Hindrances {
        var due: Hindrances = [:]
        for kind in began.keys where present[kind] == nil {
            began[kind] = nil
            if told.removeValue(forKey: kind) != nil { due[kind] = "" }
        }
        for (kind, text) in present {
            let since: MonotonicTime = began[kind] ?? now
            began[kind] = since
            guard now >= told[kind].map({ $0 + ContainerNotice.repeatInterval }) ?? since + Self.patience(for: kind)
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
    /// Connects with the first report.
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
        for (kind, text) in schedule.due(source.hindrances, now: loop.now) {
            send(.notice(container: container, kind, text: text))
        }
        guard let traffic = source.traffic else { return }
        let interval: TimeSpan = traffic.requests > 0 ? ServiceTraffic.interval : ContainerNotice.repeatInterval
        guard lastTraffic.map({ loop.now - $0 >= interval }) ?? true else { return }
        lastTraffic = loop.now
        send(.ownTraffic(traffic))
    }

    /// A lost report needs no answer: notices are repeated, and the node forgets those that are not.
    private func send(_ query: Query) {
        let timeout: TimeSpan = ContainerNotice.repeatInterval
        node =
            node
            ?? ClusterClient(loop: loop, endpoints: place.addresses, key: nil, origin: place.origin, timeout: timeout)
        node?.query(query, deadline: timeout) { _ in }
    }
}
