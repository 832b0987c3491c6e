// Connects watches, long lists and the logs of pods to their sources and their clients.
import Model
import NodeCore

extension Agent {
    func wireReaders() {
        // Problems come from all parts of the state.
        lists.state = { [weak self] in $0 == .problems ? self?.core : self?.core.copy(forList: $0) }
        watches.document = { [weak self] query, then in
            guard let self else { return }
            if core.isLongList(query) { lists.make(query, then: then) } else { then(core.answerQuery(query)) }
        }
        watches.respondItem = { [weak self] id, bytes in self?.clients.item(id, bytes) }
        watches.respondMissed = { [weak self] id, what in self?.clients.item(id, Array(what.utf8), as: .missed) }
        watches.respondEnd = { [weak self] id, error in self?.clients.end(id, error) }
        watches.isBehind = { [weak self] in self?.clients.isCongested($0.connection) ?? false }
        clients.onDrain = { [weak self] in self?.watches.drained($0) }
        watches.locate = { [weak self] in self?.locate($0) }
        watches.localLogs = { [weak self] in self?.pods.logs($0) }
        broker.onLog = { [weak self, loop] pod, stream, pending in
            _ = LogConnection(stream, pending: pending, pod: pod, loop: loop) { self?.pods.logs($0) }
        }
    }
}
