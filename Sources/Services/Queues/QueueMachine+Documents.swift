// Read access to the queues: single jobs, lists of tubes, and beanstalkd's statistics, as JSON documents with ordered
// members. Every `now` is in milliseconds of real time, the replicated clock that also advances while there is no
// leader.
import Model
import Wire

/// A snapshot of one job.
public struct JobView: Sendable, Hashable {
    public var id: UInt64
    public var tube: String
    public var state: JobState
    public var priority: UInt32
    public var ageMilliseconds: UInt64
    public var delayMilliseconds: UInt64
    public var ttrMilliseconds: UInt64
    /// Time until the lease or delay ends; 0 in other states.
    public var leftMilliseconds: UInt64
    public var reserves: UInt32
    public var timeouts: UInt32
    public var releases: UInt32
    public var buries: UInt32
    public var kicks: UInt32
    /// The holder that reserved the job (0: anonymous), or nil if the job is not reserved.
    public var holder: UInt64?
    public var key: String?
    public var body: [UInt8]
}

/// How many of a node's connections use, watch or wait for a tube. The driver counts them.
public struct TubeUse: Sendable, Hashable {
    public fileprivate(set) var using = 0
    public fileprivate(set) var watching = 0
    public fileprivate(set) var waiting = 0
    public init(using: Int = 0, watching: Int = 0, waiting: Int = 0) {
        self.using = using
        self.watching = watching
        self.waiting = waiting
    }

    public mutating func add(_ other: TubeUse) {
        using += other.using
        watching += other.watching
        waiting += other.waiting
    }
}

/// The part of `stats` that describes the answering node rather than the replicated queues.
public struct NodeStatistics: Sendable, Hashable {
    /// Counts of the commands that this node's connections answered without the replicated log: see
    /// ``BeanstalkSession/takeCounts()``.
    public var commands = BeanstalkCounts()
    public private(set) var connections = 0
    public private(set) var producers = 0
    public private(set) var workers = 0
    public private(set) var waiting = 0
    public var totalConnections = 0
    public var pid = 0
    public var version = "1.12"
    public var userSeconds = 0.0
    public var systemSeconds = 0.0
    public var uptimeSeconds = 0
    public var maxJobSize = Limits.jobBytes
    public var isDraining = false
    public var id = ""
    public var hostname = ""
    public var os = ""
    public var platform = ""
    /// Use of each tube by this node's connections.
    public private(set) var tubes: [String: TubeUse] = [:]
    public init() {}

    /// Adds the use of tubes by the connections of other nodes.
    public mutating func add(_ others: [String: TubeUse]) {
        for (name, use) in others { tubes[name, default: TubeUse()].add(use) }
    }

    /// Updates the counts when a connection opens (`old` is nil), closes (`new` is nil) or changes its state. Keeping
    /// the counts up to date saves each query from visiting all connections.
    public mutating func replace(_ old: ConnectionUse?, by new: ConnectionUse?) {
        // Count the new use first, so that a tube that is in both stays in the table.
        if let new { count(new, 1) }
        if let old { count(old, -1) }
    }

    private mutating func count(_ use: ConnectionUse, _ change: Int) {
        connections += change
        if use.isProducer { producers += change }
        if use.isWorker { workers += change }
        if use.isWaiting { waiting += change }
        tubes[use.usedTube, default: TubeUse()].using += change
        for tube in use.watchedTubes {
            tubes[tube, default: TubeUse()].watching += change
            if use.isWaiting { tubes[tube, default: TubeUse()].waiting += change }
        }
        guard change < 0 else { return }
        for tube in use.watchedTubes + [use.usedTube] where tubes[tube] == TubeUse() { tubes[tube] = nil }
    }
}

extension QueueMachine {
    /// How many jobs of a tube are ready or reserved.
    public func openJobs(in tube: String) -> Int {
        tubeIndex[tube].flatMap { tubeTable[$0] }.map { $0.ready.count + $0.reserved } ?? 0
    }

    /// How many jobs of a tube this replica has seen workers finish.
    public func finishedJobs(in tube: String) -> UInt64 { tubeIndex[tube].flatMap { tubeTable[$0]?.finished } ?? 0 }

    public func jobs(heldBy holder: UInt64) -> Set<UInt64> { holders[holder] ?? [] }

    // MARK: Jobs and tubes

    public func job(_ id: UInt64, now: UInt64 = 0) -> JobView? { slot(of: id).map { view($0, now: now) } }

