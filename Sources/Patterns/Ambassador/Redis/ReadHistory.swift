// Tracks what one client of the Redis ambassador has read, so that it never reads an older state afterwards. No I/O.
//
// The replica that answered the last read can safely answer the next. Any other replica must first reach a replication
// position that was measured after that answer, on the answering replica or on the master. Measuring costs a round
// trip, so a client sends a number of reads to one replica (a "stay") before it moves to another.

struct ReadHistory {
    /// The number of reads in the first and the longest stay. Stays double in length, so that a client with few reads
    /// still uses several replicas, and a client with many reads rarely pays for a move.
    private static let firstStay: Int = 4
    private static let longestStay: Int = 256

    /// The number that ``ReplicationClock`` gave to the last answer; nil before the first.
    private(set) var lastRead: UInt64?
    /// The replica connection that gave the last answer; nil if the master gave it.
    private(set) weak var replica: RedisUpstream?
    /// The replication position of that replica after the last answer, if the replica has been asked for it.
    var replicaPosition: ReplicationPosition?
    /// True if the client's stay has ended, so that its next read should go to another replica if possible.
    private(set) var isMoving: Bool = false
    private var stay: Int = ReadHistory.firstStay
    /// The number of reads in the current stay. A pipeline of reads counts as one.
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

    /// The replication position that `server` must have reached to serve the next read. Nil if that position is
    /// unknown, in which case the replica must not serve the read.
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
