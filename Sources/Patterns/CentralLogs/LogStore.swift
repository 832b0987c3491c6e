// One node's part of the cluster's log store. It groups the lines that its pods send into files (segments), writes each
// to its own disk and to another node's, and answers queries by asking all nodes. Nothing of this is in the replicated
// state, so logs also flow without a leader.
import EventLoop
import Model
import Protocol
import Replicas
import Security
import Wire

public final class LogStore: ReplicaStore {
    public typealias Session = LogSession

    public static var streams: StoreProtocol { LogService.streams }
    /// A batch waits this long to be written together with later batches, unless `promptBytes` are pending. This limits
    /// a node to about two disk syncs a second.
    static let delay = TimeSpan.milliseconds(500)
    static let promptBytes = 96 << 10
    static let segmentBytes = 1 << 20
    /// How long the other node with a copy of a segment must be down before the segment is copied again. Without the
    /// delay, every restart of a node would copy all its segments.
    static let repairDelay = TimeSpan.seconds(60)
    /// The most queries in progress.
    private static let queryLimit = 16

    let peers: ReplicaPeers
    /// False if this node accepts no copies, because it is a worker node (one that only runs pods) or its data is being
    /// moved away. Its own segments must then be copied to other nodes.
    var keepsCopies: Bool = true
    private let loop: EventLoop
    private let node: NodeID
    private let archive: LogArchive
    private let log: (String) -> Void
    private let repairer: Repairer
    private var pending: [LogBatch] = []
    private var pendingBytes = 0
    private var nextWrite: LoopFuture<Void>?
    private let isDue = LoopCondition()
    private let wasTaken = LoopCondition()
    private var problems: ProblemLog
    private var queries = 0

    init(loop: EventLoop, node: NodeID, archive: LogArchive, key: ClusterKey, log: @escaping (String) -> Void) {
        self.loop = loop
        self.node = node
        self.archive = archive
        self.log = log
        peers = ReplicaPeers(
            loop: loop, service: LogService.peer, speaking: LogService.streams, timeout: LogService.timeout, key: key)
        (repairer, problems) = (Repairer(loop: loop, log: log), ProblemLog(log))
        repairer.schedule(every: .seconds(2)) { [self] in
            repairer.repair([
                Repairer.Step(failure: "cannot merge stored logs", archive.tidy),
                Repairer.Step(failure: "stored logs have too few copies", copyLonelySegments),
            ])
        }
    }

    public func close() {
        repairer.stop()
        peers.close()
    }

    // MARK: - Writing

    /// Returns when the entries are synced on two nodes, or on one if no other takes them.
    func append(_ entries: [UInt8], from source: LogSource) async throws(CoterieError) {
        guard entries.count <= StoredLogLine.batchBytes + StoredLogLine.textBytes + 4,
            let chunk = try? LogBatch(entries[...], from: source)
        else { throw CoterieError(.badInput, "a malformed batch of log entries") }
        while pendingBytes >= LogStore.segmentBytes { await wasTaken.wait() }
        pending.append(chunk)
        pendingBytes += entries.count
        if pendingBytes >= LogStore.promptBytes { isDue.signal() }
        let write = nextWrite ?? LoopFuture(on: loop) { () throws(CoterieError) in try await self.writePending() }
        nextWrite = write
        try await write.value()
    }

    /// Appends entries of any length in the background.
    func keep(_ entries: [UInt8], from source: LogSource) {
        loop.spawn { [self] in
            do throws(CoterieError) {
                for batch in StoredLogLine.batches(of: entries) { try await append(batch, from: source) }
            } catch { log("the logs of the pod \(source.pod) are not kept: \(error)") }
        }
    }

    private func writePending() async throws(CoterieError) {
        if pendingBytes < LogStore.promptBytes { await isDue.wait(atMost: LogStore.delay, on: loop) }
        let chunks: [LogBatch] = pending
        pending = []
        pendingBytes = 0
        nextWrite = nil
        wasTaken.signal()
        let copied: LogSegment? = try? await copy(chunks)
        do throws(CoterieError) { try add(copied ?? LogSegment(holders: [node], chunks: chunks)) } catch {
            if copied == nil { throw error }
        }
    }

    private func add(_ segment: LogSegment) throws(CoterieError) {
        do { try archive.add(segment) } catch {
            problems.report("cannot store logs: \(error)")
            throw error
        }
        problems.report(nil)
    }

