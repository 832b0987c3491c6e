// The operations on queues, for the command line, the HTTP API and the Swift client.
import Client
import EventLoop
import Model
import Protocol
import Queues
import Wire

/// The queue operations of one client. Confined to its client's event loop. A command that the cluster refuses throws
/// the reason.
public struct QueueAPI {
    /// What to do with one job.
    public enum Action: Sendable {
        /// Deletes the job. `lease` is the token of the job's reservation; it can be nil if the job is not reserved.
        case delete(lease: UInt64?)
        case complete(lease: UInt64, result: [UInt8])
        /// Returns the job to its queue. Without a priority, the job keeps its own.
        case release(lease: UInt64, priority: UInt32?, delayMilliseconds: UInt64)
        case bury(lease: UInt64, priority: UInt32?)
        /// Stores a failure with the job. Releases the job after the delay, or buries it if there is none.
        case fail(lease: UInt64, reason: String, standardError: [UInt8] = [], delayMilliseconds: UInt64? = nil)
        /// Returns the job to its queue without counting an attempt. `reason` says why its work was cut short.
        case giveBack(lease: UInt64, delayMilliseconds: UInt64, reason: String? = nil)
        case touch(lease: UInt64)
        /// Deletes the job in any state.
        case cancel
    }

    public enum Outcome: Sendable {
        case done
        /// The job was buried, because it has used up the attempts that its queue allows.
        case buried
        case notFound
        case leaseExpired
    }

    private let client: ClusterClient
    private let key: CommandKey?

    /// - Parameter key: an idempotency key. An operation that consists of a single command then takes effect only once,
    ///   however often it is repeated.
    public init(_ client: ClusterClient, key: CommandKey? = nil) { (self.client, self.key) = (client, key) }

    // MARK: - Producers

    /// All jobs are accepted, or none.
    nonisolated(nonsending) public func put(_ jobs: [NewJob]) async throws(CoterieError) -> [InsertedJob] {
        guard case .inserted(let inserted) = try await send(.put(jobs)), inserted.count == jobs.count else {
            throw .unexpectedAnswer(key)
        }
        return inserted
    }

    /// - Parameter keepsOutcome: keeps the job's outcome for ``outcome(of:wait:)``, until an hour after the job's end.
    nonisolated(nonsending) public func put(_ job: NewJob, keepsOutcome: Bool) async throws(CoterieError) -> InsertedJob
    {
        guard case .inserted(let jobs) = try await send(keepsOutcome ? .putAwaited(job) : .put([job])),
            let inserted = jobs.first
        else { throw .unexpectedAnswer(key) }
        return inserted
    }

    /// The job's outcome once it is done, cancelled or buried, or its state after `wait`. Polls at growing intervals,
    /// so a wait costs the cluster no memory and survives the loss of any node.
    nonisolated(nonsending) public func outcome(of id: UInt64, wait: TimeSpan) async throws(CoterieError) -> JSONValue {
        let loop: EventLoop = client.loop
        let start: MonotonicTime = loop.now
        while true {
            do {
                let outcome: JSONValue = try await client.query(.jobOutcome(id))
                let hasEnded: Bool = ["done", "cancelled", "buried"].contains(outcome["state"]?.stringValue)
                if hasEnded || loop.now - start >= wait { return outcome }
            } catch  where error.code == .notFound {
                throw CoterieError(
                    .notFound, "there is no job \(id), and no outcome of it",
                    hint: "an outcome is kept for an hour, and only if the put asked for it")
            } catch
                where [.noLeader, .noCluster, .unavailable, .deadline].contains(error.code) && loop.now - start < wait
            {
                // The job survives an outage of the cluster, so keep waiting.
            }
            await loop.sleep(min(max((loop.now - start) / 8, .milliseconds(2)), .milliseconds(250)))
        }
    }

    // MARK: - Workers

    /// Reserves up to `count` of the most urgent jobs of these queues. The result is empty if no job is ready within
    /// `wait`. The jobs of a container's `holder` return to their queues when that container ends.
    nonisolated(nonsending) public func reserve(
        from queues: [String], count: Int = 1, wait: TimeSpan? = nil, holder: UInt64 = 0
    ) async throws(CoterieError) -> [ReservedJob] {
        let command: QueueCommand = .reserve(tubes: queues, holder: holder, count: count)
        guard case .reserved(let jobs) = try await send(command, wait: wait) else { throw .unexpectedAnswer(key) }
        return jobs
    }

