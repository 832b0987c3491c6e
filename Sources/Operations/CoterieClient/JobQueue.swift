// Queues: durable, replicated, with beanstalkd's rules (docs/guides/queues.md).
import API
import Client
import EventLoop
import Model
import Queues
import Wire

/// A queue of the cluster. Obtained from ``Cluster/queue(_:)``.
///
/// A job is delivered at least once: a worker reserves it, and deletes it when the work is done. If the worker fails, the
/// job is handed out again.
public struct JobQueue: Sendable {
    public let name: String
    let cluster: Cluster

    // MARK: - Putting

    /// Adds a job, which is on the disks of a majority of the nodes when this function returns.
    ///
    /// - Parameters:
    ///   - priority: smaller is sooner; below 1,024 is urgent.
    ///   - delay: how long the job is withheld from workers.
    ///   - timeToRun: how long a worker may take before the job is handed out again, unless the worker touches it.
    ///   - key: while the queue holds a job with the same key, nothing is added and that job's id is returned.
    /// - Returns: the job's id.
    @discardableResult
    public func put(
        _ body: some Sequence<UInt8>, priority: UInt32 = 1_024, delay: Duration = .zero,
        timeToRun: Duration = .seconds(60), key: String? = nil
    ) async throws -> UInt64 {
        try await put(newJob(body, priority, delay, timeToRun, key), keepsOutcome: false)
    }

    /// Adds a job with a text.
    @discardableResult
    public func put(
        _ text: String, priority: UInt32 = 1_024, delay: Duration = .zero, timeToRun: Duration = .seconds(60),
        key: String? = nil
    ) async throws -> UInt64 {
        try await put(text.utf8, priority: priority, delay: delay, timeToRun: timeToRun, key: key)
    }

    /// Adds up to 16,384 jobs, of at most 4 MiB together, with one request. All of them are accepted, or none.
    /// - Returns: the ids, in the same order.
    @discardableResult
    public func put(
        contentsOf bodies: some Sequence<some Sequence<UInt8>>, priority: UInt32 = 1_024, delay: Duration = .zero,
        timeToRun: Duration = .seconds(60)
    ) async throws -> [UInt64] {
        try Task.checkCancellation()
        let jobs: [NewJob] = bodies.map { newJob($0, priority, delay, timeToRun, nil) }
        return try await cluster.run { try await $0.queues.put(jobs).map(\.id) }
    }

    /// Adds a job as `put` does, and keeps its outcome for an hour after its end, for ``outcome(of:wait:)``.
    public func submit(
        _ body: some Sequence<UInt8>, priority: UInt32 = 1_024, delay: Duration = .zero,
        timeToRun: Duration = .seconds(60), key: String? = nil
    ) async throws -> UInt64 {
        try await put(newJob(body, priority, delay, timeToRun, key), keepsOutcome: true)
    }

    /// The outcome of a job that was added with ``submit(_:priority:delay:timeToRun:key:)``. Nil if the job does not
    /// end within `wait`.
    public func outcome(of id: UInt64, wait: Duration = .zero) async throws -> QueueJobOutcome? {
        try QueueJobOutcome(try await cluster.run { try await $0.queues.outcome(of: id, wait: TimeSpan(wait)) })
    }

    private func newJob(
        _ body: some Sequence<UInt8>, _ priority: UInt32, _ delay: Duration, _ timeToRun: Duration, _ key: String?
    ) -> NewJob {
        NewJob(
            tube: name, priority: priority, delayMilliseconds: delay.milliseconds,
            ttrMilliseconds: timeToRun.milliseconds, body: Array(body), key: key)
    }

    private func put(_ job: NewJob, keepsOutcome: Bool) async throws -> UInt64 {
        try Task.checkCancellation()
        return try await cluster.run { try await $0.queues.put(job, keepsOutcome: keepsOutcome).id }
    }

    // MARK: - Working

