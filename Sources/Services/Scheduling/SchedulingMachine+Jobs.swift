// Kubernetes Jobs, which run pods to completion, and CronJobs, which create Jobs. All decisions that depend on how pods
// have ended are made here, in the state machine that applies the nodes' reports, so that every node counts the same
// successes and failures.
import Model

extension SchedulingMachine {
    /// The Jobs that a CronJob has made, the oldest first.
    func jobs(of parent: String) -> [WorkloadRecord] {
        workloadTable.values.filter { $0.job?.parent == parent }
            .sorted { ($0.definition.seconds, $0.name) < ($1.definition.seconds, $1.name) }
    }

    /// The name of the CronJob to which a pod belongs, if any.
    public func cronJob(of pod: PodRecord) -> String? {
        guard case .pattern(_, let name) = pod.owner, let parent = workloadTable[name]?.job?.parent else { return nil }
        return parent.isEmpty ? nil : parent
    }

    /// Notes how the status of a pod has changed, if the pod belongs to a Job.
    mutating func noteJob(of pod: PodRecord, after status: PodStatus, now: UInt64) {
        // A deleted pod counts neither as a success nor as a failure.
        guard !pod.deleting, case .pattern(_, let name)? = pod.owner, var record = workloadTable[name],
            record.id.owner == pod.owner,
            var job = record.job, job.state == .running
        else { return }
        let earlier = job
        job.failures += max(0, status.restarts - pod.status.restarts)
        if status.phase.isTerminal && !pod.status.phase.isTerminal {
            if status.phase == .failed {
                job.failures += 1
            } else if let number = record.number(of: pod.name) {
                job.succeeded.insert(number)
            }
        }
        guard job != earlier else { return }
        record.job = job
        store(record)
        judgeJob(name, now: now)
    }

    /// Ends a Job whose pods have succeeded, or failed too often.
    mutating func judgeJob(_ name: String, now: UInt64) {
        guard let record = workloadTable[name], let job = record.job, job.state == .running else { return }
        if (0..<record.replicas).allSatisfy(job.succeeded.contains) {
            end(name, .complete, reason: "", now: now)
        } else if case .job(let rules) = record.definition.rules, job.failures > rules.backoffLimit {
            end(name, .failed, reason: "BackoffLimitExceeded", now: now)
        }
    }

    /// Ends a Job. Pods that still run are deleted; those that have ended stay for their logs.
    private mutating func end(_ name: String, _ state: JobProgress.State, reason: String, now: UInt64) {
        guard var record = workloadTable[name], var job = record.job else { return }
        job.state = state
        job.reason = reason
        job.ended = now
        record.job = job
        store(record)
        _ = delete(pods(ownedBy: record.id.owner).filter { !$0.status.phase.isTerminal }.map(\.name))
        guard case .schedule(let rules)? = workloadTable[job.parent]?.definition.rules else { return }
        for (state, count) in [(JobProgress.State.complete, rules.keptComplete), (.failed, rules.keptFailed)] {
            for old in jobs(of: job.parent).filter({ $0.job?.state == state }).dropLast(count) { discard(old) }
        }
    }

    /// Deletes a Job with its pods.
    private mutating func discard(_ job: WorkloadRecord) {
        _ = removeWorkload(of: job.id.owner)
        _ = delete(pods(ownedBy: job.id.owner).map(\.name))
    }

    // MARK: - Time

    /// Recomputes `nextDeadline`. Called after each change of a Job.
    mutating func noteJobDeadline() { nextDeadline = workloadTable.values.compactMap(\.jobDeadline).min() }

    /// Ends Jobs that have run for too long, and deletes those that were kept long enough. `now` is log time, the
    /// replicated clock that advances only while there is a leader.
    public mutating func expire(now: UInt64) {
        guard let due = nextDeadline, due <= now else { return }
        for record in workloads where record.jobDeadline.map({ $0 <= now }) ?? false {
            if record.job?.state == .running {
                end(record.name, .failed, reason: "DeadlineExceeded", now: now)
            } else {
                discard(record)
            }
        }
    }

    // MARK: - CronJobs

    mutating func start(_ id: WorkloadID, minute: UInt64, index: UInt64, now: UInt64) -> SchedulingResult {
        guard var record = workload(id), case .schedule(let rules) = record.definition.rules, !rules.isSuspended,
            minute > record.lastStart
        else { return .unchanged }
        let running = jobs(of: id.name).filter { $0.job?.state == .running }
        switch rules.concurrency {
        case .allow: break
        case .forbid: if !running.isEmpty { return .unchanged }
        case .replace: for job in running { discard(job) }
        }
        // Record this start even if creating the Job fails, so that the next attempt is at the next scheduled time.
        record.lastStart = minute
        store(record)
        let job = WorkloadID(kind: "Job", name: "\(id.name)-\(minute)")
        var definition = WorkloadDefinition(
            id: job, replicas: record.replicas, template: record.definition.template, seconds: minute * 60)
        definition.rules = .job(rules.job)
        if workloadTable[job.name] != nil { return .unchanged }
        return create(definition, parent: id.name, index: index, now: now)
    }

    /// Resets a CronJob's last start to `minute`, after a clock that ran ahead has been corrected. Otherwise the
    /// CronJob would start nothing until that future time. Starts no Job itself.
    mutating func rewind(_ cronJob: WorkloadRecord, to minute: UInt64) -> SchedulingResult {
        var record = cronJob
        record.lastStart = minute
        record.definition.seconds = min(record.definition.seconds, minute * 60)
        store(record)
        // Jobs with a creation time in the future would otherwise stay the newest in the CronJob's history forever.
        for var job in jobs(of: record.name) where job.definition.seconds > minute * 60 {
            job.definition.seconds = minute * 60
            store(job)
        }
        return .done
    }
}

extension WorkloadRecord {
    /// Whether this CronJob's last start, or the time at which it was applied, is more than an hour later than
    /// `minute`. That means that a clock was wrong. After a smaller difference the CronJob just waits, so that slightly
    /// different clocks do not start a Job twice.
    func isAhead(ofMinute minute: UInt64) -> Bool {
        guard case .schedule = definition.rules else { return false }
        return lastStart > minute && lastStart - minute > 60
    }

    /// The log time at which a running Job exceeds its deadline, or an ended Job is deleted.
    fileprivate var jobDeadline: UInt64? {
        guard let job, case .job(let rules) = definition.rules else { return nil }
        let (since, seconds) =
            job.state == .running ? (job.started, rules.deadlineSeconds) : (job.ended, rules.keepSeconds)
        return seconds.map { since + min($0, UInt64(UInt32.max) * 1_000) * 1_000 }
    }
}

extension PodStatus {
    /// The total number of restarts of the pod's containers.
    fileprivate var restarts: Int { containers.reduce(0) { $0 + $1.restartCount } }
}
