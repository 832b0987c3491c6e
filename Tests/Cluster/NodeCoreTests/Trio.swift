// Three whole nodes with fast disks and a fast network, for tests of one situation.
import Consensus
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

/// Three nodes that found a cluster. Messages arrive at once, unless the test loses them. Time passes only in `run`.
struct Trio {
    var cores: [NodeCore] = []
    var now = MonotonicTime(nanoseconds: 1_000_000_000)
    var responses: [RequestID: ClientResponse] = [:]
    /// Frames that are lost: sender, receiver, kind.
    var loses: (Int, Int, FrameKind) -> Bool = { _, _, _ in false }
    var losesMessage: (RaftMessage) -> Bool = { _ in false }
    /// A second input for a node in the same turn, before it applies what the first has committed.
    var following: (NodeCore) -> NodeInput? = { _ in nil }
    /// The way between the nodes that carries no Raft messages.
    var blocked = Way.none
    /// Whether no TCP connection opens or lasts between two nodes.
    var lacksStreams: (Int, Int) -> Bool = { _, _ in false }
    /// Nodes whose writes never end.
    var hungDisks: Set<Int> = []
    /// How far each node's monotonic clock is ahead of ``now`` in `run` and `settle`.
    var clockJumps = [TimeSpan](repeating: .zero, count: 3)
    enum Way { case none, streams, datagrams }
    /// The entries of each write to disk, by kind.
    var batches: [[LogEntry.Kind]] = []
    /// The number of frames between nodes so far, by kind.
    var frames: [FrameKind: Int] = [:]
    /// The numbers of the forwarded commands, one for each frame.
    var forwarded: [UInt64] = []
    /// What each node would find on its disk if it started now.
    var disks = [Disk](repeating: Disk(), count: 3)
    /// Whether a disk never finishes writing a fence.
    var stuckFence = false
    /// The errors in each node's log.
    var errors: [[String]] = [[], [], []]
    /// The subjects of each node's `pod.evict` events.
    var evictions: [[JSONValue]] = [[], [], []]
    /// Nodes whose process does not run.
    var down: Set<Int> = []
    let queueMemory: [Int?]
    /// The highest feature level that each node knows from its next start on.
    var levels: [Int]
    /// The errors with which processes were told to end.
    var ended: [CoterieError?] = [nil, nil, nil]

    /// Each node's latest snapshot, and how many the nodes have received. A snapshot does not outlive its process.
    private var snapshots: [[UInt8]] = [[], [], []]
    var installedSnapshots = 0
    private let adjust: (inout NodeOptions) -> Void

    struct Disk {
        var log = RecoveredLog()
        var fence: HistoryFence?
        var starts: UInt64 = 0

        mutating func write(_ request: PersistRequest) {
            if let state = request.hardState { log.hardState = state }
            if let first = request.truncateFrom { log.entries.removeAll { $0.index >= first } }
            log.entries += request.entries
            log.hardState.commit = max(log.hardState.commit, request.commit)
        }
    }

    static func id(_ node: Int) -> NodeID { NodeID(high: UInt64(node + 1), low: 1) }

    init(
        queueMemory: [Int?] = [nil, nil, nil], level: Int = FeatureLevel.highest,
        adjust: @escaping (inout NodeOptions) -> Void = { _ in }
    ) throws {
        self.adjust = adjust
        self.queueMemory = queueMemory
        levels = [level, level, level]
        for node in 0..<3 { cores.append(try process(node)) }
        for node in 1..<3 { cores[node].handle(.join([.loopback(port: 1)]), now: now) }
        run(.seconds(5))
        try #require(leader != nil)
    }

    private mutating func process(_ node: Int) throws -> NodeCore {
        disks[node].starts += 1
        let disk = disks[node]
        var options = NodeOptions(
            cluster: "c", id: Trio.id(node), name: "n\(node)", address: .loopback(port: UInt16(node + 1)), expect: 3,
            startCounter: disk.starts)
        options.clientReturn = .zero
        options.raft.run = RunID(rawValue: UInt64(node) << 32 | disk.starts)
        options.queueMemory = queueMemory[node]
        options.highestLevel = levels[node]
        // The releases before level 8 work at any level.
        if levels[node] < 8 { options.oldestLevel = 0 }
        options.connectionHolders = ConnectionHolders(run: UInt32(node * 100) + UInt32(disk.starts))
        adjust(&options)
        let recovery = NodeRecovery(
            log: disk.log, isVirgin: disk.log.entries.isEmpty, promise: nil, state: nil, fence: disk.fence)
        return try NodeCore(
            options: options, recovery: recovery, generator: SeededGenerator(seed: UInt64(node) + disk.starts), now: now
        )
    }

    /// Starts the process of a node that is down. It knows the addresses of the others.
    mutating func start(_ node: Int) throws {
        cores[node] = try process(node)
        ended[node] = nil
        down.remove(node)
        cores[node].handle(.join((1...3).map { .loopback(port: $0) }), now: now)
    }

    var leader: Int? {
        let leading = cores.indices.filter {
            !down.contains($0) && cores[$0].history.fence == nil && cores[$0].raft?.isReady ?? false
        }
        return leading.count == 1 ? leading[0] : nil
    }

    mutating func run(_ span: TimeSpan) {
        let end = now + span
        while now < end {
            now = now + .milliseconds(5)
            for node in cores.indices where !down.contains(node) {
                cores[node].handle(.timer, now: now + clockJumps[node])
            }
            settle()
        }
    }

