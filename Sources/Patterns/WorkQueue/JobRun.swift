// Handles one job (also called an item) that a worker has reserved: waits until the command may run, runs it, and
// reports the outcome to the queue. The reservation is a lease, which must be renewed meanwhile.
import Client
import EventLoop
import Glibc
import Model
import PatternKit
import Queues

final class JobRun {
    enum Stage {
        /// The reservation is not confirmed yet, or the job must run alone (it may have crashed a worker) and other
        /// jobs still run.
        case waiting
        case running
        /// The command could not start, and it is not known yet whether the job is to blame.
        case doubtful
        case reporting
    }

    /// A command that has run this long counts as having started successfully.
    private static let startTime = TimeSpan.seconds(5)
    /// How many seconds a job stays in the `doubtful` stage while other jobs' commands run. Their outcomes show whether
    /// the command can start at all.
    private static let doubtSeconds = 10

    private unowned let worker: Worker
    let job: ReservedJob
    private let isAhead: Bool
    private(set) var stage = Stage.waiting
    private var process: (any JobProcess)?
    private let controller: ReservationRenewer
    /// The timer for the next step of the current stage.
    private let timer: LoopTimer
    private var limitTimer: LoopTimer?
    /// Runs from the first SIGKILL, so that an unkillable process does not keep its job for ever.
    private var dyingTimer: LoopTimer?
    private var isStuck: Bool = false
    private var launchedAt = MonotonicTime.zero
    private var failure: JobFailure?
    private var isLost = false
    /// The worker ended the command for reasons of its own, so the item is given back.
    private var isEnded = false
    /// That happened because the worker stops.
    private var isCut: Bool = false
    private var isOverTime = false
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(5))

    init(_ worker: Worker, _ job: ReservedJob, asked: MonotonicTime, isAhead: Bool) {
        self.worker = worker
        self.isAhead = isAhead
        self.job = job
        controller = ReservationRenewer(loop: worker.loop, service: worker.service, job: job, asked: asked)
        timer = LoopTimer(loop: worker.loop)
    }

    /// Whether this run counts against the worker's concurrency limit, as it does until it has sent its outcome.
    var isActive: Bool { stage != .doubtful }

    func start() { controller.start { [weak self] in self?.obey($0) } }

    private func obey(_ order: ReservationRenewer.Order) {
        switch order {
        case .run(let window):
            if stage == .waiting, worker.isStopping { return giveBack() }
            guard stage == .running || stage == .waiting && worker.mayLaunch(job) else { return }
            worker.watchdog?.set(window, for: job.lease)
            if stage == .waiting { launch() }
        case .terminate:
            guard stage == .running else { return }
            worker.report("worker: the lease of item \(job.id) could not be renewed; its command is asked to end")
            isEnded = true
            process?.signal(SIGTERM)
        case .kill:
            guard stage == .running else { return }
            worker.report("worker: the lease of item \(job.id) may have ended; its command is killed")
            kill()
        case .lost where stage == .waiting:
            worker.report("worker: the lease of item \(job.id) ended before its command began; use a longer --ttr")
            finish()
        case .lost:
            guard stage == .running else { return }
            worker.report(
                "worker: the lease of item \(job.id) is lost, or the item was cancelled; its command is killed")
            isLost = true
            kill()
        }
    }

    // MARK: - The command

    private func launch() {
        stage = .running
        launchedAt = worker.loop.now
        do throws(CoterieError) {
            process = try worker.launcher.launch(job) { [weak self] in
                if self?.isStuck == false { self?.exited($0) }
            }
        } catch {
            worker.watchdog?.set(nil, for: job.lease)
            return couldNotStart(JobFailure(exitCode: nil, reason: error.message), isCertain: true)
        }
        timer.start(after: JobRun.startTime) { [weak self] in
            if let self { worker.commandStarted(at: launchedAt) }
        }
        guard let limit = worker.options.timeLimit else { return }
        limitTimer = LoopTimer(loop: worker.loop)
        limitTimer?.start(after: limit) { [weak self] in
            guard let self, !isEnded else { return }
            isOverTime = true
            terminate()
        }
    }

    /// Kills all processes of the command, including those that left its process group.
    func kill() {
        guard stage == .running else { return }
        isEnded = true
        killTree()
    }

    private func killTree() {
        worker.watchdog?.set(nil, for: job.lease)
        sendKill()
        if process?.tree.kill() == false {
            worker.report("worker: some processes of item \(job.id) could not be killed yet")
        }
    }

    private func sendKill() {
        process?.signal(SIGKILL)
        guard dyingTimer == nil else { return }
        dyingTimer = LoopTimer(loop: worker.loop)
        dyingTimer?.start(after: .dyingTime) { [weak self] in
            guard let self else { return }
            isStuck = true
            worker.report("worker: item \(job.id): \(TreeStop.stuckNotice)")
            exited(JobExit(code: 128 + SIGKILL, standardError: Array("coterie: \(TreeStop.stuckNotice)\n".utf8)))
        }
    }

    /// Ends the command with SIGTERM, and with SIGKILL two seconds later.
    private func terminate() {
        process?.signal(SIGTERM)
        timer.start(after: .seconds(2)) { [weak self] in self?.sendKill() }
    }

    /// Ends the command because the worker's grace period is over. A second call kills the command at once.
    func hasten() {
        guard stage == .running else { return }
        if isEnded || isOverTime { return sendKill() }
        (isEnded, isCut) = (true, true)
        terminate()
    }

    /// Stops waiting for the queue. The item is handed out again when its lease has ended.
    func abandon() {
        worker.report("worker: the queue has not confirmed the outcome of item \(job.id); it may run again")
        isLost = true
        if stage == .running { sendKill() } else { finish() }
    }

    private func exited(_ exit: JobExit) {
        if isEnded || isOverTime { killTree() }
        worker.watchdog?.set(nil, for: job.lease)
        timer.stop()
        limitTimer?.stop()
        dyingTimer?.close()
        worker.commandEnded(succeeded: exit.code == 0 && exit.abnormalEnd == nil, launchedAt: launchedAt)
        if isLost { return finish() }
        func failure(_ reason: String, cause: Cause = .other) -> JobFailure {
            var failure = JobFailure(
                exitCode: UInt8(clamping: exit.code), reason: reason, standardError: exit.standardError)
            failure.recordedCause = cause
            return failure
        }
        if isOverTime, let limit = worker.options.timeLimit {
            return fail(failure("the command exceeded the time limit of \(limit)"), .release)
        }
        let ending = "the command ended with \(exit.code)"
        switch exit.abnormalEnd {
        case nil where exit.code == 0:
            tell(
                exit.result.isEmpty
                    ? .delete(id: job.id, lease: job.lease)
                    : .complete(id: job.id, lease: job.lease, result: exit.result), .delete)
        case _ where isCut: return interrupt()
        case _ where isEnded, .untouched: return giveBack()
        case nil where exit.code == 126 || exit.code == 127: return couldNotStart(failure(ending), isCertain: false)
        case .misconfigured(let reason): return couldNotStart(failure(reason), isCertain: true)
        case .failed(let reason, let cause): fail(failure(reason, cause: cause), .release)
        case .hopeless(let reason): fail(failure(reason), .bury)
        case nil: fail(failure(ending), WorkerOptions.verdict(exit.code))
        }
        worker.commandStarted(at: launchedAt)
    }

    // MARK: - A command that cannot start

    private func couldNotStart(_ failure: JobFailure, isCertain: Bool) {
        stage = .doubtful
        self.failure = failure
        doubt(seconds: JobRun.doubtSeconds)
        worker.commandCouldNotStart(self, failure, isCertain: isCertain)
    }

    private func doubt(seconds: Int) {
        timer.start(after: .seconds(1)) { [weak self] in
            guard let self else { return }
            if seconds > 1, worker.isRunningCommands { doubt(seconds: seconds - 1) } else { blame() }
        }
    }

    /// Buries a job whose command could not start, because the job itself is now taken to be the cause.
    func blame() {
        if stage == .doubtful, let failure { fail(failure, .bury) }
    }

    // MARK: - The outcome

    /// Returns the item to the queue without recording a failure.
    func giveBack(after delay: TimeSpan = .zero) {
        tell(.giveBack(id: job.id, lease: job.lease, delayMilliseconds: UInt64(clamping: delay.milliseconds)), .release)
    }

    /// Returns a job that has not started. That is no outcome, so it is neither counted nor logged.
    func giveBackUnstarted() { tell(.giveBack(id: job.id, lease: job.lease, delayMilliseconds: 0), nil) }

    /// Returns a job whose command was cut short, with a record that costs it no attempt.
    private func interrupt() {
        let seconds: Int64 = (worker.loop.now - launchedAt).milliseconds / 1_000
        let record: JobFailure = JobFailure(
            exitCode: nil, reason: "it was cut after \(seconds)s, because its worker was stopped")
        worker.report("worker: item \(job.id): \(record.reason)")
        beginReport()
        worker.service.featureLevel { [weak self, job] level in
            let command: QueueCommand =
                (try? level.get()) ?? 0 >= FeatureLevel.finishedJobs
                ? .interrupt(id: job.id, lease: job.lease, record, delayMilliseconds: 0)
                : .giveBack(id: job.id, lease: job.lease, delayMilliseconds: 0)
            self?.tell(command, .release)
        }
    }

    private func fail(_ failure: JobFailure, _ verdict: WorkerOptions.Verdict) {
        worker.report("worker: item \(job.id): \(failure.reason): \(verdict)")
        let delay = verdict == .bury ? nil : UInt64(clamping: worker.options.delay(reserves: job.reserves).milliseconds)
        guard delay != nil, worker.options.firstDelay == nil else {
            return tell(.fail(id: job.id, lease: job.lease, failure, delayMilliseconds: delay), verdict)
        }
        beginReport()
        release(failure, otherwiseAfter: delay)
    }

    /// A release without a delay gets the queue's own `backoff`.
    private func release(_ failure: JobFailure, otherwiseAfter delay: UInt64?) {
        worker.service.hasBackoff(in: job.tube) { [weak self] result in
            guard let self else { return }
            if case .failure(let error) = result, error.code != .notFound {
                return retry(after: error, .release) { $0.release(failure, otherwiseAfter: delay) }
            }
            tell(
                .fail(id: job.id, lease: job.lease, failure, delayMilliseconds: result == .success(true) ? 0 : delay),
                .release)
        }
    }

    private func beginReport() {
        stage = .reporting
        timer.stop()
    }

    /// Reports the job's outcome to the queue. The worker reserves the next job at once, so that the outcome and the
    /// reserve request share one entry of the replicated log.
    private func tell(_ command: QueueCommand, _ verdict: WorkerOptions.Verdict?) {
        beginReport()
        if isAhead, verdict == nil || verdict == .delete {
            worker.outcomes.add(command) { [weak self] result in
                if let result { self?.answered(result, verdict) } else { self?.send(command, verdict) }
            }
        } else {
            send(command, verdict)
        }
        worker.reports(self)
    }

    /// Sends the outcome to the queue until the queue has answered. The lease is renewed meanwhile.
    private func send(_ command: QueueCommand, _ verdict: WorkerOptions.Verdict?) {
        worker.service.queue(command, wait: nil) { [weak self] result in
            guard let self else { return }
            switch result {
            case .success(let answer): answered(answer, verdict)
            case .failure(let error): retry(after: error, verdict) { $0.send(command, verdict) }
            }
        }
    }

    private func retry(after error: CoterieError, _ verdict: WorkerOptions.Verdict?, _ step: @escaping (JobRun) -> Void)
    {
        worker.report("worker: item \(job.id): cannot \(verdict ?? .release): \(error); tried again")
        timer.start(after: backOff.next(using: &worker.generator)) { [weak self] in self.map(step) }
    }

    private func answered(_ result: QueueResult, _ verdict: WorkerOptions.Verdict?) {
        defer { finish() }
        guard let verdict else { return }
        switch result {
        case .done: worker.count(verdict)
        case .buried: worker.count(.bury)
        case .notFound:
            worker.report(
                "worker: item \(job.id) was cancelled or deleted while its command ran, or another worker has finished it"
            )
        case .leaseExpired:
            worker.report("worker: the lease of item \(job.id) had ended before the command did; it may run again")
        default: worker.report("worker: item \(job.id): \(result)")
        }
    }

    private func finish() {
        stage = .reporting
        controller.close()
        timer.close()
        limitTimer?.close()
        // The stuck process may hold locks in its scratch directory. A later worker removes that.
        if !isStuck { process?.discard() }
        process = nil
        worker.ended(self)
    }
}
