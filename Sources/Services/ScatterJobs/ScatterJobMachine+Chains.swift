// How a job depends on its sources, the jobs whose results it reads: when the job starts or fails, and how long a
// source's results are kept for it.
//
// A source that is deleted, or expires, while a job needs its results stays in the job table under a special id that
// users cannot choose. So its original id is free for a new job, and nodes still replace lost copies of its data.
import Model
import Scheduling
import Wire

extension ScatterJob {
    /// Whether the job was deleted, and its record remains only because other jobs need its data.
    public var isDeleted: Bool { id.utf8.last == UInt8(ascii: "~") }

    var idAfterDeletion: String { "\(id)~\(uid)~" }

    /// The blobs (stored files) that another job reads when it uses this job as a source.
    public var outputBlobs: [Blob] {
        header + inheritedHeader + results.flatMap(\.blobs) + referred + (end.merged?.blobs ?? [])
    }

    /// The job has results, although perhaps not all.
    var hasOutput: Bool { state == .succeeded || state == .partial }
}

extension ScatterJobMachine {
    /// The ids of the jobs that still need the results of this one.
    public func dependents(of job: ScatterJob) -> [String] {
        guard let ids = table.consumers[job.key] else { return [] }
        return ids.filter { table[$0]?.neededSources.contains { $0.key == job.key } ?? false }.sorted()
    }

    func isNeeded(_ job: ScatterJob) -> Bool { !dependents(of: job).isEmpty }

    /// Why the job cannot get the data of its sources, however long it waits; nil if it can still get the data.
    func blocker(of job: ScatterJob, among sources: [JobSource]? = nil) -> CoterieError? {
        let hasTakenData: Bool = job.chain.input != nil && job.isOpen || !job.chain.archive.isEmpty
        for named in sources ?? job.neededSources {
            func unusable(_ what: String, _ hint: String) -> CoterieError {
                CoterieError(.conflict, "its source, gather \(named.id), \(what)", hint: hint)
            }
            let again: String = "submit both jobs again"
            guard let source = self.job(withKey: named.key) else { return unusable("was deleted", again) }
            let isRead: Bool = job.unreadSources.contains { $0.key == named.key }
            if isRead, hasTakenData, source.run != named.run {
                return unusable("has run again since this job read a part of it", "submit this job again")
            }
            if isRead, source.hasReleasedResults || source.end.merged?.blobs.contains(where: \.isReleased) == true {
                let past: String = source.spec.intermediate ? "used" : "delivered"
                return unusable("no longer has its results, which were \(past) and then removed to make room", again)
            }
            if job.needsRows(of: source), source.hasLostRows { return unusable(ScatterJob.lostRowsText, again) }
            let canRetry: Bool = source.isSubmitted && !source.isDeleted && !source.hasInheritedFailures
            let retry: String =
                canRetry ? "continue with: coterie gather retry \(named.id); coterie gather retry \(job.id)" : again
            switch source.state {
            case .running, .succeeded: break
            case .partial:
                guard job.refusesPartialResult(of: named) else { break }
                return CoterieError(.conflict, named.partialText, hint: "a strict job refuses that; \(retry)")
            case .cancelled: return unusable("was cancelled", retry)
            case .failed:
                // If the source failed because of its own source, do not quote that error, because the remedy in it is
                // for the source and would mislead here.
                let failure: GatherFailure? = source.end.failure ?? source.failures.first
                let text: String? = failure.map {
                    $0.cause == .sourceUnusable
                        ? "it could not use its own source" : ($0.shard.map { "shard \($0): " } ?? "") + $0.error
                }
                return unusable(
                    "has failed" + (text.map { ": \($0.clipped(GatherFailure.errorBytes / 2))" } ?? ""), retry)
            }
        }
        return nil
    }

    private func runningSources(of job: ScatterJob) -> [String] {
        Set(job.neededSources.filter { self.job(withKey: $0.key)?.state == .running }.map(\.id)).sorted()
    }

    public func waitsForSources(of job: ScatterJob) -> [WaitReason] {
        guard job.awaitsSources else { return [] }
        return runningSources(of: job).map {
            WaitReason(
                "its source, gather \($0), is \(self[$0]?.isHeld == true ? "held" : "still running")",
                cause: .sourceRunning)
        }
    }

