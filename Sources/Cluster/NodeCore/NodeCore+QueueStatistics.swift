// Reads of the queues that the core remembers: which tubes the metrics name, and that someone watches reservations.
import Model
import Queues

extension NodeCore {
    /// The maximum number of ended reservations, and of running reservations, in one answer.
    private static let reservationLimit = 2_000
    /// How long a node keeps recording reservations after the last query for them.
    private static let reservationTimeout = TimeSpan.seconds(30)

    /// The statistics of the busiest tubes, and the sum over all other tubes. Nil without a leader, when this node's
    /// state may be out of date.
    public mutating func currentTubes() -> (named: [(String, TubeStatistics)], others: TubeStatistics)? {
        guard history.fence == nil, raft?.leader != nil else { return nil }
        return tubeStatistics()
    }

    /// Like ``currentTubes()``, also without a leader.
    package mutating func tubeStatistics() -> (named: [(String, TubeStatistics)], others: TubeStatistics) {
        namedTubes.statistics(of: state.queues, now: queueTime)
    }

    /// The reservations after this number. They are recorded only while someone asks.
    package mutating func watchReservations(after: UInt64, now: MonotonicTime) -> ReservationExcerpt {
        state.queues.watchReservations(
            after: after, limit: NodeCore.reservationLimit, now: now, until: now + NodeCore.reservationTimeout)
    }
}