    /// Reserves a job that the worker may never start, so that giving it back leaves no trace. Nil if no such job is
    /// ready, or if the cluster's feature level is too low. An ordinary reserve may still find one then.
    nonisolated(nonsending) public func reserveAhead(from queue: String, holder: UInt64) async throws(CoterieError)
        -> ReservedJob?
    {
        let result: QueueResult
        do { result = try await send(.reserveAhead(tubes: [queue], holder: holder, count: 1)) } catch {
            guard error.code == .conflict else { throw error }
            return nil
        }
        guard case .reserved(let jobs) = result else { throw .unexpectedAnswer(key) }
        return jobs.first
    }

    nonisolated(nonsending) public func attempt(_ action: Action, on id: UInt64) async throws(CoterieError) -> Outcome {
        switch try await send(command(for: action, on: id)) {
        case .done: return .done
        case .buried: return .buried
        case .notFound: return .notFound
        case .leaseExpired: return .leaseExpired
        case .inserted, .reserved, .kicked, .purged, .refused, .pipeline: throw .unexpectedAnswer(key)
        }
    }

    /// Performs the action, and throws if it had no effect. So the outcome is `done` or `buried`.
    @discardableResult
    nonisolated(nonsending) public func perform(_ action: Action, on id: UInt64) async throws(CoterieError) -> Outcome {
        let outcome: Outcome = try await attempt(action, on: id)
        switch outcome {
        case .done, .buried: return outcome
        case .notFound:
            throw CoterieError(.notFound, "job \(id) does not exist, or is in no state in which this can be done")
        case .leaseExpired:
            throw CoterieError(
                .conflict, "job \(id) is not reserved under this lease",
                hint: "its time to run has passed, or the token is that of another reservation; touch a job in time")
        }
    }

    /// Releases all jobs that are reserved under `holder`, the id of a worker, after that worker was killed.
    nonisolated(nonsending) public func giveBack(holder: UInt64) async throws(CoterieError) {
        guard case .done = try await send(.releaseHolder(holder)) else { throw .unexpectedAnswer(key) }
    }

    // MARK: - Operators

    /// Makes up to `count` buried or delayed jobs ready, and returns how many. It names each job, because beanstalkd's kick
    /// takes delayed jobs once none is buried.
    nonisolated(nonsending) public func kick(_ queue: String, count: Int, state: JobState = .buried)
        async throws(CoterieError) -> Int
    {
        var (left, sent, total): (Int, Int, Int) = (count, 0, 0)
        while left > 0 {
            let list: JSONValue = try await client.query(
                .queueJobs(queue, state: state, limit: min(left, SteppedKick.stepJobs)))
            let ids: [UInt64] = (list["jobs"]?.arrayValue ?? []).compactMap { $0["id"]?.intValue }.map {
                UInt64(clamping: $0)
            }
            // The commands are sent together, so that they share a log entry.
            let results: [LoopFuture<Bool>] = zip(sent..., ids).map { [client, key] number, id in
                LoopFuture(on: client.loop) { () throws(CoterieError) in
                    try await QueueAPI(client, key: key?.advanced(by: number)).send(.kickJob(id: id)) == .done
                }
            }
            for result in results where try await result.value() { total += 1 }
            sent += ids.count
            // Jobs that fail again meanwhile must not keep the loop going.
            left = ids.isEmpty ? 0 : min(left, Int(list["total"]?.intValue ?? 0)) - ids.count
        }
        return total
    }

    /// Makes this job of the queue ready. Throws unless it is in that state.
    nonisolated(nonsending) public func kick(_ queue: String, job id: UInt64, state: JobState = .buried)
        async throws(CoterieError)
    {
        let job: JSONValue = try await client.query(.jobStatistics(id))
        guard job["tube"]?.stringValue == queue else { throw CoterieError(.notFound, "\(queue) has no job \(id)") }
        guard job["state"]?.stringValue == state.name, try await send(.kickJob(id: id)) == .done else {
            throw CoterieError(
                .conflict, "job \(id) is not \(state.name)",
                hint: state == .buried && job["state"] == "delayed"
                    ? "it is delayed; `coterie queue kick --delayed` ends a delay" : nil)
        }
    }