    /// Starts or fails this job if it waits for sources, and then the jobs that wait for it.
    /// - Parameter awaitsSubmission: if true, a job with an unusable source fails only after its client has sent
    ///   everything, because only a completely submitted job can be retried.
    mutating func reviewChain(from id: String, now: UInt64, awaitsSubmission: Bool = true) {
        var pending: [String] = [id]
        while let next = pending.popLast() {
            guard let job = table[next] else { continue }
            if job.state.isTerminal {
                pending += dependents(of: job).filter(running.contains).reversed()
                for source in job.chain.sources { removeIfUnneeded(source.key) }
            } else if !job.awaitsSources {
                for source in job.chain.sources { removeIfUnneeded(source.key) }
            } else if let error = blocker(of: job) {
                guard job.isSubmitted || !awaitsSubmission && next == id else { continue }
                fail(job, blockedBy: error, now: now)
                pending.append(next)
            } else if runningSources(of: job).isEmpty, job.chain.input == nil || job.isSubmitted {
                start(job, now: now)
                inheritWarnings(next)
                for source in job.chain.after { removeIfUnneeded(source.key) }
            }
        }
    }

    private mutating func start(_ job: ScatterJob, now: UInt64) {
        let needed: Set<UInt64> = Set(job.neededSources.map(\.key))
        func bound(_ named: JobSource) -> JobSource {
            guard needed.contains(named.key), let source = self.job(withKey: named.key) else { return named }
            var bound: JobSource = named
            bound.run = source.run
            bound.isPartial = source.state == .partial
            return bound
        }
        var chain: JobChain = job.chain
        chain.input = chain.input.map(bound)
        chain.files = chain.files.map(bound)
        chain.joined = chain.joined.map(bound)
        chain.after = chain.after.map(bound)
        chain.hasWaited = !chain.after.isEmpty
        chain.isReady = true
        _ = change(job.id, isNewState: true) { job in
            job.chain = chain
            // Restart the clock, so that the wait for the sources does not count against the job's deadline.
            job.startedAt = now
            return .done
        }
    }

    /// The refusal for a retry of this ended job, if its sources are unusable or another job is reading its results;
    /// otherwise nil.
    func chainRefusal(ofRetry retry: ScatterJobCommand.Retry, of job: ScatterJob) -> SchedulingResult? {
        guard retry.run == job.run, job.state.isTerminal, job.state != .succeeded || retry.merge != nil else {
            return nil
        }
        if let reader = dependents(of: job).first(where: { running.contains($0) && table[$0]?.chain.isReady == true }) {
            return .refused(
                .conflict, "gather \(reader) is reading the results of gather \(job.id)",
                hint: "wait for it, or cancel it first")
        }
        let error: CoterieError? = blocker(of: job).map { trace($0, of: job).error }
        return error.map { .refused(.conflict, "gather \(job.id): \($0.message)", hint: $0.hint) }
    }

    mutating func removeIfUnneeded(_ key: UInt64) {
        if let source = job(withKey: key), source.isDeleted, !isNeeded(source) { remove(source.id) }
    }

    /// The members of a job's JSON document that list its sources, the jobs that take data from it, and the jobs that
    /// still need its data.
    public func chainMembers(of job: ScatterJob) -> [JSONValue.Member] {
        func described(_ named: JobSource, use: String) -> JSONValue {
            let source: ScatterJob? = self.job(withKey: named.key)
            let state: String = source.flatMap { $0.isDeleted ? nil : $0.state.rawValue } ?? "deleted"
            return ["id": .string(named.id), "use": .string(use), "state": .string(state)]
        }
        let sources: [JSONValue] =
            job.chain.inputSources.map { described($0, use: job.chain.isEach ? "each" : "input") }
            + job.chain.files.map { described($0, use: "files") } + job.chain.after.map { described($0, use: "after") }
        let consumers: [String] = (table.consumers[job.key] ?? []).filter { table[$0]?.isDeleted == false }.sorted()
        let lists: [(name: String, items: [JSONValue])] = [
            ("sources", sources), ("sourceWarnings", job.sourceWarnings(withLabels: false).map { .string($0) }),
            ("consumers", consumers.map { .string($0) }), ("neededBy", dependents(of: job).map { .string($0) }),
        ]
        return lists.filter { !$0.items.isEmpty }.map { .init($0.name, .array($0.items)) }
    }
}
