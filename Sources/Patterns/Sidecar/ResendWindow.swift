// Decides which batches a TCP log server gets again after a broken connection. No I/O.
//
// TCP tells only that the server's kernel has a batch. If the server then ends without reading it, the connection is reset. A proxy
// in between may turn that into an orderly close, which otherwise means that the server has read everything.
import Model

struct ResendWindow {
    struct Batch {
        var bytes: [UInt8]
        var sent: MonotonicTime
        /// How often it was sent again after an orderly close.
        var repeats: Int = 0
    }

    /// What a server's kernel and a proxy can hold, unless the receive window shows more.
    static let leastBytes: Int = 4 << 20
    /// After an orderly close, only batches up to this age are sent again, and only this often: servers close idle connections.
    static let ageAfterClose: TimeSpan = .seconds(30)
    static let repeatsAfterClose: Int = 2
    /// A server that resets this many connections in a row, each within `briefLife`, may choke on a line. The window is given up.
    static let briefResetLimit: Int = 5
    static let briefLife: TimeSpan = .seconds(1)

    /// What the server's kernel has acknowledged on this connection, oldest first.
    private var recent = FIFO<Batch>()
    private var recentBytes: Int = 0
    private var briefResets: Int = 0
    /// What the next connection begins with. The first ones leave as they arrive.
    private(set) var owed = FIFO<Batch>()

    /// - Parameter window: the widest receive window of the server.
    mutating func arrived(_ batch: Batch, window: Int) {
        recent.append(batch)
        recentBytes += batch.bytes.count
        while let oldest = recent.first, recentBytes - oldest.bytes.count >= max(ResendWindow.leastBytes, 2 * window) {
            recentBytes -= oldest.bytes.count
            recent.popFirst()
        }
    }

    /// The first of the ``owed`` batches has arrived.
    mutating func owedArrived(sent: MonotonicTime, window: Int) {
        guard var batch = owed.popFirst() else { return }
        batch.sent = sent
        arrived(batch, window: window)
    }

    /// Returns the number of bytes that are given up.
    /// - Parameter life: how long the connection has lasted.
    mutating func broke(wasReset: Bool, life: TimeSpan, now: MonotonicTime) -> Int {
        var doubtful: [Batch] = recent.takeAll()
        recentBytes = 0
        if !wasReset {
            doubtful.removeAll {
                now - $0.sent > ResendWindow.ageAfterClose || $0.repeats >= ResendWindow.repeatsAfterClose
            }
            for index in doubtful.indices { doubtful[index].repeats += 1 }
        }
        doubtful += owed.takeAll()
        briefResets = wasReset && life < ResendWindow.briefLife ? briefResets + 1 : 0
        guard briefResets < ResendWindow.briefResetLimit else {
            briefResets = 0
            return doubtful.reduce(0) { $0 + $1.bytes.count }
        }
        for batch in doubtful { owed.append(batch) }
        return 0
    }
}
