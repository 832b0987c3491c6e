// A root of a standing service (a scatter-gather service whose shards keep running and answer requests). The root is an
// HTTP server that sends each request to a replica of every shard, and merges the answers that arrive by the deadline.
// It stores nothing durable and needs nothing from the cluster, so there can be any number of roots.
import Client
import EventLoop
import Model
import PatternKit
import Protocol
import Transport
import Wire

public struct StandingRootOptions: Sendable {
    public static let defaultDeadline = TimeSpan.seconds(10)

    public var layout: StandingLayout
    /// HOST:PORT of each leaf, with `%` for its number.
    public var leafAddress: String
    public var listen: SocketAddress
    public var merge: String?
    public var deadline = StandingRootOptions.defaultDeadline
    public var minSuccess = 1.0
    /// A directory with files for the merge.
    public var files: String?
    /// False with `--no-strict`.
    public var isStrict: Bool = true

    public init(layout: StandingLayout, leafAddress: String, listen: SocketAddress) {
        self.layout = layout
        self.leafAddress = leafAddress
        self.listen = listen
    }
}

public final class StandingRoot: SuppliedContainer, ProgressSource {
    private final class Open {
        let exchange: HTTPExchange
        let body: [UInt8]
        let (arrival, deadline): (MonotonicTime, MonotonicTime)
        let (timer, ticker): (LoopTimer, LoopTimer)
        var tally: AnswerTally
        /// The choice of replica for each range of shards. Empty if the shards have no replicas.
        var failovers: [ShardFailover] = []
        /// When each leaf last got the request, if shards have replicas.
        var sent: [Int: MonotonicTime] = [:]

        init(_ exchange: HTTPExchange, body: [UInt8], time: TimeSpan, tally: AnswerTally, loop: EventLoop) {
            self.exchange = exchange
            self.body = body
            self.tally = tally
            (arrival, deadline) = (loop.now, loop.now + time)
            (timer, ticker) = (LoopTimer(loop: loop), LoopTimer(loop: loop))
        }
    }

    public var onExit: ((Int32) -> Void)?

    private let loop: EventLoop
    private let options: StandingRootOptions
    private lazy var mergeLine: CheckedLine? = options.merge.flatMap {
        CheckedLine(command: [$0], isStrict: options.isStrict)
    }
    private let report: Report
    private var account: FlowAccount = FlowAccount("answers", unit: "requests")
    private var failures = FailureStreak()
    private var absences: ShardAbsences = ShardAbsences()
    private var window: TrafficWindow
    /// The health of the replicas of each range of shards.
    private var histories: [ReplicaHistory]
    private var server: HTTPServer?
    private var links: [StandingLink] = []
    private var directory: String?
    /// The requests that wait for shards.
    private var open: [UInt32: Open] = [:]
    private var lastID: UInt32 = 0

    public init(loop: EventLoop, options: StandingRootOptions, report: @escaping Report = reportToStandardError) {
        self.loop = loop
        self.options = options
        self.report = report
        window = TrafficWindow(now: loop.now)
        histories = Array(repeating: ReplicaHistory(replicas: options.layout.replicas), count: options.layout.leaves)
    }

    public func start() throws(CoterieError) {
        let parts: [Substring] = options.leafAddress.split(separator: "%", omittingEmptySubsequences: false)
        for leaf in 0..<options.layout.pods {
            guard let endpoint = Endpoint(text: parts.joined(separator: "\(leaf)")) else {
                throw CoterieError(
                    .badInput, "\(options.leafAddress) is not HOST:PORT", hint: "% stands for the number of a leaf")
            }
            let shards: Range<Int> = options.layout.shards(ofLeaf: leaf)
            let link = StandingLink(loop: loop, to: endpoint, shards: shards, of: options.layout.shards, report: report)
            link.onAnswers = { [weak self] in self?.received($1, for: $0, from: leaf) }
            link.onLost = { [weak self] id, reason in
                guard let self else { return }
                for id in id.map({ [$0] }) ?? Array(open.keys) { lost(id, at: leaf, reason: reason) }
            }
            links.append(link)
        }
        if options.merge != nil {
            directory = try makeStandingDirectory(in: environmentVariable("TMPDIR") ?? "/tmp", linking: options.files)
        }
        var limits = HTTPServer.Limits()
        limits.connections = 1_024
        limits.bodyBytes = StandingLimits.requestBytes
        let listener: Listener = try openListener(loop: loop, at: options.listen, environment: .current)
        server = HTTPServer(loop: loop, listener: listener, limits: limits) { [weak self] in self?.serve($0) }
        for link in links { link.start() }
    }

