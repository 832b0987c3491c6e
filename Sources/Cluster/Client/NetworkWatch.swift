// Applies a ``NetworkWait`` to the requests of one client. Confined to the event loop.
import EventLoop
import Model

final class NetworkWatch {
    /// A tick that is this late shows that the process has stood still.
    private static let standstill: TimeSpan = .seconds(5)

    /// Whether all requests with the client's usual timeout wait, and not only those of a job that is under way.
    let coversAll: Bool
    /// When the network was last found missing.
    private(set) var lastOutage: MonotonicTime = .zero
    private var wait: NetworkWait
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
        self.engine = engine
        self.book = book
        self.loop = loop
        self.report = report
        timer = LoopTimer(loop: loop)
    }

    var isLost: Bool { wait.isLost }

    func heard() { wait.heard() }

    func close() { timer.close() }

    func cover(_ request: PendingRequest) {
        request.waitsForNetwork = true
        if !timer.isActive { tickLater() }
    }

    private func tickLater() {
        timer.start(after: .seconds(1)) { [weak self, since = loop.now] in self?.tick(since: since) }
    }

    private func tick(since: MonotonicTime) {
        let requests: [PendingRequest] = engine.everyone.filter { $0.waitsForNetwork && !$0.isAbandoned }
        guard !requests.isEmpty else {
            // Later work gets a wait of its own.
            if wait.isLost { wait.heard() }
            return
        }
        tickLater()
        guard book.hasAnswered, book.renewal?.isUnderWay != true else { return wait.heard() }
        for action in wait.tick(isRefused: book.isRefused)
            + (loop.now - since > NetworkWatch.standstill ? [.extendDeadlines] : [])
        {
            switch action {
            case .reconnect: engine.reconnect()
            case .report: report("the cluster cannot be reached; waiting up to \(wait.limit) for the network")
            case .reportRefusal:
                report("waiting for the cluster: its nodes are stopped, or its hosts refuse the connection")
            case .extendDeadlines:
                lastOutage = loop.now
                for request in requests { request.restartTimeout(at: loop.now) }
            case .giveUp:
                let error = CoterieError(
                    .deadline, "the cluster could not be reached for \(wait.limit)", hint: "check the network")
                for request in requests where request.isOpen {
                    engine.finish(request, .failure(error.caused(by: .networkLost)))
                }
            }
        }
    }
}
