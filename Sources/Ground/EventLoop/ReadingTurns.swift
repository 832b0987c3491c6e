// Limits how much bulk streams read in one iteration (turn) of the event loop, so that they cannot starve other work,
// however many and fast they are.

/// Decides which of the streams with ``ByteStream/sharesTurns`` read in a turn of the loop. Together these streams read
/// at most ``bytes`` plus one buffer. A stream that has read a lot is paused ("rests"), and the two streams that have
/// been paused longest resume in the next turn.
struct ReadingTurns {
    static let bytes = 512 << 10
    private static let much = 64 << 10
    private var read = 0
    private var resting: [ByteStream] = []

    /// Whether this turn's read budget is used up.
    var isSpent: Bool { read >= ReadingTurns.bytes }

    /// Counts a read of `count` bytes, and returns whether the stream must pause. A stream pauses after a large read,
    /// and after any read once half of the turn's budget is used. That leaves the second half to the streams that were
    /// paused before, which many streams with a little data each could otherwise starve.
    mutating func mustRest(after count: Int) -> Bool {
        read += count
        return count >= ReadingTurns.much || read > ReadingTurns.bytes / 2
    }

    mutating func add(_ stream: ByteStream) { resting.append(stream) }

    /// Begins a new turn. Returns the streams that resume reading, and whether other streams are still paused.
    mutating func next() -> (streams: ArraySlice<ByteStream>, hasMore: Bool) {
        read = 0
        let next = resting.prefix(2)
        resting.removeFirst(next.count)
        return (next, !resting.isEmpty)
    }
}
