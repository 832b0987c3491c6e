// Makes long lists on a thread of its own, one at a time. The thread pool would not do, because a hung disk can fill it.
import EventLoop
import Model
import NodeCore
import Protocol

final class ListMaker {
    /// The present state, or nil once the node has stopped.
    var state: (Query) -> NodeCore? = { _ in nil }

    private let loop: EventLoop
    private var thread: WorkerThread?
    private var order: FIFO<Query> = FIFO()
    /// All who wait for the same list get one answer.
    private var waiting: [Query: [(ClientResponse) -> Void]] = [:]
    private var isBusy: Bool = false

    init(loop: EventLoop) { self.loop = loop }

    /// Answers from a state that is no older than this call.
    func make(_ query: Query, then: @escaping (ClientResponse) -> Void) {
        do { thread = try thread ?? WorkerThread(loop: loop, name: "lists") } catch {
            return then(.failure(CoterieError(.busy, "cannot start a thread for the list: \(error)")))
        }
        if waiting[query] == nil { order.append(query) }
        waiting[query, default: []].append(then)
        advance()
    }

    private func advance() {
        guard !isBusy, let query = order.popFirst(), let readers = waiting.removeValue(forKey: query),
            let core = state(query)
        else { return }
        isBusy = true
        thread?.submit {
            core.answerQuery(query)
        } then: { [weak self] answer in
            for reader in readers { reader(answer) }
            self?.isBusy = false
            self?.advance()
        }
    }

    func stop() { thread?.stop() }
}