    /// Takes the next job, or returns nil if none is ready within `wait`.
    public func reserve(wait: Duration = .zero) async throws -> Job? {
        try await cluster.reserve(from: [name], wait: wait)
    }

    /// The jobs of the queue as they become ready, each reserved for the caller. Ends when the task is cancelled.
    public var jobs: Jobs { Jobs(queue: self) }

    public struct Jobs: AsyncSequence, AsyncIteratorProtocol, Sendable {
        let queue: JobQueue

        public func makeAsyncIterator() -> Jobs { self }

        public func next() async throws -> Job? {
            while !Task.isCancelled {
                do {
                    if let job = try await queue.reserve(wait: .seconds(60)) { return job }
                } catch is CancellationError { return nil }
            }
            return nil
        }
    }

    // MARK: - Looking and managing

    /// The next job without reserving it: ready if there is one, else delayed, else buried.
    public func peek() async throws -> WaitingJob? {
        do {
            return try WaitingJob(try await cluster.query(.nextJob(name, state: nil)))
        } catch let error as CoterieError where error.code == .notFound { return nil }
    }

    /// How many jobs the queue has. All numbers are zero for a queue that was never used.
    public func statistics() async throws -> QueueStatistics {
        do {
            return try QueueStatistics(try await cluster.query(.queue(name)))
        } catch let error as CoterieError where error.code == .notFound { return QueueStatistics() }
    }

    /// Up to `limit` jobs in this state, in the order in which they are served or kicked. At most 10,000.
    public func list(_ state: WaitingJob.State, limit: Int = 100) async throws -> [QueueJobSummary] {
        try await cluster.query(.queueJobs(name, state: JobState(name: state.rawValue), limit: limit)).list("jobs")
            .map(QueueJobSummary.init)
    }

    /// The settings that ``set(_:)`` changes.
    public func settings() async throws -> QueueSettings {
        try QueueSettings(try await cluster.query(.queueSettings(name)).member("settings"))
    }

    /// Deletes a job in any state. Its worker finds out when it renews the reservation.
    public func cancel(_ id: UInt64) async throws { try await cluster.perform(.cancel, on: id) }

    /// Makes up to `count` buried jobs ready again. With `delayed`, it ends the delays of that many jobs instead.
    /// - Returns: how many.
    @discardableResult
    public func kick(_ count: Int, delayed: Bool = false) async throws -> Int {
        try await cluster.run { try await $0.queues.kick(name, count: count, state: delayed ? .delayed : .buried) }
    }

    /// Deletes a job that is not reserved.
    public func delete(_ id: UInt64) async throws {
        try await cluster.perform(.delete(lease: nil), on: id)
    }

    /// Deletes all jobs that are not reserved.
    /// - Returns: how many.
    @discardableResult
    public func purge() async throws -> Int {
        try await cluster.run { try await $0.queues.purge(name) } ?? 0
    }

    /// Changes settings, for example `["max-attempts": "5"]`. An empty value restores the default. docs/guides/queues.md lists
    /// them.
    public func set(_ settings: [String: String]) async throws {
        try await cluster.run { try await $0.queues.set(settings, of: name) }
    }

    /// Hands out no jobs for this time. Zero ends a pause.
    public func pause(for duration: Duration) async throws {
        try await cluster.run { try await $0.queues.pause(name, milliseconds: duration.milliseconds, creates: true) }
    }
}

/// A job that this program has reserved. When the work is done, delete it.
///
/// The methods fail with the code `conflict` if the job's time to run has passed, because another worker may have the
/// job now. They also take effect when called from a cancelled task, but then take no longer than a second.
public struct Job: Sendable, Identifiable {
    public let id: UInt64
    public let queue: String
    public let body: [UInt8]
    public let priority: UInt32
    /// How long the reservation lasts from now on, unless the job is touched.
    public let timeToRun: Duration
    /// How often the job was reserved, including this time.
    public let attempt: Int
    /// The token of this reservation. It rises with each reservation, so other systems can use it as a fencing token.
    public let lease: UInt64
    private let cluster: Cluster

