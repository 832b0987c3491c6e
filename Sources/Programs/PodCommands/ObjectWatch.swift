// Tells a command when a pod or a workload has changed. A node answers a watch from its own copy of the state, which may
// not have the command's last write yet. So the watch only says when to read the object again.
import Client
import EventLoop
import Model
import Protocol
import Wire

final class ObjectWatch {
    let query: Query
    /// The node has refused or ended the watch. Reading the object then shows whether that matters.
    private(set) var hasEnded: Bool = false
    private var handle: WatchHandle?
    private var known: JSONValue
    private var hasChanged: Bool = false
    private let changed: LoopCondition = LoopCondition()

    /// - Parameter document: the object as the caller has read it.
    init(_ query: Query, since document: JSONValue, _ client: ClusterClient) {
        self.query = query
        known = document
        handle = client.startWatch(
            query,
            onItem: { [weak self] item in
                guard let self, exchange(&known, with: item) != item else { return }
                hasChanged = true
                changed.signal()
            }, onEnd: { [weak self] _ in self?.hasEnded = true })
    }

    /// Returns at once if the object has changed since the last call.
    nonisolated(nonsending) func nextChange(within span: TimeSpan, on loop: EventLoop) async {
        if !hasChanged { await changed.wait(atMost: span, on: loop) }
        hasChanged = false
    }

    func cancel() { handle.take()?.cancel() }
}