    public var activeNotices: ActiveNotices {
        var found: ActiveNotices = [:]
        found[.failed] = failures.problem(now: loop.now)
        found[.partialAnswers] = absences.problem(now: loop.now)
        return found
    }

    public var flows: [FlowAccount] { [account] }
    public var traffic: ServiceTraffic? { window.summary(now: loop.now) }

    /// Finishes the requests that have begun, and waits for clients to disconnect. The wait is short, because each
    /// request has a deadline and the Service sends no new connections.
    public func stop(_ done: @escaping () -> Void) {
        let limit: MonotonicTime = loop.now + options.deadline + ScatterGatherSpec.mergeGrace
        server?.drain()
        loop.spawn { [self] in
            repeat { await loop.sleep(.milliseconds(10)) } while server?.hasConnections == true && loop.now < limit
            server?.close()
            for link in links { link.close() }
            if let directory { removeRecursively(directory) }
            onExit?(0)
            done()
        }
    }

    private func serve(_ exchange: HTTPExchange) {
        let request: HTTPRequest = exchange.request
        guard request.path == "/" else { return exchange.answer(.text("requests go to /\n", status: 404)) }
        guard ["GET", "HEAD", "POST"].contains(request.method) else {
            var response = HTTPResponse.text("use GET or POST\n", status: 405)
            response.headers = [("Allow", "GET, HEAD, POST")]
            return exchange.answer(response)
        }
        let query: StandingQuery
        do { query = try StandingQuery(request) } catch { return exchange.answer(.text("\(error)\n", status: 400)) }
        lastID &+= 1
        let id = lastID
        let time = query.deadline ?? options.deadline
        let tally = AnswerTally(shards: options.layout.shards, minSuccess: query.minSuccess ?? options.minSuccess)
        let entry = Open(exchange, body: query.body, time: time, tally: tally, loop: loop)
        open[id] = entry
        entry.timer.start(at: entry.deadline) { [weak self] in self?.conclude(id, silence: "no answer within \(time)") }
        let layout: StandingLayout = options.layout
        guard layout.replicas > 1 else {
            let request = StandingLink.Request(id: id, body: query.body, deadline: entry.deadline)
            for link in links where open[id] != nil { link.send(request) }
            return
        }
        entry.failovers = (0..<layout.leaves).map {
            ShardFailover(shards: layout.shards(ofLeaf: $0), time: time, turn: Int(id))
        }
        entry.ticker.start(every: ShardFailover.tickInterval(for: time)) { [weak self] in self?.tick(id) }
        for range in 0..<layout.leaves { advance(id, range: range) { $0.start($1) } }
    }

    private func received(_ answers: [ShardAnswer], for id: UInt32, from leaf: Int) {
        guard options.layout.replicas > 1 else { return record(answers, for: id) }
        let (replica, range) = leaf.quotientAndRemainder(dividingBy: options.layout.leaves)
        let time: TimeSpan? = open[id]?.sent[leaf].map { loop.now - $0 }
        // Update the history only after this call. The failover asks whether the replica had already failed before
        // these answers.
        advance(id, range: range) { $0.received(answers, from: replica, $1) }
        for answer in answers {
            switch (answer.outcome, time) {
            case (.failed, _): histories[range].failed(shard: answer.shard, on: replica, now: loop.now)
            case (.answered, let time?):
                histories[range].answered(shard: answer.shard, on: replica, after: time, now: loop.now)
            case (.answered, nil), (.returned, _): break
            }
        }
    }

    /// For each replica that has not answered by the deadline, records the time that it has taken so far as its answer
    /// time. The true time is at least that long.
    private func noteOverdue(_ entry: Open) {
        for (leaf, sent) in entry.sent {
            let (replica, range) = leaf.quotientAndRemainder(dividingBy: options.layout.leaves)
            for shard in entry.failovers[range].shards(awaitedFrom: replica) {
                histories[range].answered(shard: shard, on: replica, after: loop.now - sent, now: loop.now)
            }
        }
    }

    private func lost(_ id: UInt32, at leaf: Int, reason: String) {
        guard options.layout.replicas > 1 else {
            return record(
                options.layout.shards(ofLeaf: leaf).map { ShardAnswer(shard: $0, outcome: .failed(reason)) }, for: id)
        }
        let (replica, range) = leaf.quotientAndRemainder(dividingBy: options.layout.leaves)
        advance(id, range: range) { $0.lost(replica, reason: reason, $1) }
    }

    private func link(range: Int, replica: Int) -> StandingLink { links[replica * options.layout.leaves + range] }

