// The list of problems that `coterie status`, the HTTP API and the console show. It is a pure function of the replicated state,
// the members and the time, so a problem is gone as soon as its cause is.
import Model
import Protocol
import ScatterJobs
import Wire

struct ProblemList {
    /// How long a state that is also normal during a start must last before it is a problem, in milliseconds.
    static let grace: UInt64 = 20_000
    /// The most entries of one kind, so that many alike do not hide the others.
    static let limitPerKind: Int = 20

    /// The present by three clocks, in milliseconds.
    struct Time {
        /// Since 1970.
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

    /// `{"total","items":[…],"notices":{"total","items":[…]}}`. The notices are apart, because programs alert on `total`.
    func document(mayRead: (Query) -> Bool) -> JSONValue {
        let all: [Problem] = [
            nodeProblems, claimProblems, copyProblems, workloadProblems, serviceProblems, scatterProblems,
            queueProblems,
        ].joined().filter { mayRead($0.source) }
        let notices: [JSONValue.Member] = ProblemList.list(all.filter(\.kind.isNotice), mayRead: mayRead)
        return .object(
            ProblemList.list(all.filter { !$0.kind.isNotice }, mayRead: mayRead) + [.init("notices", .object(notices))])
    }

    /// The entries come by kind, and then the newest first.
    private static func list(_ all: [Problem], mayRead: (Query) -> Bool) -> [JSONValue.Member] {
        let byKind: [Problem.Kind: [Problem]] = Dictionary(grouping: all, by: \.kind)
        let items: [Problem] = Problem.Kind.allCases.flatMap { kind in
            byKind[kind, default: []].sorted { ($1.since ?? 0, $0.message) < ($0.since ?? 0, $1.message) }
                .prefix(ProblemList.limitPerKind)
        }
        return [
            .init("total", JSONValue(all.count)), .init("items", .array(items.map { $0.document(mayRead: mayRead) })),
        ]
    }
}

extension NodeCore {
    /// The problems that this client may see, as far as this node knows them. Needs no leader.
    /// - Parameter wallClock: milliseconds since 1970.
    public func problems(for authority: Authority, wallClock: UInt64) -> Result<JSONValue, CoterieError> {
        if let fenceError { return .failure(fenceError) }
        let time = ProblemList.Time(wall: wallClock, log: presentLogTime, queue: queueTime)
        let list = ProblemList(state: state, nodes: nodeFaults(time), time: time, census: leafCensus, stores: stores)
        return .success(list.document { AccessTable.verdict(on: .query($0), by: authority, state) == .allowed })
    }
}