    /// The tube of a job; nil if the job does not exist and no outcome of it is kept.
    public func tube(ofJob id: UInt64) -> String? {
        store.slot(of: id).flatMap { tubeTable[Int(store[$0].tube)]?.name } ?? outcomes[id]?.tube
    }

    /// The next job of the tube in this state: the most urgent ready job, the delayed job that is due first, the job
    /// that was buried first, or the reserved job with the lowest id.
    public func peek(tube: String, state: JobState, now: UInt64 = 0) -> JobView? {
        first(1, in: tube, state: state).first.map { view($0, now: now) }
    }

    private func exists(_ tube: String) -> Bool { tubeIndex[tube].map { tubeTable[$0]?.vanished == 0 } ?? false }

    /// Names of the existing tubes, sorted.
    public var tubeNames: [String] { tubeIndex.filter { tubeTable[$0.value]?.vanished == 0 }.keys.sorted() }
    /// Includes the empty tubes that are only remembered.
    public var tubeCount: Int { tubeIndex.count }

    public func settings(tube: String) -> TubeSettings? {
        guard let index = tubeIndex[tube], tubeTable[index]?.vanished == 0 else { return nil }
        return tubeTable[index]?.settings
    }

    private func view(_ slot: JobStore.Slot, now: UInt64) -> JobView {
        let job = store[slot]
        return JobView(
            id: job.id, tube: tubeTable[Int(job.tube)]?.name ?? "", state: job.state, priority: job.priority,
            ageMilliseconds: age(of: slot, now: now), delayMilliseconds: job.delay,
            ttrMilliseconds: job.ttr,
            leftMilliseconds: timeLeft(of: slot, now: now), reserves: job.reserves,
            timeouts: job.timeouts, releases: job.releases,
            buries: job.buries,
            kicks: job.kicks, holder: leases[slot]?.holder, key: keyOfJob[slot], body: Array(store.body(of: slot)))
    }

    /// Time until the job's lease or delay ends; 0 in other states.
    func timeLeft(of slot: JobStore.Slot, now: UInt64) -> UInt64 {
        let deadline = store[slot].deadline
        let now = max(now, realTime)
        switch store[slot].state {
        case .delayed: return deadline - min(deadline, now)
        case .reserved: return deadline - min(deadline, logTime + (now - realTime))
        case .ready, .buried: return 0
        }
    }

    func age(of slot: JobStore.Slot, now: UInt64) -> UInt64 {
        let created = store[slot].created
        let now = max(now, realTime)
        return now > created ? now - created : 0
    }

    /// Memory held for job bodies, including bytes no longer in use: see ``BodyStore``.
    public var bodyBytes: Int { store.bodies.heldBytes }

    /// The memory that a job takes in addition to its body: its record, its entries in the indexes and heaps, and a
    /// lease.
    private static let jobBytes = 256
    /// Memory of a deduplication key, in the tables of jobs and of tubes.
    private static let keyBytes = 256

    /// An estimate of the memory that all jobs take, including purged jobs that have not been freed yet. The value may
    /// differ a little between replicas, because they compact job bodies at different times. So no command may depend
    /// on it.
    public var memoryBytes: Int {
        bodyBytes + store.count * QueueMachine.jobBytes + (keyOfJob.count + windows.count) * QueueMachine.keyBytes
            + failures.bytes + outcomes.bytes
    }

    // MARK: JSON documents

    /// `{"tubes":[{"name","ready","reserved","delayed","buried","waiting","puts","deletes","nextAgeMilliseconds"}]}`,
    /// sorted by name. Includes tubes that do not exist yet but have waiting reserves. `nextAgeMilliseconds` is the age
    /// of the job that is served next, null without one.
    public func listDocument(waiting: [String: Int] = [:], now: UInt64 = 0) -> JSONValue {
        let names = Set(tubeNames).union(waiting.filter { $0.value > 0 }.keys).sorted()
        let tubes = names.map { name -> JSONValue in
            let tube = tubeIndex[name].flatMap { tubeTable[$0] }
            return [
                "name": .string(name), "ready": JSONValue(tube?.ready.count ?? 0),
                "reserved": JSONValue(tube?.reserved ?? 0),
                "delayed": JSONValue(tube?.delayed.count ?? 0), "buried": JSONValue(tube?.buried.count ?? 0),
                "waiting": JSONValue(waiting[name] ?? 0), "puts": JSONValue(tube?.totalJobs ?? 0),
                "deletes": JSONValue(tube?.deletes ?? 0),
                "nextAgeMilliseconds": tube?.ready.first.map { JSONValue(age(of: $0, now: now)) } ?? .null,
            ]
        }
        return ["tubes": .array(tubes)]
    }

