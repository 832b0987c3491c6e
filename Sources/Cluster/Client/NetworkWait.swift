// Decides when a client has lost the network, and how long its work waits for it. The network counts as lost if the
// cluster has answered before, and now nothing answers at all. A refused connection is an answer: the host is there, and
// its node is not. Pure: the caller ticks once a second while requests wait. Time in which the process stands still thus
// does not count.
//
// The requests of a job wait just as long for a cluster that answers and has no leader.
import Model

package struct NetworkWait {
    package enum Action: Equatable {
        /// Leave the connection. After a change of the client's address, it would stay silent for ever.
        case reconnect
        /// Tell the user. Comes once in each outage.
        case report
        /// Tell the user that hosts answer, and their nodes do not. The usual deadlines apply.
        case reportRefusal
        /// Keep the waiting requests from timing out.
        case extendDeadlines
        case giveUp
        /// Tell the user that the cluster has no leader. Comes once in each outage.
        case reportNoLeader
        /// Keep the requests of jobs from timing out, for at most this long.
        case awaitLeader(TimeSpan)
    }

    private static let reconnectSeconds: Int64 = 7
    private static let lossSeconds: Int64 = 10

    package let limit: TimeSpan
    private var silentSeconds: Int64 = 0
    private var refusedSeconds: Int64 = 0
    private var leaderlessSeconds: Int64 = 0

    package init(limit: TimeSpan = Limits.networkWait) { self.limit = limit }

    package var isLost: Bool { silentSeconds >= NetworkWait.lossSeconds }

    package mutating func heard() {
        silentSeconds = 0
        refusedSeconds = 0
    }

    /// A request that needs a leader has been answered.
    package mutating func served() { leaderlessSeconds = 0 }

    /// Call this beside ``tick(isRefused:)`` while nodes refuse the request of a job for lack of a leader.
    package mutating func tickWithoutLeader() -> [Action] {
        leaderlessSeconds += 1
        let left: TimeSpan = limit - .seconds(leaderlessSeconds)
        guard left > .zero else { return [] }
        return (leaderlessSeconds == NetworkWait.lossSeconds ? [.reportNoLeader] : []) + [.awaitLeader(left)]
    }

    package mutating func tick(isRefused: Bool = false) -> [Action] {
        guard !isRefused else {
            silentSeconds = 0
            refusedSeconds += 1
            return refusedSeconds == NetworkWait.reconnectSeconds ? [.reportRefusal] : []
        }
        silentSeconds += 1
        guard isLost else { return silentSeconds == NetworkWait.reconnectSeconds ? [.reconnect] : [] }
        guard TimeSpan.seconds(silentSeconds) < limit else { return [.giveUp] }
        return (silentSeconds == NetworkWait.lossSeconds ? [.report] : []) + [.extendDeadlines]
    }
}