    init(_ job: ReservedJob, cluster: Cluster) {
        id = job.id
        queue = job.tube
        body = job.body
        priority = job.priority
        timeToRun = .milliseconds(Int64(clamping: job.ttrMilliseconds))
        attempt = Int(job.reserves)
        lease = job.lease
        self.cluster = cluster
    }

    /// The body as a text. Bytes that are no UTF-8 are replaced.
    public var text: String { String(decoding: body, as: UTF8.self) }

    /// Deletes the job, because the work is done.
    public func delete() async throws { try await cluster.perform(.delete(lease: lease), on: id) }

    /// Deletes the job as done. A producer that has submitted the job gets the result, of at most 1 MiB.
    public func complete(result: some Sequence<UInt8>) async throws {
        try await cluster.perform(.complete(lease: lease, result: Array(result)), on: id)
    }

    /// Buries the job, with a reason that operators and its producer can read.
    public func bury(reason: String) async throws {
        try await cluster.perform(.fail(lease: lease, reason: reason), on: id)
    }

    /// Gives the job back, so that another worker can try. A queue with the setting `max-attempts` buries a job that
    /// has used up its attempts.
    public func release(delay: Duration = .zero, priority: UInt32? = nil) async throws {
        try await cluster.perform(
            .release(lease: lease, priority: priority ?? self.priority, delayMilliseconds: delay.milliseconds), on: id)
    }

    /// Puts the job aside until it is kicked or deleted.
    public func bury(priority: UInt32? = nil) async throws {
        try await cluster.perform(.bury(lease: lease, priority: priority ?? self.priority), on: id)
    }

    /// Renews the reservation: the job's time to run starts again.
    public func touch() async throws { try await cluster.perform(.touch(lease: lease), on: id) }

    /// Does the work while keeping the job reserved. Delete, release or bury the job afterwards.
    ///
    ///     try await job.whileReserved { try await resize(job.text) }
    ///     try await job.delete()
    ///
    /// If the reservation cannot be renewed, the work is cancelled an eighth of ``timeToRun`` before another worker can
    /// get the job, and the function throws an error with the code `conflict`.
    public func whileReserved<Value: Sendable>(_ work: @escaping @Sendable () async throws -> Value) async throws
        -> Value
    {
        var sent: MonotonicTime
        repeat {
            try Task.checkCancellation()
            sent = EventLoop.clock()
            try await touch()
        } while EventLoop.clock() - sent > TimeSpan(timeToRun) / 2
        let term = await cluster.keepReserved(self, sent: sent)
        let loss = CoterieError(
            .conflict, "the reservation of job \(id) could not be renewed", hint: "the job will be handed out again")
        do {
            let value = try await runUntilLoss(loss, ended: { await cluster.untilEnd(of: term) }, work: work)
            await cluster.resign(term)
            return value
        } catch {
            await cluster.resign(term)
            throw error
        }
    }
}

extension Cluster {
    /// Takes the most urgent job of several queues, or returns nil if none is ready within `wait`.
    public func reserve(from queues: [String], wait: Duration = .zero) async throws -> Job? {
        try Task.checkCancellation()
        let wait = TimeSpan(wait)
        let jobs: [ReservedJob] = try await run {
            try await $0.queues.reserve(from: queues, wait: wait > .zero ? wait : nil)
        }
        return jobs.first.map { Job($0, cluster: self) }
    }

    fileprivate func perform(_ action: QueueAPI.Action, on id: UInt64) async throws {
        _ = try await run { try await $0.queues.perform(action, on: id) }
    }
}

extension Duration {
    fileprivate var milliseconds: UInt64 { UInt64(clamping: TimeSpan(self).milliseconds) }
}
