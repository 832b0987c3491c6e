// One node's part of the cluster's log store. It writes what its pods send to its own disk and to another node's, and answers
// queries by asking all nodes. Nothing of this is in the replicated state, so logs also flow without a leader.
import Client
import EventLoop
import Model
import Security
import Wire

/// Another member, which has not left.
public struct LogPeer: Hashable, Sendable {
    var id: NodeID
    var name: String
    var address: SocketAddress
    var isAlive: Bool

    public init(id: NodeID, name: String, address: SocketAddress, isAlive: Bool) {
        (self.id, self.name, self.address, self.isAlive) = (id, name, address, isAlive)
    }
}

final class LogStore {
    /// Batches wait this long for others, unless they are large, so that a node syncs about twice a second.
    static let delay = TimeSpan.milliseconds(500)
    static let promptBytes = 96 << 10
    static let segmentBytes = 1 << 20
    /// A restart of the other holder must not copy all segments again.
    static let repairDelay = TimeSpan.seconds(60)

    private let loop: EventLoop
    private let node: NodeID
    private let archive: LogArchive
    private let log: (String) -> Void
    private var key: ClusterKey
    private var peers: [LogPeer] = []
    private var links: [LogPeer: (client: ClusterClient, store: LogClient)] = [:]
    private var avoidedUntil: [NodeID: MonotonicTime] = [:]
    private var lastAlive: [NodeID: MonotonicTime] = [:]
    private let startedAt: MonotonicTime
    private var pending: [LogChunk] = []
    private var pendingBytes = 0
    private var nextWrite: LoopFuture<Void>?
    private let isDue = LoopCondition()
    private let wasTaken = LoopCondition()
    private var problem = ""
    private var isClosed = false

    init(loop: EventLoop, node: NodeID, archive: LogArchive, key: ClusterKey, log: @escaping (String) -> Void) {
        (self.loop, self.node, self.archive, self.key, self.log) = (loop, node, archive, key, log)
        startedAt = loop.now
        loop.spawn { [self] in
            while !isClosed {
                await loop.sleep(.seconds(2))
                do throws(CoterieError) {
                    try archive.tidy()
                    try await repair()
                } catch { report(error) }
            }
        }
    }

    func follow(_ peers: [LogPeer], key: ClusterKey) {
        for peer in links.keys where key != self.key || !peers.contains(peer) { unlink(peer) }
        for peer in peers where peer.isAlive { lastAlive[peer.id] = loop.now }
        (self.peers, self.key) = (peers, key)
    }

    func close() {
        isClosed = true
        follow([], key: key)
    }

    private func unlink(_ peer: LogPeer) {
        let link = links.removeValue(forKey: peer)
        link?.store.close()
        link?.client.close()
    }

    private func send(_ verb: LogService.Verb, _ bytes: [UInt8], to peer: LogPeer) async throws(CoterieError) -> [UInt8]
    {
        guard peers.contains(peer) else { throw CoterieError(.unavailable, "\(peer.name) is gone") }
        if let link = links[peer] { return try await link.store.send(verb, bytes) }
        let client = ClusterClient(
            loop: loop, endpoints: [peer.address], key: key, origin: "a member", timeout: .seconds(3))
        let store = LogClient(loop: loop, client: client, service: LogService.peer)
        links[peer] = (client, store)
        return try await store.send(verb, bytes)
    }

    private func report(_ error: CoterieError) {
        if problem != error.message { log("cannot store logs: \(error)") }
        problem = error.message
    }

    // MARK: - Writing

    /// Returns when the entries are synced on two nodes, or on one if no other takes them.
    func append(_ entries: [UInt8], from source: LogSource) async throws(CoterieError) {
        guard entries.count <= LogEntry.batchBytes + LogEntry.textBytes + 4,
            let chunk = try? LogChunk(entries[...], from: source)
        else { throw CoterieError(.badInput, "a malformed batch of log entries") }
        while pendingBytes >= LogStore.segmentBytes { await wasTaken.wait() }
        pending.append(chunk)
        pendingBytes += entries.count
        if pendingBytes >= LogStore.promptBytes { isDue.signal() }
        let write = nextWrite ?? LoopFuture(on: loop) { () throws(CoterieError) in try await self.writePending() }
        nextWrite = write
        try await write.value()
    }

    private func writePending() async throws(CoterieError) {
        if pendingBytes < LogStore.promptBytes { await isDue.wait(atMost: LogStore.delay, on: loop) }
        let chunks: [LogChunk] = pending
        (pending, pendingBytes, nextWrite) = ([], 0, nil)
        wasTaken.signal()
        let copied: LogSegment? = await copy(chunks)
        do throws(CoterieError) {
            try archive.add(copied ?? LogSegment(holders: [node], chunks: chunks))
            problem = ""
        } catch {
            report(error)
            if copied == nil { throw error }
        }
    }

    /// The living nodes that have not just failed, starting behind this one in the order of ids.
    private var partners: [LogPeer] {
        let ready = peers.filter { $0.isAlive && avoidedUntil[$0.id] ?? .zero <= loop.now }.sorted { $0.id < $1.id }
        return ready.filter { $0.id > node } + ready.filter { $0.id < node }
    }

    /// Returns the segment that another node has synced; nil if none has.
    private func copy(_ chunks: [LogChunk]) async -> LogSegment? {
        for peer in partners.prefix(2) {
            let segment = LogSegment(holders: [node, peer.id], chunks: chunks)
            if (try? await send(.store, segment.encoded, to: peer)) != nil { return segment }
            avoidedUntil[peer.id] = loop.now + .seconds(10)
        }
        return nil
    }

    /// Copies some of the segments that no other living node has.
    private func repair() async throws(CoterieError) {
        guard !partners.isEmpty else { return }
        let now: MonotonicTime = loop.now
        let lonely = archive.files.filter { _, file in
            !file.index.holders.contains { $0 != node && now - (lastAlive[$0] ?? startedAt) < LogStore.repairDelay }
        }
        for digest in lonely.keys.prefix(32) {
            guard let chunks = archive.read(digest)?.chunks else { continue }
            guard let segment = await copy(chunks) else { return }
            try archive.add(segment, replacing: [digest])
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
        do { try archive.add(segment) } catch {
            report(error)
            throw error
        }
        return []
    }

    /// The page of the whole cluster, as JSON.
    func document(_ query: LogQuery) async -> JSONValue {
        let asked: [(peer: LogPeer, answer: LoopFuture<[UInt8]>)] = peers.filter(\.isAlive).map { peer in
            let text = Array(query.text.utf8)
            return (
                peer, LoopFuture(on: loop) { () throws(CoterieError) in try await self.send(.query, text, to: peer) }
            )
        }
        var page: LogPage = archive.page(query, after: query.marks[node])
        var (marks, missing): (LogMarks, [String]) = (query.marks, peers.filter { !$0.isAlive }.map(\.name))
        marks[node] = page.mark
        for (peer, answer) in asked {
            do {
                let other = try LogPage(decoding: try await answer.value())
                page.merge(other, query)
                marks[peer.id] = other.mark
            } catch {
                // A node of an older release does not know the service, and has no logs.
                if (error as? CoterieError)?.code != .badInput { missing.append(peer.name) }
            }
        }
        page.finish(query)
        return page.document(marks: marks, missing: missing.sorted())
    }
}
