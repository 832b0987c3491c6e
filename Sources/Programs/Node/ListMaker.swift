// Makes long lists on a thread of its own, one at a time. The thread pool would not do, because a hung disk can fill it.
import EventLoop
import Model
import NodeCore
import NodeDocuments
import Protocol

final class ListMaker {
    typealias Making = @Sendable (NodeCore) -> ClientResponse

    /// The present state, or nil once the node has stopped.
    var state: (Query) -> NodeCore? = { _ in nil }

    private let loop: EventLoop
    private var thread: WorkerThread?
    private var order: FIFO<(list: Reading, make: Making)> = FIFO()
    /// All who wait for the same list get one answer.
    private var waiting: [Reading: [(ClientResponse) -> Void]] = [:]
    private var isBusy: Bool = false

    init(loop: EventLoop) { self.loop = loop }

    /// Answers from a state that is no older than this call.
    func make(_ list: Reading, then: @escaping (ClientResponse) -> Void) {
        make(list, with: { $0.answerQuery(list.query, for: list.viewer) }, then: then)
    }

    func make(_ list: Reading, with make: @escaping Making, then: @escaping (ClientResponse) -> Void) {
        do { thread = try thread ?? WorkerThread(loop: loop, name: "lists") } catch {
            return then(.failure(CoterieError(.busy, "cannot start a thread for the list: \(error)")))
        }
        if waiting[list] == nil { order.append((list, make)) }
        waiting[list, default: []].append(then)
        advance()
    }

    private func advance() {
        guard !isBusy, let (list, make) = order.popFirst(), let readers = waiting.removeValue(forKey: list),
            let core = state(list.query)
        else { return }
        isBusy = true
        thread?.submit {
            make(core)
        } then: { [weak self] answer in
            for reader in readers { reader(answer) }
            self?.isBusy = false
            self?.advance()
        }
    }

    func stop() { thread?.stop() }
}
