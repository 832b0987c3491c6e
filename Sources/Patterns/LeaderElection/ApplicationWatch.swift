// Lets a pod lead only while its application runs. The elector asks its node for the state of the pod's containers.
import EventLoop
import Model
import Wire

/// The state of the containers beside the elector.
struct ApplicationState: Equatable {
    /// A container that has ended and does not run again yet; nil if there is none. Containers that have not started for
    /// the first time do not count, because an init container may be waiting for the leadership.
    var down: String?
    /// Whether any process is left that could rely on the lease.
    var isAnyRunning: Bool

    /// Reads the state from the node's JSON description of the pod. `wasAsked` is true if a container has sent the
    /// elector an HTTP request. A failing init container then does not count as down: it may be waiting for the
    /// leadership by asking the elector, exiting with an error, and being restarted.
    init(_ document: JSONValue, elector: String?, wasAsked: Bool) {
        let others = (document["containers"]?.arrayValue ?? []).filter { $0["name"]?.stringValue != elector }
        isAnyRunning = others.contains { $0["running"] == true && $0["mayRely"] != false }
        let counted = others.filter { $0["role"] == "app" || $0["role"] == "init" && !wasAsked }
        down = counted.first { $0["down"] == true }?["name"]?.stringValue
    }
}

/// Asks the node for the document of the pod's own containers. `done` is called once.
public typealias OwnPodQuery = (_ done: @escaping (Result<JSONValue, CoterieError>) -> Void) -> Void

final class ApplicationWatch {
    /// The polling interval while the pod's containers are being replaced. It is short, because the pod's successor
    /// waits for this elector to notice the change.
    private static let updateInterval: TimeSpan = .milliseconds(25)

    private let timer: LoopTimer
    private let interval: TimeSpan
    private let query: OwnPodQuery
    private var onAnswer: ((JSONValue) -> Void)?

    init(loop: EventLoop, ttl: TimeSpan, query: @escaping OwnPodQuery) {
        timer = LoopTimer(loop: loop)
        interval = min(ttl / 4, .milliseconds(500))
        self.query = query
    }

    /// Each query is sent only after the answer to the one before was delivered.
    func start(_ onAnswer: @escaping (JSONValue) -> Void) {
        self.onAnswer = onAnswer
        ask()
    }

    func stop() {
        onAnswer = nil
        timer.close()
    }

    private func ask() {
        query { [weak self] result in
            guard let self else { return }
            var interval: TimeSpan = interval
            switch result {
            case .success(let document):
                onAnswer?(document)
                if document["containers"]?.arrayValue?.contains(where: { $0["updating"] == true }) == true {
                    interval = min(interval, ApplicationWatch.updateInterval)
                }
            case .failure: break
            }
            timer.start(after: interval) { [weak self] in self?.ask() }
        }
    }
}
