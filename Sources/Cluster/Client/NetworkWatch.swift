// Applies a ``NetworkWait`` to the requests of one client. Confined to the event loop.
import EventLoop
import Model

final class NetworkWatch {
    /// What a request waits for, besides a network that is lost after the cluster has answered.
    enum Patience {
        /// A leader.
        case ofJob
        /// A leader, and the cluster's first answer.
        case ofWaitForJob
    }

    /// A tick that is this late shows that the process has stood still.
    private static let standstill: TimeSpan = .seconds(5)

    /// Whether all requests with the client's usual timeout wait, and not only those of a job that is under way.
    let coversAll: Bool
    /// Whether the client uses a local socket, and so can lose only the leader.
    let isLocal: Bool
    /// When the network or the leader was last found missing.
    private(set) var lastOutage: MonotonicTime = .zero
    private var wait: NetworkWait
    /// By the number of the request.
    private var patience: [UInt64: Patience] = [:]
    private unowned let engine: RequestEngine
    private let book: EndpointBook
    private let loop: EventLoop
    private let timer: LoopTimer
    private let report: (String) -> Void

    init(
        _ wait: NetworkWait, coversAll: Bool, of engine: RequestEngine, book: EndpointBook, loop: EventLoop,
        report: @escaping (String) -> Void
    ) {
        self.wait = wait
        self.coversAll = coversAll
        isLocal = book.endpoints.contains(where: \.isUnix)
        self.engine = engine
        self.book = book
        self.loop = loop
        self.report = report
        timer = LoopTimer(loop: loop)
    }

    var isLost: Bool { wait.isLost }

    func heard() { wait.heard() }

    func close() { timer.close() }

    /// A request that needs a leader has been answered.
    func served() { wait.served() }

    func cover(_ request: PendingRequest, with patience: Patience? = nil) {
        request.waitsForNetwork = true
        self.patience[request.number] = patience
        if !timer.isActive { tickLater() }
    }

    /// The addresses, as long as they may be mistyped.
    private var place: String {
        book.hasAnswered ? "" : " at \(book.endpoints.map(\.description).joined(separator: ", ")) (from \(book.origin))"
    }

    private func tickLater() {
        timer.start(after: .seconds(1)) { [weak self, since = loop.now] in self?.tick(since: since) }
    }

    private func tick(since: MonotonicTime) {
        let requests: [PendingRequest] = engine.everyone.filter { $0.waitsForNetwork && !$0.isAbandoned }
        let ofJobs: [PendingRequest] = requests.filter { patience[$0.number] != nil }
        patience = ofJobs.reduce(into: [:]) { $0[$1.number] = patience[$1.number] }
        guard !requests.isEmpty else {
            // Later work gets a wait of its own.
            if wait.isLost { wait.heard() }
            return
        }
        tickLater()
        // An address that has never answered may be mistyped. That cannot be told from an outage, which a wait must outlast.
        guard book.hasAnswered || patience.values.contains(.ofWaitForJob), book.renewal?.isUnderWay != true else {
            return wait.heard()
        }
        var actions: [NetworkWait.Action] = isLocal ? [] : wait.tick(isRefused: book.isRefused)
        if !isLocal, loop.now - since > NetworkWatch.standstill { actions.append(.extendDeadlines) }
        let refusal: CoterieError? = ofJobs.lazy.compactMap(\.lastRefusal).first { $0.code == .noLeader }
        if refusal != nil, !book.isRefused { actions += wait.tickWithoutLeader() }
        for action in actions {
            switch action {
            case .reconnect: engine.reconnect()
            case .report: report("the cluster cannot be reached\(place); waiting up to \(wait.limit) for the network")
            case .reportNoLeader: report("waiting up to \(wait.limit) for the cluster: \(refusal?.message ?? "")")
            case .awaitLeader(let left):
                lastOutage = loop.now
                for request in ofJobs {
                    request.deadline = max(request.deadline, loop.now + min(left, request.timeout))
                }
            case .reportRefusal:
                report("waiting for the cluster: its nodes are stopped, or its hosts refuse the connection")
            case .extendDeadlines:
                lastOutage = loop.now
                for request in requests { request.restartTimeout(at: loop.now) }
            case .giveUp:
                let error = CoterieError(
                    book.hasAnswered ? .deadline : .noCluster,
                    "the cluster could not be reached\(place) for \(wait.limit)", hint: "check the network")
                for request in requests where request.isOpen {
                    engine.finish(request, .failure(error.caused(by: .networkLost)))
                }
            }
        }
    }
}
