// Every public declaration of CoterieClient in cf94399, used with its types. The compiler is the check: the tests do not build when
// a declaration disappears or changes incompatibly. Add to this file after a release; never edit what it has.
import CoterieClient

private enum ReleasedClientAPI {
    static func sendable<each T: Sendable>(_: repeat (each T).Type) {}
    static func value<each T: Hashable & Sendable>(_: repeat (each T).Type) {}
    static func identifiable<each T: Identifiable>(_: repeat (each T).Type) {}
    static func named<T: RawRepresentable<String> & Hashable & Sendable>(_: T.Type, _: [T]) {}

    static func cluster(text: String?) async throws {
        let _: any Actor = try await Cluster.connect()
        let cluster: Cluster = try await .connect(
            to: text, keyFile: text, timeout: Duration.zero, waitsForCluster: true)
        let _: (JobQueue, Election) = (cluster.queue(""), cluster.election(""))
        let _: [String] = try await cluster.queueNames()
        let _: ClusterStatus = try await cluster.status()
        let _: [Member] = try await cluster.members()
        let _: Job? = try await cluster.reserve(from: [""])
        let _: Job? = try await cluster.reserve(from: [""], wait: Duration.zero)
        await cluster.close()
    }

    static func queue(_ queue: JobQueue, body: AnySequence<UInt8>, priority: UInt32, time: Duration, key: String?)
        async throws
    {
        sendable(JobQueue.self, JobQueue.Jobs.self)
        let _: KeyPath<JobQueue, String> = \.name
        let _: UInt64 = try await queue.put(body)
        let _: UInt64 = try await queue.put(body, priority: priority, delay: time, timeToRun: time, key: key)
        let _: UInt64 = try await queue.put("")
        let _: UInt64 = try await queue.put("", priority: priority, delay: time, timeToRun: time, key: key)
        let _: [UInt64] = try await queue.put(contentsOf: AnySequence([body]))
        let _: [UInt64] = try await queue.put(contentsOf: [body], priority: priority, delay: time, timeToRun: time)
        let _: Job? = try await queue.reserve()
        let _: Job? = try await queue.reserve(wait: time)
        let iterator: JobQueue.Jobs = queue.jobs.makeAsyncIterator()
        let _: Job? = try await iterator.next()
        for try await job in queue.jobs { let _: Job = job }
        let _: WaitingJob? = try await queue.peek()
        let _: QueueStatistics = try await queue.statistics()
        let _: Int = try await queue.kick(Int.max)
        let _: Int = try await queue.purge()
        try await queue.delete(UInt64.max)
        try await queue.set(["": ""])
        try await queue.pause(for: time)
    }

    static func job(_ job: Job, priority: UInt32?) async throws {
        sendable(Job.self)
        identifiable(Job.self)
        let _: (UInt64, String, [UInt8], UInt32) = (job.id, job.queue, job.body, job.priority)
        let _: (Duration, Int, UInt64, String) = (job.timeToRun, job.attempt, job.lease, job.text)
        try await job.delete()
        try await job.release()
        try await job.release(delay: Duration.zero, priority: priority)
        try await job.bury()
        try await job.bury(priority: priority)
        try await job.touch()
    }

    static func election(_ election: Election, work: @escaping @Sendable (Leadership) async throws -> Int) async throws
    {
        sendable(Election.self, Leadership.self)
        let _: String = election.name
        let _: Int = try await election.lead(work)
        let _: Int = try await election.lead(timeToLive: Duration.zero, work)
        let _: Leader? = try await election.leader()
        let _: Leadership = try await election.campaign()
        let leadership: Leadership = try await election.campaign(timeToLive: Duration.zero)
        let _: (String, UInt64, Bool) = (leadership.election, leadership.token, leadership.isHeld)
        await leadership.ended()
        await leadership.resign()
    }

    static func documents() {
        value(ClusterStatus.self, Member.self, QueueStatistics.self, WaitingJob.self, Leader.self)
        identifiable(Member.self, WaitingJob.self)
        named(Member.State.self, [.alive, .suspect, .dead, .left])
        named(Member.Role.self, [.leader, .voter, .learner, .none])
        named(WaitingJob.State.self, [.ready, .reserved, .delayed, .buried])
        let _: [WritableKeyPath<ClusterStatus, String>] = [\.name, \.node, \.version]
        let _: WritableKeyPath<ClusterStatus, String?> = \.leader
        let _: [WritableKeyPath<ClusterStatus, [String]>] = [\.voters, \.learners]
        let _: [WritableKeyPath<Member, String>] = [\.id, \.name, \.address, \.version]
        let _: WritableKeyPath<Member, Member.State> = \.state
        let _: WritableKeyPath<Member, Member.Role> = \.role
        let _: WritableKeyPath<Member, [String: String]> = \.tags
        let _: WritableKeyPath<Member, Bool> = \.isCordoned
        let _: [WritableKeyPath<QueueStatistics, UInt64>] = [\.ready, \.reserved, \.delayed, \.buried, \.total]
        let _: WritableKeyPath<WaitingJob, UInt64> = \.id
        let _: WritableKeyPath<WaitingJob, WaitingJob.State> = \.state
        let _: WritableKeyPath<WaitingJob, [UInt8]> = \.body
        let _: KeyPath<WaitingJob, String> = \.text
        let _: WritableKeyPath<Leader, String> = \.name
        let _: WritableKeyPath<Leader, String?> = \.node
        let _: WritableKeyPath<Leader, UInt64> = \.token
    }

    static func errors(hint: String?) {
        value(CoterieError.self)
        named(
            CoterieError.Code.self,
            [
                .failed, .badInput, .noCluster, .noLeader, .notFound, .notAllowed, .deadline, .outcomeUnknown, .partial,
                .conflict, .tooLarge, .busy, .unavailable, .interrupted,
            ])
        let _: [CoterieError.Code] = CoterieError.Code.allCases
        let _: any Error & CustomStringConvertible = CoterieError(.failed, "")
        let _: Int32 = CoterieError(.failed, "", hint: hint).exitCode.rawValue
        let _: WritableKeyPath<CoterieError, CoterieError.Code> = \.code
        let _: WritableKeyPath<CoterieError, String> = \.message
        let _: WritableKeyPath<CoterieError, String?> = \.hint
    }
}