    private func tick(_ id: UInt32) {
        for range in 0..<options.layout.leaves {
            advance(id, range: range) { $0.tick($1) }
            guard let failover = open[id]?.failovers[range] else { return }
            for replica in failover.awaited {
                link(range: range, replica: replica).ping(isSilent: failover.isSilent(replica))
            }
        }
    }

    /// Gives an event to the failover of a range, and carries out its decisions.
    private func advance(
        _ id: UInt32, range: Int, _ event: (inout ShardFailover, [ShardFailover.Replica]) -> [ShardFailover.Action]
    ) {
        guard let entry = open[id] else { return }
        let replicas: [ShardFailover.Replica] = (0..<options.layout.replicas).map {
            var replica: ShardFailover.Replica = link(range: range, replica: $0).replica
            replica.shardHealth = histories[range].shardHealth(of: $0, now: loop.now)
            return replica
        }
        var settled: [ShardAnswer] = []
        // Record the settled shards together, so that an error response names all shards that have failed.
        defer { record(settled, for: id) }
        for action in event(&entry.failovers[range], replicas) where open[id] != nil {
            switch action {
            case .settle(let answer): settled.append(answer)
            case .send(let replica, let shards, let maxWait):
                let routing = ReplicaRouting(shards: shards, age: loop.now - entry.arrival, maxWait: maxWait)
                let link: StandingLink = link(range: range, replica: replica)
                link.requests.insert(id)
                entry.sent[replica * options.layout.leaves + range] = loop.now
                link.send(StandingLink.Request(id: id, body: entry.body, deadline: entry.deadline, routing: routing))
            }
        }
    }

    private func record(_ answers: [ShardAnswer], for id: UInt32) {
        guard let entry = open[id] else { return }
        for answer in answers { entry.tally.record(answer.outcome, of: answer.shard) }
        if entry.tally.isDecided { conclude(id, silence: nil) }
    }

    /// - Parameter silence: the reason to give for shards without an answer if the deadline has passed; otherwise nil.
    private func conclude(_ id: UInt32, silence: String?) {
        guard let entry = open.removeValue(forKey: id) else { return }
        for timer in [entry.timer, entry.ticker] { timer.close() }
        for link in links { link.requests.remove(id) }
        if silence != nil { noteOverdue(entry) }
        let tally: AnswerTally = entry.tally
        func answer(_ body: [UInt8], status: Int = 200, errors: [UInt8] = []) {
            let missing: [MissingShard] = tally.missing(silence: silence)
            window.add(time: loop.now - entry.arrival, isSuccess: status == 200, missing: missing, now: loop.now)
            if status == 200 {
                failures.succeeded()
                account.delivered += 1
                absences.answered(without: missing, now: loop.now)
            } else {
                let lines: [Substring] = String(decoding: body, as: UTF8.self).split(separator: "\n", maxSplits: 2)
                account.fail(lines.prefix(2).joined(separator: ": "))
                // If the request failed because shards were missing, let the failure expire. The shards may come back
                // while the service is idle, and no successful request would then clear it.
                failures.failed(
                    lines.prefix(2).joined(separator: ": "), errors: errors, now: loop.now,
                    life: tally.isEnough ? nil : .seconds(60))
            }
            var response = HTTPResponse(status: status, type: "text/plain; charset=utf-8", body: body)
            response.headers = tally.headers
            // Name the root's node, because the fault may be there: a root that is cut off from the network reports
            // healthy leaves as failed.
            if status != 200, let node = environmentVariable("COTERIE_NODE") {
                response.headers.append((StandingHeader.node, node))
            }
            entry.exchange.answer(response)
        }
        guard !tally.isTooLarge else {
            return answer(
                Array("the shards' answers exceed \(StandingLimits.answerBytes >> 20) MiB\n".utf8), status: 500)
        }
        guard tally.isEnough else {
            return answer(Array(tally.refusal(silence: silence).utf8), status: silence == nil ? 503 : 504)
        }
        guard let command = options.merge else { return answer(tally.joined) }
        var variables: [String: String] = ["COTERIE_SHARDS": "\(tally.total)", "COTERIE_ANSWERED": "\(tally.answered)"]
        if entry.body.count <= 64 << 10, !entry.body.contains(0) {
            variables["COTERIE_REQUEST"] = String(validating: entry.body, as: UTF8.self)
        }
        StandingMerge.run(
            command, line: mergeLine, input: tally.joined, variables: variables, in: directory, loop: loop
        ) { [self] result, errors in
            switch result {
            case .success(let output): answer(output)
            case .failure(let error):
                report("\(error)")
                answer(Array("\(error)\n".utf8), status: error.code == .deadline ? 504 : 500, errors: errors)
            }
        }
    }
}
