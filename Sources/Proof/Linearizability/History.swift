// Records of what clients asked and were told. Tests collect them while clients run, and check them at the end.

/// A client's request.
public enum HistoryCall: Hashable, Sendable {
    case lease(key: String, LeaseModel.Input)
    case jobs(JobCall)

    /// Jobs are identified by a number that the producer chose and put into the body, unique in the whole history. The
    /// job's id would not do, because a producer without an answer does not know it.
    public enum JobCall: Hashable, Sendable {
        case put([Put])
        case reserve(tubes: [String], count: Int)
        case delete(job: UInt64, lease: UInt64)
        case release(job: UInt64, lease: UInt64, delayMilliseconds: UInt64)
        case touch(job: UInt64, lease: UInt64)
        case look(job: UInt64)
    }

    public struct Put: Hashable, Sendable {
        public var job: UInt64
        public var delayMilliseconds: UInt64
        public var ttrMilliseconds: UInt64
        public init(job: UInt64, delayMilliseconds: UInt64, ttrMilliseconds: UInt64) {
            self.job = job
            self.delayMilliseconds = delayMilliseconds
            self.ttrMilliseconds = ttrMilliseconds
        }
    }
}

/// The answer to a client.
public enum HistoryAnswer: Hashable, Sendable {
    case lease(LeaseModel.Output)
    case jobs(JobAnswer)

    public enum JobAnswer: Hashable, Sendable {
        /// The ids, in the order of the put.
        case inserted([UInt64])
        case reserved([Reservation])
        case plain(JobModel.Output)
    }

    public struct Reservation: Hashable, Sendable {
        public var job: UInt64
        public var id: UInt64
        public var lease: UInt64
        public init(job: UInt64, id: UInt64, lease: UInt64) {
            self.job = job
            self.id = id
            self.lease = lease
        }
    }
}

/// One operation of one client, from the call to its end. Counts as one, however often the client library sent it.
public struct HistoryOperation: Hashable, Sendable {
    public enum End: Hashable, Sendable {
        case answered(HistoryAnswer, at: Int64)
        /// Certainly not executed: it was never sent, or refused before anything was done.
        case refused(at: Int64)
        /// Unknown whether it was or will be executed. `at`: when the client gave up.
        case unknown(at: Int64?)
    }

    public var client: Int
    public var call: HistoryCall
    /// The time of the call in nanoseconds. All times of a history come from one clock.
    public var invoked: Int64
    public var end: End

    public init(client: Int, call: HistoryCall, invoked: Int64, end: End) {
        self.client = client
        self.call = call
        self.invoked = invoked
        self.end = end
    }
}

/// All operations, in the order in which they were called.
public struct History: Hashable, Sendable {
    public var operations: [HistoryOperation] = []
    /// Whether a reservation may end before its time to run (TTR) has passed. That can happen when a node releases a
    /// job that it reserved for a vanished client. See docs/internals/simulation.md, "Histories".
    public var mayGiveJobsBack = false
    /// How many nanoseconds early a lease or TTR may end, because of rounding to milliseconds and clocks of different
    /// speeds.
    public var slack: Int64 = 2_000_000

    public init() {}
}

/// Collects a history while clients run. Not thread-safe.
public struct HistoryRecorder: Sendable {
    public private(set) var history = History()

    public init() {}

    /// Records a call. The returned number identifies the operation until its end.
    public mutating func invoke(client: Int, _ call: HistoryCall, at time: Int64) -> Int {
        history.operations.append(
            HistoryOperation(client: client, call: call, invoked: time, end: .unknown(at: nil)))
        return history.operations.count - 1
    }

    public mutating func answer(_ operation: Int, _ answer: HistoryAnswer, at time: Int64) {
        history.operations[operation].end = .answered(answer, at: time)
    }

    /// Records that the operation was certainly not executed and never will be.
    public mutating func refuse(_ operation: Int, at time: Int64) {
        history.operations[operation].end = .refused(at: time)
    }

    /// Records an unknown outcome: the client gave up, or could not read the answer. An operation without any end
    /// counts as unknown too.
    ///
    /// Also use this for an acquire that waited and then got the answer "held". That answer is not a linearizable read,
    /// and a delayed duplicate of the command may still be granted.
    public mutating func giveUp(_ operation: Int, at time: Int64) {
        history.operations[operation].end = .unknown(at: time)
    }
}