    /// The nodes to offer a copy to: the next available ones after this node in the order of ids. There are at most
    /// two, to limit how long a write waits.
    private var partners: [NodeID] {
        let leaving: Set<NodeID> = leaving
        let all: [NodeID] = peers.candidates { ($0 > node) == ($1 > node) ? $0 < $1 : $0 > node }
        return Array(all.filter { !leaving.contains($0) }.prefix(2))
    }

    private var leaving: Set<NodeID> { Set(peers.all.filter { !$0.keepsCopies }.map(\.id)) }

    /// The segments of which no other node keeps a copy. If this node itself stores no copies, it does not wait for a
    /// holder that is down to return.
    private var lonely: [ContentDigest: LogArchive.File] {
        let leaving: Set<NodeID> = leaving
        let grace: TimeSpan = keepsCopies ? LogStore.repairDelay : .zero
        return archive.files.filter { _, file in
            file.index.holders.allSatisfy { $0 == node || leaving.contains($0) || peers.isLost($0, after: grace) }
        }
    }

    /// The bytes that exist only on this node (`lonely` segments and unwritten lines), and why they could not be
    /// copied.
    var unsafe: (bytes: Int, blocker: String?) {
        (lonely.values.reduce(pendingBytes) { $0 + $1.size }, repairer.problem)
    }

    /// Sends the chunks as a segment to another node, and returns the segment once that node has synced it to disk.
    private func copy(_ chunks: [LogBatch]) async throws(CoterieError) -> LogSegment {
        let placed = await CopyPlacement(copies: 1, among: partners, on: loop) { [self] id throws(CoterieError) in
            let segment = LogSegment(holders: [node, id], chunks: chunks)
            _ = try await peers.send(LogService.Verb.store.request(segment.encoded), to: id)
            return segment
        }
        // Back off from every node that failed, even by an explicit refusal, so that nodes beyond the first two are
        // tried.
        for (id, _) in placed.failed { peers.backOff(from: id) }
        guard let segment = placed.written.first?.answer else {
            throw placed.failed.first?.error ?? CoterieError(.unavailable, "no other node is running")
        }
        return segment
    }

    /// Copies some of the segments that no other living node has.
    private func copyLonelySegments() async throws(CoterieError) {
        guard !partners.isEmpty else { return }
        for digest in lonely.keys.prefix(keepsCopies ? 32 : 512) {
            guard let chunks = archive.read(digest)?.chunks else { continue }
            try archive.add(try await copy(chunks), replacing: [digest])
        }
    }

    // MARK: - Other nodes and readers

    func answer(peer verb: LogService.Verb, _ bytes: [UInt8]) throws(CoterieError) -> [UInt8] {
        if verb == .query {
            let query = try LogQuery(String(decoding: bytes, as: UTF8.self))
            return archive.page(query, after: query.marks[node]).encoded
        }
        guard let segment = try? LogSegment(decoding: bytes) else {
            throw CoterieError(.badInput, "a malformed log segment")
        }
        // Refuse a segment that was meant for another node. Otherwise the sender would count on a holder that has no
        // copy.
        guard segment.holders.contains(node) else {
            throw CoterieError(.unavailable, "another node has taken its address")
        }
        guard keepsCopies else { throw CoterieError(.unavailable, "the node takes no further copies") }
        try add(segment)
        return []
    }

    /// Calls `then` with the page of the whole cluster, as JSON.
    func query(_ query: LogQuery, then: @escaping (Result<[UInt8], CoterieError>) -> Void) {
        guard queries < LogStore.queryLimit else {
            return then(.failure(CoterieError(.busy, "too many queries for logs on this node", hint: "try again")))
        }
        queries += 1
        loop.spawn { [self] in
            then(.success(await document(query).utf8))
            queries -= 1
        }
    }

    private func document(_ query: LogQuery) async -> JSONValue {
        let members = peers.all
        let request = LogService.Verb.query.request(Array(query.text.utf8))
        let living: [ReplicaPeer] = members.filter(\.isAlive)
        let asked = askEach(living.map(\.id), on: loop) { id throws(CoterieError) in
            try await self.peers.send(request, to: id).bytes
        }
        var page: LogPage = archive.page(query, after: query.marks[node])
        var (marks, missing): (LogMarks, [String]) = (query.marks, members.filter { !$0.isAlive }.map(\.name))
        marks[node] = page.mark
        for (peer, answer) in zip(living, asked.map(\.answer)) {
            do {
                let other = try LogPage(decoding: try await answer.value())
                page.merge(other, query)
                marks[peer.id] = other.mark
            } catch {
                missing.append(peer.name)
            }
        }
        page.finish(query)
        return page.document(marks: marks, missing: missing.sorted())
    }
}
