// Connects watches, long lists and the logs of pods to their sources and their clients.
import Model
import NodeCore
import NodeDocuments
import NodePods
import Protocol
import Wire

/// A query with its viewer. Equal readings can share one answer.
struct Reading: Hashable {
    let query: Query
    let viewer: Authority

    init(_ query: Query, by viewer: Authority) {
        self.query = query
        self.viewer = query.dependsOnViewer ? viewer : .operator
    }
}

extension Agent {
    func wireReaders() {
        // Problems come from all parts of the state.
        lists.state = { [weak self] in $0 == .problems ? self?.core : self?.core.copy(forList: $0) }
        watches.document = { [weak self] reading, then in
            self?.answerFromState(reading.query, for: reading.viewer, then: then)
        }
        watches.showsStandardError = { [weak self] job, owner, viewer in
            self?.core.showsStandardError(ofJob: job, owner: owner, to: viewer) ?? false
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

    /// Answers an allowed query from the state that this node has applied, at once or later.
    func answerFromState(_ query: Query, for viewer: Authority, then: @escaping (ClientResponse) -> Void) {
        if core.isLongList(query) { return lists.make(Reading(query, by: viewer), then: then) }
        if case .scatterRecord(let job, let segments, let batches) = query,
            core.scatterJobs[job]?.spec.environment.hasSealedValues == true
        {
            // A node that has just joined learns the key for sealed values from the log.
            keys.follow(core.keyRegister)
            if let record = core.scatterRecord(
                job, segments: segments, batches: batches, opening: seals.opening(variable:))
            {
                return then(.success(record.utf8))
            }
        }
        then(core.answerQuery(query, for: viewer))
    }
}