    /// The job as `queue peek --json` prints it: the same JSON keys as `queue reserve` prints except `lease`, plus the
    /// state of the job and its last failure, if it has one.
    public func peekDocument(job id: UInt64) -> JSONValue? {
        guard let document = job(id)?.document else { return nil }
        guard let failure = failures[id], let members = document.objectValue else { return document }
        return .object(members + JSONMembers.pairs(["failure": failure.document(withOutput: true)]))
    }

    /// The next job of the tube in this state. If `state` is nil, the next ready job, or else the next delayed job, or
    /// else the next buried job.
    public func peekDocument(tube: String, state: JobState? = nil) -> JSONValue? {
        let states = state.map { [$0] } ?? [.ready, .delayed, .buried]
        return states.flatMap { first(1, in: tube, state: $0) }.first.flatMap { peekDocument(job: store[$0].id) }
    }

    /// Whether the tube exists, or was emptied so recently that its counters are kept.
    public func remembers(tube: String) -> Bool { tubeIndex[tube] != nil }

    public func statsDocument(job id: UInt64, now: UInt64 = 0) -> JSONValue? { job(id, now: now).map(\.statsDocument) }

    /// Nil if the tube neither exists nor is used by a connection (`use`).
    public func statsDocument(tube name: String, use: TubeUse? = nil, now: UInt64 = 0) -> JSONValue? {
        let found = tubeIndex[name].flatMap { tubeTable[$0] }
        guard (found.map { $0.vanished == 0 } ?? false) || use != nil || name == "default" else { return nil }
        let tube = found ?? Tube(name: name)
        let now = max(now, realTime)
        return [
            "name": .string(name),
            "current-jobs-urgent": JSONValue(tube.urgent),
            "current-jobs-ready": JSONValue(tube.ready.count),
            "current-jobs-reserved": JSONValue(tube.reserved),
            "current-jobs-delayed": JSONValue(tube.delayed.count),
            "current-jobs-buried": JSONValue(tube.buried.count),
            "total-jobs": JSONValue(tube.totalJobs),
            "current-using": JSONValue(use?.using ?? 0),
            "current-watching": JSONValue(use?.watching ?? 0),
            "current-waiting": JSONValue(use?.waiting ?? 0),
            "cmd-delete": JSONValue(tube.deletes),
            "cmd-pause-tube": JSONValue(tube.pauses),
            "pause": JSONValue(tube.pauseMilliseconds / 1_000),
            "pause-time-left": JSONValue(tube.pausedUntil > now ? (tube.pausedUntil - now) / 1_000 : 0),
        ]
    }

