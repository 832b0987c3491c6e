// Sends batches of encoded log records to a server. A sink reports which batches have certainly arrived. After a broken
// connection, the pipeline reads the log files again from the last position that has arrived. So the log files are the
// only buffer.

/// The connection to a log server. All calls are made on the event loop. There are no callbacks after ``close()``.
protocol LogSink: AnyObject {
    /// True while the sink accepts another batch.
    var isReady: Bool { get }
    /// Called when `isReady` has become true.
    var onReady: (() -> Void)? { get set }
    /// Called with the number of batches that have newly arrived, or with 0 for progress short of that.
    /// Batches arrive in the order in which they were sent.
    var onArrived: ((Int) -> Void)? { get set }
    /// Called when all batches that have not arrived are lost, and must be sent again.
    var onLost: (() -> Void)? { get set }
    /// The size of the batches that suit the sink.
    var batchBytes: Int { get }
    /// True while a request is open and the server has not failed so far. A stopping sidecar keeps waiting then,
    /// because the request has a deadline of its own.
    var isAwaitingAnswer: Bool { get }
    /// How many of the records that were reported as arrived the server will never have, and why the last of them.
    var dropped: (count: Int, why: String)? { get }
    /// Why batches do not arrive at present; nil if they do.
    var failure: String? { get }
    /// Call this only while `isReady` is true.
    func send(_ batch: [UInt8])
    /// Called when a stopping sidecar has sent its last batch, and waits for it to arrive.
    func flush()
    func close()
}

extension LogSink {
    /// The default batch size. With one batch in flight, throughput is the batch size divided by the round trip, so
    /// batches should be large. Servers commonly accept up to 1 MiB.
    var batchBytes: Int { 512 << 10 }
    var isAwaitingAnswer: Bool { false }
    var dropped: (count: Int, why: String)? { nil }
    func flush() {}
}
