// What one client of the Redis ambassador has seen, so that it never reads an older state afterwards. No I/O.
//
// The replica that gave the last answer needs no proof. Any other must have reached a position that was measured after that answer,
// on that replica or on the master. Measuring costs a round trip, so a client stays with a replica for a number of reads.

struct ReadHistory {
    /// Stays double in length, so that few reads are spread too, and many cost little.
    private static let firstStay: Int = 4
    private static let longestStay: Int = 256

    /// The number that ``ReplicationClock`` gave to the last answer; nil before the first.
    private(set) var lastRead: UInt64?
    /// The connection that gave it; nil for the master's.
    private(set) weak var replica: RedisUpstream?
    /// Where that replica was afterwards, if it has been asked.
    var replicaPosition: ReplicationPosition?
    /// The next read prefers another replica.
    private(set) var isMoving: Bool = false
    private var stay: Int = ReadHistory.firstStay
    /// A pipeline counts once.
    private var readsInStay: Int = 0

    var isStayOver: Bool { readsInStay >= stay }

    mutating func answered(by replica: RedisUpstream?, read: UInt64) {
        if self.replica !== replica { self.replica = replica }
        lastRead = read
        replicaPosition = nil
    }

    mutating func sentRead() {
        readsInStay += 1
        isMoving = false
    }

    mutating func beginMove() {
        isMoving = true
        readsInStay = 0
        stay = min(stay * 2, ReadHistory.longestStay)
    }

    /// The position that a replica needs for the next read. Nil if it is not known, so that the replica must not serve it.
    func required(on server: RedisServer, clock: ReplicationClock) -> ReplicationPosition? {
        guard let written = clock.required else { return nil }
        guard let lastRead else { return written }
        if let replica, replica.server === server, !replica.closed { return written }
        guard let seen = replicaPosition ?? clock.position(afterRead: lastRead), seen.id == written.id else {
            return nil
        }
        return seen.offset > written.offset ? seen : written
    }
}
