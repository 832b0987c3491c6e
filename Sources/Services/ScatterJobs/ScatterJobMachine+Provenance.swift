// How warnings and failures travel down a chain of jobs, so that the last stage can report them. These rules apply to jobs
// with a ``JobProvenance``.
import Model
import Scheduling

extension ScatterJob {
    /// The warnings that this job passes to a job that has it as a source.
    /// - Parameter id: the job's id when the other job was submitted.
    fileprivate func warnings(for successor: ScatterJob, as id: String) -> [StageWarning] {
        let shown: ScatterJob = shown(in: successor)
        var own: [StageWarning] = (provenance == nil ? chain.warnings : chain.notes).map { StageWarning($0) }
        own += zip(shown.status.warnings, status.warnings).map { StageWarning($0, labelled: $1) }
        own += checkpointWarnings.map { StageWarning($0) } + (provenance?.notes.warnings ?? [])
        if state == .partial {
            let partial: String = "only a partial result, from \(done.count) of \(shardCount) shards"
            own.insert(describeFirstFailure(for: successor, after: partial, separator: "; "), at: 0)
        }
        return (shown.provenance?.inherited ?? []) + own.map { $0.stored(prefix: "gather \(id): ") }
    }

    fileprivate var firstFailure: GatherFailure? { end.failure ?? failures.first ?? end.unfinished.first }

    /// This job as far as the public texts of a later stage may describe it.
    private func shown(in successor: ScatterJob) -> ScatterJob {
        successor.createdAtLevel >= FeatureLevel.unquotedSources ? withoutStandardError : self
    }

    fileprivate func describeFirstFailure(for successor: ScatterJob, after text: String, separator: String = ": ")
        -> StageWarning
    {
        guard let whole = firstFailure, let shown = shown(in: successor).firstFailure else { return StageWarning(text) }
        func describe(_ failure: GatherFailure, withLabel: Bool) -> String {
            let shard: ShardLabel? = failure.shard.map {
                ShardLabel($0, withLabel ? label(ofFailed: $0).clipped(100) : "")
            }
            return text + separator + (shard.map { $0.name + ": " } ?? "")
                + failure.error.clipped(GatherFailure.errorBytes / 3)
        }
        return StageWarning(describe(shown, withLabel: false), labelled: describe(whole, withLabel: true))
    }

    /// Whether the job has failed without starting, which only its sources can cause.
    fileprivate var isBlocked: Bool { state == .failed && awaitsSources }

    /// Whether a lower `minSuccess` would have made this failed job a partial one.
    fileprivate var lacksOnlySomeShards: Bool { end.failure == nil && !done.isEmpty }

    /// Whether a retry can give this ended job the results that it lacks.
    fileprivate var isMendable: Bool {
        isSubmitted && !isDeleted && retryRefusal == nil && state != .succeeded && !hasInheritedFailures
            && (awaitsSources || !hasLastingFailure)
    }
}

/// A source that keeps a later stage from starting.
private struct Obstacle {
    var named: JobSource
    /// Nil if the source was deleted.
    var source: ScatterJob?
    /// The stage that cannot start, whether it refuses a partial source, and what it says about the source.
    var stage: String
    var isStrict: Bool
    var error: CoterieError
}

/// Why a job cannot start, traced back to the first stage that failed.
struct SourceFailure {
    var error: CoterieError
    var labelledMessage: String
    var standardError: String = ""
}

extension ScatterJobMachine {
    /// The one remedy that reaches every branch of a pipeline, and that also takes a corrected input file.
    public static let rerunAdvice: String = "run the script again"
    /// A stage with `each` inherits the failed shards, so it needs the option too.
    public static let keepGoingAdvice: String =
        "to go on without the failed shards, give --min-success to their stage and to later ones with --each"
    /// A longer list of commands would not fit into a job's error.
    private static let remedyBytes: Int = 300
    /// Bounds the search for the first failure, which every stage of a long chain repeats within one command.
    private static let obstacleLimit: Int = 100

    /// Copies the warnings of the job's sources into its record. Call this when the job starts.
    mutating func inheritWarnings(_ id: String) {
        guard let job = table[id], var inherited = job.provenance?.inherited else { return }
        for named in job.chain.sources {
            // After a retry, the job keeps the warnings that belong to the data that it has already taken.
            guard let source = self.job(withKey: named.key), source.run == named.run else { continue }
            inherited.removeAll { $0.source == named.key }
            for var warning in source.warnings(for: job, as: named.id) {
                warning.source = named.key
                let text: String = warning.text(withLabel: true)
                if !inherited.contains(where: { $0.text(withLabel: true) == text }) { inherited.append(warning) }
            }
        }
        if inherited.count > JobChain.warningLimit {
            inherited = Array(inherited.prefix(JobChain.warningLimit))
            inherited.append(StageWarning("the earlier stages have more warnings than these"))
        }
        setInherited(inherited, of: job)
    }

    /// Warns if the job, which has just been retried, keeps data of a source that has run again since.
    mutating func noteReplacedSources(of id: String) {
        guard let job = table[id], var inherited = job.provenance?.inherited else { return }
        let needed: Set<UInt64> = Set(job.neededSources.map(\.key))
        for named in job.chain.inputSources + job.chain.files where !needed.contains(named.key) {
            guard let source = self.job(withKey: named.key), source.run != named.run else { continue }
            let warning = StageWarning(
                "gather \(id): its retry keeps what it took from gather \(named.id), which has run again since "
                    + "(submit gather \(id) again to use the new results)")
            if !inherited.contains(warning) { inherited.insert(warning, at: 0) }
        }
        setInherited(inherited, of: job)
    }

