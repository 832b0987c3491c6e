// The fuzz targets: the parts of Coterie that parse input from other programs, each behind a function that takes
// arbitrary bytes. The function must return: any input that ends the process reveals a defect.
import Adapter
import Ambassador
import CentralLogs
import Consensus
import Manifests
import Membership
import Model
import Protocol
import Queues
import ScatterCore
import Security
import Wire

struct Entrance: Sendable {
    var name: String
    /// Who can send such bytes.
    var sender: String
    /// The maximum input length for this target. A longer input would reach no new code or be refused for its length,
    /// and would take as much time as several short ones.
    var longest = 4_096
    /// Valid inputs, from which the fuzzer starts.
    var examples: [[UInt8]]
    var read: @Sendable ([UInt8]) -> Void

    static let all = [
        Entrance(
            name: "datagrams", sender: "anybody on the network", longest: Limits.datagramBytes,
            examples: [sealedDatagram], read: openDatagram),
        Entrance(name: "frames", sender: "clients and pods", examples: frames, read: readFrames),
        Entrance(
            name: "requests", sender: "clients and pods", examples: requests.map(\.encoded), read: readRequest),
        Entrance(
            name: "queue-port", sender: "clients of the queue port", longest: 1_024, examples: queueText,
            read: serveQueuePort),
        Entrance(name: "http", sender: "clients of the console and of the elector", examples: httpText, read: readHTTP),
        Entrance(
            name: "json", sender: "clients", longest: 1_024,
            examples: [Array(#"{"a":[1,-2.5e3,"\u00e9",null,true]}"#.utf8)],
            read: readJSON),
        Entrance(
            name: "manifests", sender: "authors of manifests", longest: 2_048, examples: [Array(manifest.utf8)],
            read: readManifest),
        Entrance(name: "gathers", sender: "clients and leaves of a gather", examples: gatherFrames, read: readGather),
        Entrance(name: "archives", sender: "pods from which files are copied", examples: [archive], read: readArchive),
        Entrance(
            name: "gossip", sender: "members", longest: Limits.datagramBytes, examples: gossip, read: hearGossip),
        Entrance(name: "raft", sender: "members", examples: [heartbeat.encoded], read: readRaft),
        Entrance(
            name: "records", sender: "programs that write CSV, JSON or logfmt for the adapter", longest: 1_024,
            examples: recordText.map { Array($0.utf8) }, read: { exerciseRecordReaders($0) }),
        Entrance(
            name: "redis", sender: "clients and servers of the Redis ambassador", longest: 512,
            examples: redisText.map { Array($0.utf8) }, read: { exerciseRedisParsers($0) }),
        Entrance(
            name: "dns", sender: "pods and the host's name servers", longest: 1_024, examples: DNSFuzzing.examples,
            read: DNSFuzzing.check),
        Entrance(
            name: "log-segments", sender: "pods, members and the disk", longest: 1_024, examples: LogFuzzing.examples,
            read: LogFuzzing.check),
        Entrance(
            name: "content", sender: "clients, pods and members that store job data", longest: 512,
            examples: ContentFuzzing.examples, read: ContentFuzzing.check),
        Entrance(
            name: "sharder", sender: "the input of scatter jobs", longest: 512, examples: SharderFuzzing.examples,
            read: SharderFuzzing.check),
    ]
}

/// Ends the process if reading a value back does not give the same bytes.
private func expectSame(_ first: [UInt8], _ second: [UInt8], _ what: String) {
    precondition(first == second, "\(what) changed when it was encoded and decoded again")
}

// MARK: - Patterns

private let recordText = [
    "\u{FEFF}sep=;\r\nid;\"a \"\"b\"\"\";n\r\n1;\"x\r\ny\";2.5\r\n", "a,b\n1,NaN\n\n2,\"\"",
    "[\n  {\"a\": [1, {\"b\": \"}\\\"\"}]},\n  2\n]\n{\"a\":\n{\"a\":1e999}", "a=1 b=\"x\\u001b\\n\" c\r",
]

private let redisText = [
    "*1\r\n$5\r\nMULTI\r\n*3\r\n$6\r\nCONFIG\r\n$3\r\nset\r\n$1\r\nx\r\nflushall \"a\\x41\" 'b'\r\n*1\r\n$4\r\nEXEC\r\n",
    "*1\r\n*3\r\n$3\r\nget\r\n:2\r\n*1\r\n+readonly\r\n", "%1\r\n+a\r\n~2\r\n_\r\n,1.5\r\n$-1\r\n",
    "$11\r\nrole:master\r\n",
]

// MARK: - Datagrams

private let key: ClusterKey? = try? ClusterKey([UInt8](repeating: 7, count: ClusterKey.byteCount))

private let sealedDatagram: [UInt8] = {
    guard let key, var sender = try? DatagramChannel(key: key, sender: NodeID(high: 1, low: 2), run: RunID(rawValue: 1))
    else { return [] }
    return (try? sender.seal([1, 2, 3], to: .loopback(port: 1))) ?? []
}()

@Sendable private func openDatagram(_ bytes: [UInt8]) {
    guard let key,
        var channel = try? DatagramChannel(key: key, sender: NodeID(high: 2, low: 2), run: RunID(rawValue: 2))
    else { return }
    _ = try? channel.open(bytes[...], from: .loopback(port: 2))
}

// MARK: - Archives

private let archive: [UInt8] = {
    let file = TarEntry(path: "a/b", kind: .file(bytes: 3), mode: 0o644)
    let link = TarEntry(path: String(repeating: "long", count: 30), kind: .link(to: "b"), mode: 0o777)
    return file.header + [1, 2, 3] + [UInt8](repeating: 0, count: TarEntry.padding(after: 3)) + link.header
        + TarEntry.end
}()

/// Feeds the archive in two pieces, because an entry may end anywhere.
@Sendable private func readArchive(_ bytes: [UInt8]) {
    var reader = TarReader()
    let middle = bytes.count / 2
    for piece in [bytes[..<middle], bytes[middle...]] {
        reader.feed(Array(piece))
        while (try? reader.next()) != nil {}
    }
}

// MARK: - Streams

private let requests: [ClientRequest] = [
    .query(path: "queues/t"), .watch(path: "events"), .admin(["verb": "cordon", "node": "n1"]),
    .command(
        ClientCommand(
            session: SessionID(high: 1, low: 2), sequence: 3, firstOutstanding: 1,
            command: .queue(.put([NewJob(tube: "t", body: [1, 2, 3])])))),
    .command(
        ClientCommand(
            session: SessionID(high: 1, low: 2), sequence: 4, firstOutstanding: 1, wait: .seconds(1),
            command: .lease(.acquire(key: "k", holder: "h", info: ["a": "b"], ttlMilliseconds: 1_000)))),
]

private let frames: [[UInt8]] =
    [Frame(kind: FrameKind.hello.rawValue, channel: 0, payload: Hello(role: .client).encoded).encoded]
    + requests.map { Frame(kind: FrameKind.request.rawValue, channel: 1, payload: $0.encoded).encoded }

/// Feeds the stream in two pieces, because a frame may end anywhere.
@Sendable private func readFrames(_ bytes: [UInt8]) {
    var decoder = FrameDecoder(limit: 65_536)
    let middle = bytes.count / 2
    for piece in [bytes[..<middle], bytes[middle...]] {
        decoder.feed(piece)
        while let frame = try? decoder.next() {
            _ = try? QueueLinkMessage(frame)
            switch FrameKind(rawValue: frame.kind) {
            case .hello: _ = try? Hello(decoding: frame.payload)
            case .welcome: _ = try? Welcome(decoding: frame.payload)
            case .request: readRequest(frame.payload)
            case .response: _ = try? ClientResponse(decoding: frame.payload)
            default: break
            }
        }
    }
}

@Sendable private func readRequest(_ bytes: [UInt8]) {
    guard let request = try? ClientRequest(decoding: bytes) else { return }
    let encoded = request.encoded
    guard let again = try? ClientRequest(decoding: encoded) else {
        preconditionFailure("a request cannot be read again")
    }
    expectSame(encoded, again.encoded, "a request")
}

private let gatherFrames = [
    GatherMessage.durable(epoch: 9), .ask, .shardInput(AttemptID(4), [1, 2]),
    .leafHello(name: "leaf", node: "n1"), .finished(AttemptID(4), .exited(1), AttemptFacts()),
    .direct(.shard(3, [1, 2])),
].map(\.encoded)

@Sendable private func readGather(_ bytes: [UInt8]) {
    for message in gatherMessages(bytes) {
        let encoded = message.encoded
        precondition(gatherMessages(encoded) == [message], "a message of a gather cannot be read again")
    }
}

private func gatherMessages(_ bytes: [UInt8]) -> [GatherMessage] {
    var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
    decoder.feed(bytes[...])
    var messages: [GatherMessage] = []
    while let frame = try? decoder.next() {
        if let message = try? GatherMessage(frame) { messages.append(message) }
    }
    return messages
}

// MARK: - The queue port

private let queueText = [
    "use t\r\nput 1 0 5 3\r\nabc\r\nwatch t\r\nreserve-with-timeout 0\r\ntouch 4096\r\nrelease 4096 1 0\r\n",
    "put 1 2 3 1\r\nx\r\nkick 5\r\npeek-ready\r\npeek-delayed\r\nstats\r\nlist-tubes\r\nstats-tube default\r\n",
    "reserve\r\ndelete 4096\r\nbury 4096 1\r\nkick-job 4096\r\npause-tube default 1\r\nignore default\r\nquit\r\n",
].map { Array($0.utf8) }

/// Serves the input as one connection of the queue protocol on a cluster of one node, which commits at once. A reserve
/// that finds nothing waits for ever.
@Sendable private func serveQueuePort(_ bytes: [UInt8]) {
    var machine = QueueMachine()
    var session = BeanstalkSession(jobLimit: 1_024, holder: 1)
    var index: UInt64 = 0
    func carryOut() {
        while true {
            let actions = session.takeActions()
            if actions.isEmpty { return }
            for action in actions {
                switch action {
                case .command(let id, let command, let wait):
                    index += 1
                    let result = machine.apply(command, index: index, now: index)
                    if case .reserved(let jobs) = result, jobs.isEmpty, (wait ?? .zero) > .zero { continue }
                    session.complete(id, with: .result(result))
                case .query(let id, let query): session.complete(id, with: machine.answer(query))
                case .cancel(let id): session.complete(id, with: .result(.reserved([])))
                case .send, .close: break
                }
            }
        }
    }
    let middle = bytes.count / 2
    for piece in [bytes[..<middle], bytes[middle...]] {
        session.tick(now: MonotonicTime(nanoseconds: index * 1_000_000))
        session.receive(piece)
        carryOut()
    }
    session.peerEnded()
    carryOut()
    machine.checkInvariants()
}

// MARK: - Text

private let httpText = [
    "GET /v1/pods?x=1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nab",
    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
].map { Array($0.utf8) }

@Sendable private func readHTTP(_ bytes: [UInt8]) {
    var requests = HTTPRequestParser()
    if (try? requests.feed(bytes)) != nil {
        while let request = try? requests.next() { _ = request.parameter("x") }
    }
    var responses = HTTPResponseParser()
    _ = try? responses.feed(bytes)
    _ = responses.end()
}

@Sendable private func readJSON(_ bytes: [UInt8]) {
    guard let value = try? JSONValue(parsing: bytes) else { return }
    guard let again = try? JSONValue(parsing: value.utf8) else { preconditionFailure("JSON cannot be read again") }
    expectSame(value.utf8, again.utf8, "JSON")
}

private let manifest = """
    apiVersion: v1
    kind: Pod
    metadata: {name: a, labels: {x: "1"}}
    spec:
      containers:
      - name: c
        image: localhost/host
        command: [sleep, "1"]
        env: [{name: A, value: &b "2"}, {name: B, value: *b}]
        resources: {limits: {memory: 64Mi, cpu: 200m}}
    ---
    apiVersion: coterie.internal/v1alpha1
    kind: WorkQueue
    metadata: {name: w}
    spec: {replicas: 2, template: {spec: {containers: [{name: c, image: localhost/host, command: ["true"]}]}}}
    """

@Sendable private func readManifest(_ bytes: [UInt8]) { _ = try? ManifestParser.parse(file: "fuzz.yaml", text: bytes) }

// MARK: - Members

private let heartbeat = RaftEnvelope(
    group: 1, from: NodeID(high: 1, low: 1), to: NodeID(high: 2, low: 2),
    message: .timeoutNow(TimeoutNow(term: 3)))

@Sendable private func readRaft(_ bytes: [UInt8]) {
    guard let envelope = try? RaftEnvelope(decoding: bytes) else { return }
    let encoded = envelope.encoded
    guard let again = try? RaftEnvelope(decoding: encoded) else {
        preconditionFailure("a message of Raft cannot be read again")
    }
    expectSame(encoded, again.encoded, "a message of Raft")
}

private let gossipStart = MonotonicTime(nanoseconds: 1_000_000_000)

private func member(_ number: UInt64, _ name: String) -> Membership {
    Membership(
        id: NodeID(high: number, low: number), name: name, address: .loopback(port: UInt16(number)), cluster: "c",
        incarnation: 1 << 20, generator: SeededGenerator(seed: number), now: gossipStart)
}

/// A node that has heard nothing yet. Every input is fed to a fresh copy of this node.
private let listener = member(1, "a")

/// The messages that another member sends to ``listener`` when it joins.
private let gossip: [[UInt8]] = {
    var (hearer, speaker) = (listener, member(2, "b"))
    var now = gossipStart
    var said: [[UInt8]] = []
    speaker.handle(.join([.loopback(port: 1)]), now: now)
    for _ in 0..<40 {
        now = now + .milliseconds(50)
        for effect in speaker.takeEffects() {
            switch effect {
            case .datagram(let bytes, _):
                said.append(bytes)
                hearer.handle(.datagram(bytes[...], from: .loopback(port: 2)), now: now)
            case .pushPull(let bytes, _, _): said.append(bytes)
            case .streamed, .event, .left: break
            }
        }
        for case .datagram(let bytes, _) in hearer.takeEffects() {
            speaker.handle(.datagram(bytes[...], from: .loopback(port: 1)), now: now)
        }
        speaker.handle(.timer, now: now)
        hearer.handle(.timer, now: now)
    }
    return said
}()

@Sendable private func hearGossip(_ bytes: [UInt8]) {
    var now = gossipStart
    var node = listener
    node.handle(.datagram(bytes[...], from: .loopback(port: 2)), now: now)
    node.handle(.pushPull(bytes, from: NodeID(high: 2, low: 2)), now: now)
    // Skip the timers if the input was rejected both as a datagram and as a push-pull: it has changed nothing, so the
    // rest would be the same for every such input.
    guard node.counters.malformed + node.counters.otherCluster < 2 else { return }
    for _ in 0..<3 {
        _ = node.takeEffects()
        now = max(now, node.nextDeadline)
        node.handle(.timer, now: now)
    }
}
