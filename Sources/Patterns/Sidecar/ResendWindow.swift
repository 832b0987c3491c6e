// Decides which batches a TCP log server gets again after a broken connection. No I/O.
//
// TCP tells only that a batch has reached the server's kernel, which is what "arrived" means here. If the server exits
// without reading the batch, the connection is reset. An orderly close normally means that the server has read
// everything. But a proxy in between may turn a reset into an orderly close, so recent batches are resent after both.
import Model

struct ResendWindow {
    struct Batch {
        var bytes: [UInt8]
        /// When the batch last arrived.
        var sent: MonotonicTime
        /// How often the batch was sent again although the server had had time to read it.
        var repeats: Int = 0
    }

    /// The minimum number of bytes kept for resending: an estimate of what a server's kernel and a proxy can buffer.
    /// More is kept if the server's receive window is large.
    static let leastBytes: Int = 4 << 20
    /// After an orderly close, batches are resent only up to this age, because servers routinely close idle
    /// connections.
    static let ageAfterClose: TimeSpan = .seconds(30)
    /// A batch is resent only this many times after connections that were closed in order, or stayed open for
    /// `briefLife` after it arrived. Load balancers reset idle connections, which would repeat it for ever.
    static let repeatLimit: Int = 2
    /// If a server resets this many connections in a row, each within `briefLife`, one of the resent lines may be the
    /// cause. The kept batches are then given up.
    static let briefResetLimit: Int = 5
    static let briefLife: TimeSpan = .seconds(1)

    /// What the server's kernel has acknowledged on this connection, oldest first.
    private var recent = FIFO<Batch>()
    private var recentBytes: Int = 0
    private var briefResets: Int = 0
    /// The batches to resend at the start of the next connection, oldest first. Each is removed when it has arrived.
    private(set) var owed = FIFO<Batch>()
    /// The batches whose last repeat ended with a reset. A proxy that waited in vain for its server looks like a
    /// balancer that resets idle connections, so nobody may have read them.
    private var spent: [Batch] = []

    mutating func takeSpent() -> [Batch] {
        defer { spent = [] }
        return spent
    }

    /// Keeps a batch that has arrived, and drops old ones. `window` is the largest receive window that the server has
    /// shown.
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

    /// Handles a broken connection that lasted for `life`: moves the batches that the server may not have read to
    /// ``owed``. Returns the batches that are given up instead, usually none.
    mutating func broke(wasReset: Bool, life: TimeSpan, now: MonotonicTime) -> [Batch] {
        var doubtful: [Batch] = []
        recentBytes = 0
        for var batch in recent.takeAll() where wasReset || now - batch.sent <= ResendWindow.ageAfterClose {
            if !wasReset || now - batch.sent >= ResendWindow.briefLife { batch.repeats += 1 }
            if batch.repeats <= ResendWindow.repeatLimit {
                doubtful.append(batch)
            } else if wasReset {
                spent.append(batch)
            }
        }
        doubtful += owed.takeAll()
        briefResets = wasReset && life < ResendWindow.briefLife ? briefResets + 1 : 0
        guard briefResets < ResendWindow.briefResetLimit else {
            briefResets = 0
            return doubtful
        }
        for batch in doubtful { owed.append(batch) }
        return []
    }
}
