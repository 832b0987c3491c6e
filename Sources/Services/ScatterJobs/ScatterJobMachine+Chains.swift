// How jobs depend on their sources: when one starts or fails, and how long a source's results are kept for it.
//
// A source that is deleted, or expires, while a job needs its results stays in the table under an id that no job can be given. So its
// name is free, and its data is repaired like any other.
import Model
import Scheduling
import Wire

extension ScatterJob {
    /// Only the data is left, for other jobs.
    public var isDeleted: Bool { id.utf8.last == UInt8(ascii: "~") }

    var idAfterDeletion: String { "\(id)~\(uid)~" }

    /// The blobs that another job reads.
    var outputBlobs: [Blob] { header + results.flatMap(\.blobs) + referred + (end.merged?.blobs ?? []) }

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

    /// Why the job cannot get the data of its sources, however long it waits; nil if it may.
    private func obstacle(of job: ScatterJob) -> CoterieError? {
        let hasTakenData: Bool = job.chain.input != nil && job.isOpen || !job.chain.archive.isEmpty
        for named in job.neededSources {
            func unusable(_ what: String, _ hint: String) -> CoterieError {
                CoterieError(.conflict, "its source, gather \(named.id), \(what)", hint: hint)
            }
            let again: String = "submit both jobs again"
            guard let source = self.job(withKey: named.key) else { return unusable("was deleted", again) }
            if hasTakenData, source.run != named.run {
                return unusable("has run again since this job read a part of it", "submit this job again")
            }
            if source.hasReleasedResults || source.end.merged?.blobs.contains(where: \.isReleased) == true {
                return unusable("no longer has its results, which were delivered and then removed to make room", again)
            }
            let canRetry: Bool = source.isSubmitted && !source.isDeleted
            let retry: String =
                canRetry ? "continue with: coterie gather retry \(named.id); coterie gather retry \(job.id)" : again
            switch source.state {
            case .running, .succeeded: break
            case .partial:
                guard job.spec.strict else { break }
                return CoterieError(.conflict, named.partialText, hint: "a strict job refuses that; \(retry)")
            case .cancelled: return unusable("was cancelled", retry)
            case .failed:
                // The remedy of a source's own source would mislead.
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
            WaitReason("its source, gather \($0), is still running", cause: .sourceRunning)
        }
    }

    /// Starts or fails this job if it waits for sources, and then the jobs that wait for it.
    /// - Parameter isPatient: a job does not fail before it has all from its client, so that it can be retried.
    mutating func reviewChain(from id: String, now: UInt64, isPatient: Bool = true) {
        var pending: [String] = [id]
        while let next = pending.popLast() {
            guard let job = table[next] else { continue }
            if job.state.isTerminal {
                pending += dependents(of: job).filter(running.contains).reversed()
                for source in job.chain.sources { removeIfUnneeded(source.key) }
            } else if !job.awaitsSources {
                for source in job.chain.sources { removeIfUnneeded(source.key) }
            } else if let error = obstacle(of: job) {
                guard job.isSubmitted || !isPatient && next == id else { continue }
                let end: JobEnd = JobEnd(.failed, because: "\(error)", cause: .sourceUnusable)
                _ = change(next) { $0.finish(end, now: now) }
                pending.append(next)
            } else if runningSources(of: job).isEmpty, job.chain.input == nil || job.isSubmitted {
                start(job, now: now)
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
        chain.isReady = true
        _ = change(job.id, isNewState: true) { job in
            job.chain = chain
            // The wait does not count against the deadline.
            job.startedAt = now
            return .done
        }
    }

    /// Why a retry of this ended job would be in vain, or would change what another job is reading.
    func chainRefusal(ofRetry retry: ScatterJobCommand.Retry, of job: ScatterJob) -> SchedulingResult? {
        guard retry.run == job.run, job.state.isTerminal, job.state != .succeeded || retry.merge != nil else {
            return nil
        }
        if let reader = dependents(of: job).first(where: { running.contains($0) && table[$0]?.chain.isReady == true }) {
            return .refused(
                .conflict, "gather \(reader) is reading the results of gather \(job.id)",
                hint: "wait for it, or cancel it first")
        }
        return obstacle(of: job).map { .refused(.conflict, "gather \(job.id): \($0.message)", hint: $0.hint) }
    }

    mutating func removeIfUnneeded(_ key: UInt64) {
        if let source = job(withKey: key), source.isDeleted, !isNeeded(source) { remove(source.id) }
    }

    /// For a job's document: its sources, the jobs that take data from it, and those that still need that.
    public func chainMembers(of job: ScatterJob) -> [JSONValue.Member] {
        func described(_ named: JobSource, use: String) -> JSONValue {
            let source: ScatterJob? = self.job(withKey: named.key)
            let state: String = source.flatMap { $0.isDeleted ? nil : $0.state.rawValue } ?? "deleted"
            return ["id": .string(named.id), "use": .string(use), "state": .string(state)]
        }
        let sources: [JSONValue] =
            (job.chain.input.map { [described($0, use: "input")] } ?? [])
            + job.chain.files.map { described($0, use: "files") }
        let consumers: [String] = (table.consumers[job.key] ?? []).filter { table[$0]?.isDeleted == false }.sorted()
        let lists: [(name: String, items: [JSONValue])] = [
            ("sources", sources), ("sourceWarnings", job.chain.warnings.map { .string($0) }),
            ("consumers", consumers.map { .string($0) }), ("neededBy", dependents(of: job).map { .string($0) }),
        ]
        return lists.filter { !$0.items.isEmpty }.map { .init($0.name, .array($0.items)) }
    }
}
