// The list of problems that `coterie status`, the HTTP API and the console show. It is a pure function of the replicated state,
// the members, the flows and the time, so a problem is gone as soon as its cause is.
import Model
import NodeCore
import Protocol
import ScatterJobs
import Wire

struct ProblemList {
    /// How long a condition must last before it counts as a problem, in milliseconds. Applies to conditions that are
    /// normal during a start, such as a pod that is not ready.
    static let grace: UInt64 = 20_000
    /// The maximum number of listed problems of one kind, so that many similar problems do not hide other kinds.
    static let limitPerKind: Int = 20

    /// The current time in milliseconds on three clocks: the wall clock, log time (which passes only while there is a
    /// leader), and the clock of the queues.
    struct Time {
        /// Milliseconds since 1970.
        var wall: UInt64
        var log: UInt64
        var queue: UInt64

        func wall(ofLog time: UInt64) -> UInt64 { wall(ago: log - min(time, log)) }
        func wall(ofQueue time: UInt64) -> UInt64 { wall(ago: queue - min(time, queue)) }
        func wall(ago: UInt64) -> UInt64 { wall - min(ago, wall) }

        func hasLasted(since: UInt64, _ span: UInt64 = ProblemList.grace) -> Bool { wall - min(since, wall) >= span }
    }

    let state: ReplicatedState
    let nodes: [NodeFault]
    let time: Time
    let census: LeafCensus?
    var stores: Stores?
    /// The flows of all nodes that are in trouble.
    var flows: [FlowReport] = []
    var shippers: LogShippers = LogShippers()
    /// The nodes whose pods show `NodeNotReporting`.
    var silent: Set<NodeID> = []
    var workerProblems: [Problem] = []
    var tunnels: [TunnelFault] = []
    var jobWatch: JobWatch = JobWatch()
    var nodeName: (NodeID) -> String = { "\($0)" }
    var showsStandardError: (ScatterJob) -> Bool = { _ in true }

    /// `{"total","items":[…],"notices":{"total","items":[…]}}`. Notices are counted separately, because monitoring
    /// programs raise alerts on the outer `total`.
    func document(mayRead: (Query) -> Bool) -> JSONValue {
        let fromState: [Problem] = [
            refusedLogins, nodeProblems.map(explainedByTunnels), claimProblems, copyProblems, rolloutProblems,
            workloadProblems, serviceProblems, scatterProblems,
            queueProblems, strandedLogs, skippedRuns, workerProblems, unkillablePods,
        ].flatMap { $0 }
        let all: [Problem] = (fromState + flowProblems(beside: fromState)).filter { mayRead($0.source) }
        return ProblemList.document(of: all, mayRead: mayRead)
    }

    fileprivate static func document(of all: [Problem], mayRead: (Query) -> Bool) -> JSONValue {
        let notices: JSONMembers = ProblemList.list(all.filter(\.kind.isNotice), mayRead: mayRead)
        return .object(
            ProblemList.list(all.filter { !$0.kind.isNotice }, mayRead: mayRead)
                + JSONMembers.pairs(["notices": .object(notices)])
        )
    }

    /// Lists the problems sorted by kind, and within a kind the newest first.
    private static func list(_ all: [Problem], mayRead: (Query) -> Bool) -> JSONMembers {
        let byKind: [Problem.Kind: [Problem]] = Dictionary(grouping: all, by: \.kind)
        let items: [Problem] = Problem.Kind.allCases.flatMap { kind in
            byKind[kind, default: []].sorted { ($1.since ?? 0, $0.message) < ($0.since ?? 0, $1.message) }
                .prefix(ProblemList.limitPerKind)
        }
        return .pairs(["total": JSONValue(all.count), "items": .array(items.map { $0.document(mayRead: mayRead) })])
    }
}

extension NodeCore {
    /// The problems that this client may see, as far as this node knows them. Needs no leader.
    /// - Parameter wallClock: milliseconds since 1970.
    public func problems(
        for authority: Authority, wallClock: UInt64, flows: [FlowReport], shippers: LogShippers,
        tunnels: [TunnelFault] = []
    ) -> Result<JSONValue, CoterieError> {
        if let fenceError { return .failure(fenceError) }
        if let problem = replayProblem { return .success(ProblemList.document(of: [problem]) { _ in true }) }
        let time = ProblemList.Time(wall: wallClock, log: presentLogTime, queue: queueTime)
        let list = ProblemList(
            state: state, nodes: nodeFaults(time), time: time, census: leafCensus, stores: stores, flows: flows,
            shippers: shippers, silent: Set(silentNodes.keys), workerProblems: workerProblems(time), tunnels: tunnels,
            jobWatch: jobWatch, nodeName: membership.displayName,
            showsStandardError: { showsStandardError(ofJob: $0.id, owner: $0.owner, to: authority) }
        )
        return .success(list.document { AccessTable.verdict(on: .query($0), by: authority, state) == .allowed })
    }
}