    /// Lets all nodes work until none has anything left to do at this moment.
    mutating func settle() {
        for _ in 0..<1_000 {
            var arrivals: [(node: Int, input: NodeInput)] = []
            for node in cores.indices where !down.contains(node) {
                for effect in cores[node].takeEffects() { carryOut(effect, of: node, &arrivals) }
                cores[node].checkInvariants()
            }
            if arrivals.isEmpty { return }
            for (node, input) in arrivals where !down.contains(node) {
                cores[node].handle(input, now: now + clockJumps[node])
                if let next = following(cores[node]) { cores[node].handle(next, now: now + clockJumps[node]) }
            }
        }
        Issue.record("the nodes never come to rest")
    }

    private mutating func carryOut(
        _ effect: NodeEffect, of node: Int, _ arrivals: inout [(node: Int, input: NodeInput)]
    ) {
        switch effect {
        case .found(let request):
            disks[node].write(request)
            arrivals.append((node, .founded))
        case .testLink(let test):
            let peer = Int(test.address.port) - 1
            arrivals.append(
                (node, .linkTested(test, down.contains(peer) || lacksStreams(node, peer) ? .notConnected : .delivered)))
        case .peerFrame(_, _, let to, let address) where lacksStreams(node, Int(address.port) - 1):
            arrivals.append((node, .streamFailed(to)))
        case .persist where hungDisks.contains(node): break
        case .persist(let request):
            batches.append(request.entries.map(\.kind))
            disks[node].write(request)
            arrivals.append((node, .persisted(ticket: request.ticket)))
        case .makeSnapshot(let metadata, let image):
            snapshots[node] = image.encoded
            arrivals.append((node, .snapshotStored(metadata)))
        case .sendSnapshot(let send):
            let chunk = InstallSnapshot(
                term: send.term, metadata: send.metadata, totalBytes: UInt64(snapshots[node].count), checksum: 0,
                offset: 0, data: snapshots[node])
            if let frame = cores[node].snapshotFrame(chunk, to: send.to) { carryOut(frame, of: node, &arrivals) }
        case .storeSnapshotChunk(let chunk):
            installedSnapshots += 1
            let state = ReceivedState(decoding: chunk.data, highestLevel: levels[node])
            arrivals.append((node, .snapshotInstalled(chunk.metadata, state: state)))
        case .persistPromise: arrivals.append((node, .promisePersisted))
        case .persistLineage: arrivals.append((node, .lineagePersisted))
        case .persistFence(let fence):
            disks[node].fence = fence
            if !stuckFence { arrivals.append((node, .fencePersisted)) }
        case .respond(let id, let response): responses[id] = response
        case .respondFromState(let id, let query, let viewer):
            responses[id] = cores[node].answerQuery(query, for: viewer)
        case .log(.error, let text): errors[node].append(text)
        case .event(let event) where event.kind == "pod.evict": evictions[node].append(event.subject)
        case .fenced(let why): ended[node] = why
        case .datagram(let bytes, let to):
            if let message = NodeCore.raftMessage(in: bytes) {
                guard blocked != .datagrams, !loses(node, Int(to.port) - 1, .raft),
                    let envelope = try? RaftEnvelope(decoding: message),
                    !losesMessage(envelope.message)
                else { return }
            }
            arrivals.append((Int(to.port) - 1, .datagram(bytes[...], from: .loopback(port: UInt16(node + 1)))))
        case .peerFrame(let kind, let payload, let to, _):
            frames[kind, default: 0] += 1
            var reader = ByteReader(payload)
            if kind == .forward, let number = try? reader.u64() { forwarded.append(number) }
            guard let receiver = (0..<3).first(where: { Trio.id($0) == to }), !loses(node, receiver, kind) else {
                return
            }
            if kind == .raft, let envelope = try? RaftEnvelope(decoding: payload),
                blocked == .streams || losesMessage(envelope.message)
            {
                return
            }
            arrivals.append((receiver, .peerFrame(kind, payload, from: Trio.id(node))))
        default: break
        }
    }

    /// Sends new pods to one node. Unlike a selector, that lets them move later.
    mutating func cordon(allBut node: Int, _ isCordoned: Bool) {
        for other in 0..<3 where other != node {
            cores[leader ?? 0].submit(.scheduling(.cordon(Trio.id(other), isCordoned)))
        }
    }

    mutating func transfer(to node: Int) throws {
        let request = RequestID(connection: 9, channel: UInt32(node))
        cores[try #require(leader)].handle(
            .request(request, .admin(["verb": "transfer", "node": .string("n\(node)")]), .operator), now: now)
        run(.milliseconds(100))
        try #require(leader == node)
    }

    /// Puts a job at `node`. The response will have the returned id.
    mutating func put(_ number: UInt32, at node: Int, tube: String = "t") -> RequestID {
        ask(.put([NewJob(tube: tube, body: [1])]), number, at: node)
    }

    mutating func ask(_ command: QueueCommand, _ number: UInt32, at node: Int, wait: TimeSpan? = nil) -> RequestID {
        ask(.queue(command), number, at: node, wait: wait)
    }

    mutating func ask(_ command: StateCommand, _ number: UInt32, at node: Int, wait: TimeSpan? = nil) -> RequestID {
        let id = RequestID(connection: UInt64(node), channel: number)
        let command = ClientCommand(
            session: SessionID(high: 7, low: UInt64(number)), sequence: 1, firstOutstanding: 1, wait: wait,
            command: command)
        cores[node].handle(.request(id, .command(command), .operator), now: now)
        return id
    }

    func isDone(_ id: RequestID) -> Bool { if case .success = responses[id] { true } else { false } }

    func result(_ id: RequestID) -> QueueResult? {
        guard case .success(let bytes) = responses[id] else { return nil }
        var reader = ByteReader(bytes)
        guard case .queue(let result)? = try? StateResult(decoding: &reader) else { return nil }
        return result
    }

    func failure(_ id: RequestID) -> CoterieError? {
        if case .failure(let error) = responses[id] { error } else { nil }
    }
}
