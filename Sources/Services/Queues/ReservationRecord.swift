// A record of which worker reserves which job, for users who watch the queues. The record is not part of the replicated
// state: a node keeps it only while a client polls it, at a cost of about 100 ns for each reservation.
import Model

/// One reservation of a job, from the reserve to whatever ended it.
public struct Reservation: Sendable, Hashable {
    public enum End: String, Sendable {
        /// The worker deleted the job, because it is done.
        case done
        case released, buried, timedOut
        /// The worker is gone, and the job went back to its tube.
        case lost
    }

    public var job: UInt64
    public var tube: String
    /// 0 if the reserve named no holder.
    public var holder: UInt64
    public var bytes: Int
    public var began: MonotonicTime
    /// Nil while the job is reserved.
    public var end: (at: MonotonicTime, how: End)?

    public static func == (a: Self, b: Self) -> Bool {
        (a.job, a.began, a.end?.at, a.end?.how) == (b.job, b.began, b.end?.at, b.end?.how)
    }

    public func hash(into hasher: inout Hasher) { hasher.combine(job) }
}

/// The most recently ended reservations, and those that are still open.
struct ReservationRecord: Sendable {
    static let limit = 8_192
    static let openLimit = 65_536

    /// The time of the entry that is being applied, by the clock of this node.
    var now: MonotonicTime
    /// The record is discarded at this time, unless a client polls it again.
    var until: MonotonicTime
    private var open: [UInt64: Reservation] = [:]
    private var ended: [Reservation] = []
    /// The number of ended reservations that have been dropped from the start of `ended`.
    private var forgotten: UInt64 = 0

    init(now: MonotonicTime, until: MonotonicTime) {
        self.now = now
        self.until = until
    }

    mutating func begin(_ job: UInt64, tube: String, holder: UInt64, bytes: Int) {
        guard open.count < ReservationRecord.openLimit else { return }
        open[job] = Reservation(job: job, tube: tube, holder: holder, bytes: bytes, began: now)
    }

    /// Records the end of a reservation as `done`. A following call of ``explain(_:_:)`` can set another outcome.
    mutating func end(_ job: UInt64) {
        guard var reservation = open.removeValue(forKey: job) else { return }
        reservation.end = (now, .done)
        ended.append(reservation)
        // Remove old reservations in batches, because each removal from the start of an array moves all other elements.
        if ended.count >= ReservationRecord.limit * 5 / 4 {
            let surplus = ended.count - ReservationRecord.limit
            ended.removeFirst(surplus)
            forgotten += UInt64(surplus)
        }
    }

    /// Sets the outcome of the reservation that ended last, if that reservation was for this job.
    mutating func explain(_ job: UInt64, _ how: Reservation.End) {
        if let last = ended.last, last.job == job { ended[ended.count - 1].end = (last.end?.at ?? now, how) }
    }

    func after(_ number: UInt64, limit: Int) -> ReservationExcerpt {
        let start = min(max(number, forgotten), forgotten + UInt64(ended.count))
        let items = ended[Int(start - forgotten)...].prefix(limit)
        let running = open.values.sorted { ($0.began, $0.job) < ($1.began, $1.job) }.prefix(limit)
        return ReservationExcerpt(
            ended: Array(items), running: Array(running), next: start + UInt64(items.count),
            missed: number > 0 ? start - min(number, start) : 0)
    }
}

/// The part of the record that one poll returns.
public struct ReservationExcerpt: Sendable {
    public var ended: [Reservation] = []
    /// The oldest of the reservations that are still open.
    public var running: [Reservation] = []
    /// The position to pass to the next read.
    public var next: UInt64 = 0
    /// How many reservations ended since the last read but were already dropped from the record.
    public var missed: UInt64 = 0
}

extension QueueMachine {
    /// Returns the reservations from position `number` on, and keeps recording until `until`.
    public mutating func watchReservations(after number: UInt64, limit: Int, now: MonotonicTime, until: MonotonicTime)
        -> ReservationExcerpt
    {
        if record == nil {
            record = ReservationRecord(now: now, until: until)
            // Start with the current reservations, so that a new watcher sees them at once. They count as beginning
            // now.
            for (slot, lease) in leases {
                let job = store[slot]
                record?.begin(
                    job.id, tube: tubeTable[Int(job.tube)]?.name ?? "", holder: lease.holder, bytes: Int(job.body.count)
                )
            }
        }
        record?.until = until
        return record?.after(number, limit: limit) ?? ReservationExcerpt()
    }

    /// Sets the time, by this node's clock, for the commands that are applied next. Only the record of reservations
    /// uses the time. Discards the record if no client has polled it recently.
    public mutating func noteTime(_ now: MonotonicTime) {
        guard let until = record?.until else { return }
        if now > until { record = nil } else { record?.now = now }
    }
}