    private mutating func setInherited(_ warnings: [StageWarning], of job: ScatterJob) {
        guard warnings != job.provenance?.inherited else { return }
        _ = change(job.id) {
            $0.provenance?.inherited = warnings
            return .done
        }
    }

    /// Ends a job that cannot get the data of its sources.
    mutating func fail(_ job: ScatterJob, blockedBy blocker: CoterieError, now: UInt64) {
        // Other branches may fail after this job, so no list of retries would be complete. The text is replicated, so
        // an older job gets the one that nodes of its release compute.
        let traced: SourceFailure = trace(
            blocker, of: job, advisesRerun: job.createdAtLevel >= FeatureLevel.wholePipelines)
        var labelled: CoterieError = traced.error
        labelled.message = traced.labelledMessage
        var end = JobEnd(.failed, because: "\(traced.error)", cause: .sourceUnusable)
        end.failure?.standardError = traced.standardError
        _ = change(job.id) {
            if labelled != traced.error {
                $0.provenance?.labelledError = "\(labelled)".clipped(GatherFailure.errorBytes)
            }
            return $0.finish(end, now: now)
        }
        supersedeAllIfKeysAreMissing(of: job.id)
    }

    /// Restates a job's blocker with the first stage that failed, and with a remedy for all stages in between.
    func trace(_ blocker: CoterieError, of job: ScatterJob, advisesRerun: Bool = false) -> SourceFailure {
        var blocker: CoterieError = blocker
        if advisesRerun { blocker.hint = ScatterJobMachine.rerunAdvice }
        let plain = SourceFailure(error: blocker, labelledMessage: blocker.message)
        guard job.provenance != nil else { return plain }
        let obstacles: [Obstacle] = obstacles(before: job)
        guard let direct = obstacles.first else { return plain }
        // If all obstacles are blocked jobs, the stage that failed first has been retried since.
        var path: [Obstacle] = [direct]
        while let last = path.last, last.source?.isBlocked == true,
            let next = obstacles.first(where: { $0.stage == last.source?.id })
        {
            path.append(next)
        }
        let origin: Obstacle = path.last ?? direct
        let prefix: String = "its source, gather \(direct.named.id), "
        let subject: String = path.count == 1 ? prefix : prefix + "has failed, because gather \(origin.named.id) "
        let rerun: String =
            (origin.source?.firstFailure == nil ? "" : "correct that, and ") + ScatterJobMachine.rerunAdvice
        var hint: String = advisesRerun ? rerun : remedy(for: obstacles, then: job)
        let message: StageWarning
        switch origin.source {
        case let source? where source.isBlocked:
            message = StageWarning(subject + "could not start, and has not been retried since")
        case let source? where source.state == .failed:
            message = source.describeFirstFailure(for: job, after: subject + "has failed")
            if advisesRerun, job.createdAtLevel >= FeatureLevel.strictByDefault, source.lacksOnlySomeShards {
                hint += "; " + ScatterJobMachine.keepGoingAdvice
            }
        case let source? where source.state == .cancelled: message = StageWarning(subject + "was cancelled")
        case let source?
        where source.state == .partial && source.isMendable && origin.isStrict:
            message = source.describeFirstFailure(for: job, after: subject + "has only a partial result")
            hint = "a strict job refuses that; " + hint
        default:
            guard path.count > 1 else { return plain }
            message = StageWarning(
                prefix + "has failed, because gather \(origin.stage) cannot start: \(origin.error.message)")
        }
        return SourceFailure(
            error: CoterieError(.conflict, message.text, hint: hint), labelledMessage: message.text(withLabel: true),
            standardError: origin.source?.firstFailure?.standardError ?? "")
    }

    /// The sources that keep the job from starting, then those that have kept these from starting, and so on.
    private func obstacles(before job: ScatterJob) -> [Obstacle] {
        var obstacles: [Obstacle] = []
        var stages: [ScatterJob] = [job]
        var seen: Set<UInt64> = []
        while obstacles.count < ScatterJobMachine.obstacleLimit, let stage = stages.popLast() {
            for named in stage.isAbandoned ? stage.chain.sources : stage.neededSources {
                guard let error = blocker(of: stage, among: [named]) else { continue }
                let source: ScatterJob? = self.job(withKey: named.key)
                obstacles.append(
                    Obstacle(
                        named: named, source: source, stage: stage.id, isStrict: stage.rules == .pipefail, error: error)
                )
                if let source, source.awaitsSources, seen.insert(named.key).inserted { stages.append(source) }
            }
        }
        return obstacles
    }

    private func remedy(for obstacles: [Obstacle], then job: ScatterJob) -> String {
        let sources: [ScatterJob] = obstacles.compactMap(\.source)
        let hasTakenData: Bool = job.chain.input != nil && job.isOpen || !job.chain.archive.isEmpty
        guard sources.count == obstacles.count, sources.allSatisfy(\.isMendable), job.isSubmitted, !hasTakenData else {
            return "correct that, and submit the stages again"
        }
        // A job is always younger than its sources, so this order retries each source before the jobs that wait for it.
        var seen: Set<UInt64> = []
        let ids: [String] = sources.filter { seen.insert($0.key).inserted }.sorted { $0.uid < $1.uid }.map(\.id)
        let commands: String = (ids + [job.id]).map { "coterie gather retry \($0)" }.joined(separator: "; ")
        return commands.utf8.count <= ScatterJobMachine.remedyBytes
            ? "continue with: " + commands : "submit the stages again, or retry each of them in their order"
    }
}