    /// Pauses a queue; zero milliseconds end a pause. An unknown queue is an error, unless `creates` is set.
    nonisolated(nonsending) public func pause(_ queue: String, milliseconds: UInt64, creates: Bool)
        async throws(CoterieError)
    {
        guard case .done = try await send(.pause(tube: queue, milliseconds: milliseconds, create: creates)) else {
            throw CoterieError(.notFound, "there is no tube \(queue)")
        }
    }

    /// Deletes the jobs that are not reserved. Returns how many, or nil for an unknown queue.
    nonisolated(nonsending) public func purge(_ queue: String) async throws(CoterieError) -> Int? {
        switch try await send(.purge(tube: queue)) {
        case .purged(let count): return count
        case .notFound: return nil
        default: throw .unexpectedAnswer(key)
        }
    }

    /// Changes a queue's settings. An empty value restores the default.
    nonisolated(nonsending) public func set(_ settings: [String: String], of queue: String) async throws(CoterieError) {
        guard case .done = try await send(.setTube(name: queue, settings: settings)) else {
            throw .unexpectedAnswer(key)
        }
    }

    // MARK: - Commands

    nonisolated(nonsending) private func command(for action: Action, on id: UInt64) async throws(CoterieError)
        -> QueueCommand
    {
        switch action {
        case .delete(let lease): return .delete(id: id, lease: lease)
        case .complete(let lease, let result):
            guard result.count <= QueueLimits.resultBytes else {
                throw CoterieError(.tooLarge, "the result of job \(id) is larger than \(QueueLimits.resultBytes) bytes")
            }
            return .complete(id: id, lease: lease, result: result)
        case .release(let lease, let given, let delay):
            return .release(id: id, lease: lease, priority: try await priority(given, id), delayMilliseconds: delay)
        case .bury(let lease, let given): return .bury(id: id, lease: lease, priority: try await priority(given, id))
        case .fail(let lease, let reason, let standardError, let delay):
            let failure: JobFailure = JobFailure(exitCode: nil, reason: reason, standardError: standardError)
            return .fail(id: id, lease: lease, failure, delayMilliseconds: delay)
        case .giveBack(let lease, let delay, let reason):
            guard let reason, try await client.usableLevel() >= FeatureLevel.finishedJobs else {
                return .giveBack(id: id, lease: lease, delayMilliseconds: delay)
            }
            return .interrupt(id: id, lease: lease, JobFailure(exitCode: nil, reason: reason), delayMilliseconds: delay)
        case .touch(let lease): return .touch(id: id, lease: lease)
        case .cancel: return .cancel(id: id)
        }
    }

    /// Returns the given priority, or else the job's current priority. The current priority is read from the job's
    /// statistics instead of by a peek, because a worker may lack the permission to peek.
    nonisolated(nonsending) private func priority(_ given: UInt32?, _ id: UInt64) async throws(CoterieError) -> UInt32 {
        if let given { return given }
        guard let own = try await client.query(.jobStatistics(id))["pri"]?.intValue else {
            throw .unexpectedAnswer(nil)
        }
        return UInt32(clamping: own)
    }

    nonisolated(nonsending) private func send(_ command: QueueCommand, wait: TimeSpan? = nil) async throws(CoterieError)
        -> QueueResult
    {
        guard case .queue(let result) = try await client.command(.queue(command), wait: wait, key: key) else {
            throw .unexpectedAnswer(key)
        }
        if case .refused(let code, let message) = result { throw CoterieError(code, message) }
        return result
    }
}

extension ClusterClient {
    /// The feature level whose commands the cluster takes.
    nonisolated(nonsending) func usableLevel() async throws(CoterieError) -> Int {
        Int(clamping: try await query(.version)["usableFeatureLevel"]?.intValue ?? 0)
    }
}

extension CoterieError {
    /// The error for an answer of the wrong kind. With an idempotency key, the likely cause is that the key was reused:
    /// the cluster repeats its answer to the first command with that key.
    static func unexpectedAnswer(_ key: CommandKey?) -> CoterieError {
        guard key != nil else {
            return CoterieError(.failed, "the node's answer could not be read", hint: "use the same version of coterie")
        }
        return CoterieError(
            .conflict, "the cluster gave the answer to another request",
            hint: "use each Idempotency-Key for one request")
    }
}