    /// beanstalkd's `stats`, in beanstalkd's order. The counts of jobs and of replicated commands are for the whole
    /// cluster; all other statistics are for this node.
    public func statsDocument(node: NodeStatistics = NodeStatistics()) -> JSONValue {
        let c = node.commands
        var tubes = tubeIndex.count - vanishedCount + node.tubes.keys.count { !exists($0) }
        if !exists("default"), node.tubes["default"] == nil { tubes += 1 }
        return [
            "current-jobs-urgent": JSONValue(totals.urgent),
            "current-jobs-ready": JSONValue(totals.ready),
            "current-jobs-reserved": JSONValue(totals.reserved),
            "current-jobs-delayed": JSONValue(totals.delayed),
            "current-jobs-buried": JSONValue(totals.buried),
            "cmd-put": JSONValue(totals.puts + c[.put]),
            "cmd-peek": JSONValue(c[.peek]),
            "cmd-peek-ready": JSONValue(c[.peekReady]),
            "cmd-peek-delayed": JSONValue(c[.peekDelayed]),
            "cmd-peek-buried": JSONValue(c[.peekBuried]),
            "cmd-reserve": JSONValue(c[.reserve]),
            "cmd-reserve-with-timeout": JSONValue(c[.reserveWithTimeout]),
            "cmd-delete": JSONValue(totals.deletes + c[.delete]),
            "cmd-release": JSONValue(totals.releases + c[.release]),
            "cmd-use": JSONValue(c[.use]),
            "cmd-watch": JSONValue(c[.watch]),
            "cmd-ignore": JSONValue(c[.ignore]),
            "cmd-bury": JSONValue(totals.buries + c[.bury]),
            "cmd-kick": JSONValue(totals.kicks + c[.kick]),
            "cmd-touch": JSONValue(totals.touches + c[.touch]),
            "cmd-stats": JSONValue(c[.stats]),
            "cmd-stats-job": JSONValue(c[.statsJob]),
            "cmd-stats-tube": JSONValue(c[.statsTube]),
            "cmd-list-tubes": JSONValue(c[.listTubes]),
            "cmd-list-tube-used": JSONValue(c[.listTubeUsed]),
            "cmd-list-tubes-watched": JSONValue(c[.listTubesWatched]),
            "cmd-pause-tube": JSONValue(totals.pauses + c[.pauseTube]),
            "job-timeouts": JSONValue(totals.timeouts),
            "total-jobs": JSONValue(totals.jobs),
            "max-job-size": JSONValue(node.maxJobSize),
            "current-tubes": JSONValue(tubes),
            "current-connections": JSONValue(node.connections),
            "current-producers": JSONValue(node.producers),
            "current-workers": JSONValue(node.workers),
            "current-waiting": JSONValue(node.waiting),
            "total-connections": JSONValue(node.totalConnections),
            "pid": JSONValue(node.pid),
            "version": .string(node.version),
            "rusage-utime": .double(node.userSeconds),
            "rusage-stime": .double(node.systemSeconds),
            "uptime": JSONValue(node.uptimeSeconds),
            "binlog-oldest-index": 0,
            "binlog-current-index": 0,
            "binlog-records-migrated": 0,
            "binlog-records-written": 0,
            "binlog-max-size": 10_485_760,
            "draining": .bool(node.isDraining),
            "id": .string(node.id),
            "hostname": .string(node.hostname),
            "os": .string(node.os),
            "platform": .string(node.platform),
        ]
    }

    /// Answers a session's query from this replica.
    public func answer(_ query: BeanstalkSession.Query, node: NodeStatistics = NodeStatistics(), now: UInt64 = 0)
        -> BeanstalkSession.Outcome
    {
        let document: JSONValue?
        switch query {
        case .stats: document = statsDocument(node: node)
        case .statsTube(let name): document = statsDocument(tube: name, use: node.tubes[name], now: now)
        case .statsJob(let id): document = statsDocument(job: id, now: now)
        case .listTubes:
            document = .array(Set(tubeNames).union(node.tubes.keys).union(["default"]).sorted().map { .string($0) })
        case .peek(let id): return job(id).map { .job($0) } ?? .notFound
        case .peekNext(let tube, let state): return peek(tube: tube, state: state).map { .job($0) } ?? .notFound
        }
        return document.map { .document($0) } ?? .notFound
    }
}

extension JobView {
    public var document: JSONValue {
        [
            "id": JSONValue(id), "tube": .string(tube), bodyMember(body).0: bodyMember(body).1,
            "reserves": JSONValue(reserves),
            "priority": JSONValue(priority), "ttrMilliseconds": JSONValue(ttrMilliseconds),
            "state": .string(state.name),
        ]
    }

    public var statsDocument: JSONValue {
        [
            "id": JSONValue(id), "tube": .string(tube), "state": .string(state.name), "pri": JSONValue(priority),
            "age": JSONValue(ageMilliseconds / 1_000), "delay": JSONValue(delayMilliseconds / 1_000),
            "ttr": JSONValue(ttrMilliseconds / 1_000), "time-left": JSONValue(leftMilliseconds / 1_000), "file": 0,
            "reserves": JSONValue(reserves), "timeouts": JSONValue(timeouts), "releases": JSONValue(releases),
            "buries": JSONValue(buries), "kicks": JSONValue(kicks),
        ]
    }
}

extension ReservedJob {
    /// `{"id","tube","lease","body"|"bodyBase64","reserves","priority","ttrMilliseconds"}`
    public var document: JSONValue {
        [
            "id": JSONValue(id), "tube": .string(tube), "lease": JSONValue(lease),
            bodyMember(body).0: bodyMember(body).1,
            "reserves": JSONValue(reserves), "priority": JSONValue(priority),
            "ttrMilliseconds": JSONValue(ttrMilliseconds),
        ]
    }
}

/// The body as text if it is valid UTF-8, else as Base64.
private func bodyMember(_ body: [UInt8]) -> (String, JSONValue) {
    if let text = String(validating: body, as: UTF8.self) { return ("body", .string(text)) }
    return ("bodyBase64", .string(Base64.encode(body)))
}
