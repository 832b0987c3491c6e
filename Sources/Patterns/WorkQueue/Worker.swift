// The worker of a work queue, used by the worker container of the WorkQueue pattern and by `coterie work`. Reserves
// items, runs a command for each, renews the item's lease while the command runs, and reports the outcome to the queue.
//
//     reserve ─▶ WORK_ITEM_FILE ─▶ command ─ 0 ─────────────────────────▶ delete
//        ▲                           │      ├ 64–74 76–78 126 127 ────────▶ bury
//        └───────── free place ◀─────┘      └ 75, anything else, signal ──▶ release, later and later
//
// With `--stream`, quick jobs are reserved ahead (``JobsAhead``), and their outcomes share commits (``OutcomeBatch``).
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import Protocol
import Queues

public final class Worker: SuppliedContainer, ProgressSource {
    /// After the grace period, the worker gets this much time to end its commands and report their outcomes. Without
    /// this limit, a worker whose cluster is gone would never stop.
    private static let lastReportTime = TimeSpan.seconds(5)
    private static let levelInterval: TimeSpan = .seconds(10)

    let loop: EventLoop
    let options: WorkerOptions
    let service: any QueueService
    let report: Report
    let launcher: any JobLauncher
    /// The reserved jobs, by lease token. The job id would not do, because a job can be reserved again while the
    /// outcome of its last run is still unconfirmed.
    private var runs: [UInt64: JobRun] = [:]
    /// The part of `runs` that has no outcome yet.
    private var unfinished: [UInt64: JobRun] = [:]
    private var ahead: JobsAhead
    private let aheadTimer: LoopTimer
    /// Whether the cluster can reserve jobs ahead. If not, it is asked again from `levelDueAt` on.
    private var mayReserveAhead: Bool = false
    private var levelDueAt: MonotonicTime = .zero
    /// Whether a worker that stops must await the answer to its request for jobs.
    private var awaitsAnswer: Bool = false
    let outcomes: OutcomeBatch
    private let holder: UInt64
    /// A random text in the environment of all commands, by which the guard (a watchdog process) finds their processes.
    private let mark: String
    private(set) var watchdog: WorkerWatchdog?
    private let timer: LoopTimer
    private let graceTimer: LoopTimer
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(10))
    var generator: SeededGenerator
    private var isAsking = false
    private var isReserveScheduled = false
    private var breaker = StartBreaker()
    /// The failure that last opened `breaker`, for the pod's status.
    private var startFailure: String = ""
    /// Runs while the worker takes no items because its command cannot start.
    private let pauseTimer: LoopTimer
    private var outage = Outage()
    private(set) var isStopping = false
    private var isEnding = false
    private var stopping: [() -> Void] = []

    public var onExit: ((Int32) -> Void)?
    /// Numbers of items whose outcome the queue has confirmed.
    public private(set) var deleted: UInt64 = 0
    public private(set) var released: UInt64 = 0
    public private(set) var buried: UInt64 = 0

    public init(
        loop: EventLoop, options: WorkerOptions, service: any QueueService,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.service = service
        self.report = report
        var system = SystemRandomNumberGenerator()
        generator = SeededGenerator(seed: system.next())
        // Choose an odd holder id. The ids that agents assign to their connections are even (`ConnectionHolders`), so
        // the two cannot collide.
        holder = options.holder ?? system.next() | 1
        mark = String(generator.next(), radix: 16) + String(generator.next(), radix: 16)
        timer = LoopTimer(loop: loop)
        graceTimer = LoopTimer(loop: loop)
        pauseTimer = LoopTimer(loop: loop)
        ahead = JobsAhead(concurrency: options.concurrency)
        aheadTimer = LoopTimer(loop: loop)
        outcomes = OutcomeBatch(loop: loop, service: service)
        var anchoredOptions = options
        if let here = getcwd(nil, 0) {
            anchoredOptions.command = anchored(options.command, in: String(cString: here))
            free(here)
        }
        if let stream = options.stream {
            launcher = StreamLauncher(loop: loop, options: anchoredOptions, stream: stream, mark: mark, report: report)
        } else {
            launcher = CommandLauncher(loop: loop, options: anchoredOptions, mark: mark, report: report)
        }
    }

    public func start() throws(CoterieError) {
        guard access(options.scratch, W_OK) == 0 else {
            throw CoterieError(
                .failed, "cannot write to \(options.scratch): \(String(cString: strerror(errno)))", hint: "set TMPDIR")
        }
        if let directory = options.directory, access(directory + "/.", X_OK) != 0 {
            throw CoterieError(
                .badInput, "cannot work in \(directory): \(errnoText(errno))", hint: "name an existing directory")
        }
        JobScratch.removeAbandoned(in: options.scratch, report: report)
        let ifKilled = options.holder == nil ? options.ifKilled : nil
        let watchman = try TreeGuard(loop: loop, mark: mark, ifKilled: ifKilled?.jobs(of: holder))
        watchman.watch(leader: nil)
        watchdog = WorkerWatchdog(loop: loop, treeGuard: watchman)
        reserve()
    }

    /// Reports only problems of the worker itself. The cluster detects jobs that run too long or keep failing, which
    /// also works for third-party workers.
    public var activeNotices: ActiveNotices {
        if breaker.isOpen { return [.cannotWork: "the command does not start: \(startFailure)"] }
        return outage.error(now: loop.now).map { [.cannotWork: $0.message] } ?? [:]
    }

    /// A job that was given back counts as failed here, and is taken again.
    public var flows: [FlowAccount] {
        var account = FlowAccount(options.tubes.joined(separator: ","), unit: "jobs", policy: .backlogOnly)
        account.delivered = Int(deleted)
        account.failed = Int(released + buried)
        account.waiting = runs.count + ahead.count
        return [account]
    }

    // MARK: - Taking items

    /// Sends one reserve request at the end of this turn of the event loop, for all capacity that became free during
    /// the turn.
    func reserveSoon() {
        guard !isReserveScheduled else { return }
        isReserveScheduled = true
        loop.beforeWaiting { [weak self] in
            self?.isReserveScheduled = false
            self?.reserve()
        }
    }

    /// How many more commands may run now.
    private var idlePlaces: Int {
        var places: Int = breaker.isOpen ? 1 : options.concurrency
        for run in unfinished.values where run.isActive {
            guard !run.job.isSuspect else { return 0 }
            places -= 1
        }
        return pauseTimer.isActive ? 0 : places
    }

    private var freePlaces: Int {
        // A finished run stays in `runs` until the queue confirms its outcome. Such runs do not count against the
        // concurrency, so limit the total number of runs separately.
        min(idlePlaces, 2 * options.concurrency + StartBreaker.streak - runs.count)
    }

    private func reserve() {
        startJobsAhead()
        // Outcomes wait only while more are about to follow. They also share the log entry of a request for jobs.
        if reserveAhead() || ahead.isEmpty && idlePlaces > 0 || isStopping { outcomes.send() }
        guard ahead.isEmpty else { return }
        guard !isAsking, !isStopping, case let free = freePlaces, free > 0 else { return }
        isAsking = true
        if options.hasStrictOrder, options.tubes.count > 1 { return reserve(inOrderFrom: 0) }
        reserveFromAll(count: free)
    }

    /// Reserves from the tubes in strict order. The first request names only the first tube. While nothing is found,
    /// each further request adds the next tube. No request waits for jobs. Including the earlier tubes is harmless,
    /// because they were empty a moment ago.
    private func reserve(inOrderFrom index: Int) {
        guard !isStopping, case let free = freePlaces, free > 0 else { return isAsking = false }
        // All tubes are empty, so wait for a single job from any of them. Further jobs are reserved in strict order
        // again.
        guard index < options.tubes.count else { return reserveFromAll(count: 1) }
        let asked: MonotonicTime = loop.now
        service.queue(.reserve(tubes: Array(options.tubes[...index]), holder: holder, count: free), wait: nil) {
            [weak self] result in
            guard let self else { return }
            if case .success(.reserved(let jobs)) = result, jobs.isEmpty { return reserve(inOrderFrom: index + 1) }
            isAsking = false
            reserved(result, asked: asked)
        }
    }

    private func reserveFromAll(count: Int) {
        let asked = loop.now
        let wait = options.stopsWhenEmpty ? nil : options.wait
        service.queue(.reserve(tubes: options.tubes, holder: holder, count: count), wait: wait) {
            [weak self] result in
            guard let self else { return }
            (isAsking, awaitsAnswer) = (false, false)
            reserved(result, asked: asked)
        }
    }

    private func reserved(_ result: Result<QueueResult, CoterieError>, asked: MonotonicTime) {
        switch result {
        case .success(.reserved(let jobs)):
            if outage.end() { report("worker: the cluster answers again") }
            backOff.reset()
            for job in jobs {
                let run: JobRun = newRun(job, asked: asked, isAhead: false)
                if isStopping {
                    run.giveBackUnstarted()
                } else if pauseTimer.isActive {
                    run.giveBack()
                } else {
                    run.start()
                }
            }
            // If the cluster answers at once instead of waiting for items, pause before the next request.
            if jobs.isEmpty, options.stopsWhenEmpty || loop.now - asked < .milliseconds(100) {
                if options.stopsWhenEmpty, runs.isEmpty { stopIfEmpty() }
                timer.start(after: .milliseconds(200)) { [weak self] in self?.reserve() }
            } else {
                reserve()
            }
        case .success(let other): failed(CoterieError(.failed, "\(other)"))
        case .failure(let error): failed(error)
        }
        endIfDone()
    }

    private func newRun(_ job: ReservedJob, asked: MonotonicTime, isAhead: Bool) -> JobRun {
        if job.reserves > 1 { for earlier in unfinished.values where earlier.job.id == job.id { earlier.kill() } }
        let run: JobRun = JobRun(self, job, asked: asked, isAhead: isAhead)
        (runs[job.lease], unfinished[job.lease]) = (run, run)
        return run
    }

    private func failed(_ error: CoterieError) {
        guard !isStopping else { return }
        if outage.add(error, now: loop.now) {
            report("worker: cannot reserve from \(options.tubes.joined(separator: ", ")): \(error); tried again")
        }
        timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.reserve() }
    }

    /// Stops the worker if no tube has a ready or delayed item. Delayed items count, because they may be retries.
    private func stopIfEmpty(from index: Int = 0) {
        guard index < options.tubes.count else { return stop {} }
        service.waitingJobs(in: options.tubes[index]) { [weak self] result in
            guard let self, case .success(0) = result, runs.isEmpty, !isStopping else { return }
            stopIfEmpty(from: index + 1)
        }
    }

    // MARK: - Jobs that are reserved ahead

    /// Returns whether it has sent a request.
    private func reserveAhead() -> Bool {
        guard options.stream != nil, !isAsking, !isStopping, !breaker.isOpen else { return false }
        guard mayReserveAhead else {
            askForLevel()
            return false
        }
        // Unconfirmed outcomes must not pile up.
        let count: Int = min(ahead.wanted, 2 * JobsAhead.limit - runs.count)
        guard count > 0 else { return false }
        (isAsking, awaitsAnswer) = (true, true)
        let asked: MonotonicTime = loop.now
        // In strict order, each job of a later tube needs a look at the earlier ones.
        let tubes: [String] = options.hasStrictOrder ? Array(options.tubes.prefix(1)) : options.tubes
        service.queue(.reserveAhead(tubes: tubes, holder: holder, count: count), wait: nil) { [weak self] result in
            guard let self else { return }
            (isAsking, awaitsAnswer) = (false, false)
            // After an error the worker goes back to ordinary requests, which report an error that lasts.
            let jobs: [ReservedJob] = if case .success(.reserved(let jobs)) = result { jobs } else { [] }
            ahead.add(jobs, asked: asked, now: loop.now)
            reserve()
            endIfDone()
        }
        return true
    }

    private func askForLevel() {
        guard loop.now >= levelDueAt else { return }
        levelDueAt = loop.now + Worker.levelInterval
        service.featureLevel { [weak self] result in
            if case .success(let level) = result, level >= FeatureLevel.jobsAhead { self?.mayReserveAhead = true }
        }
    }

    private func startJobsAhead() {
        guard let deadline = ahead.deadline else { return }
        guard !isStopping, !breaker.isOpen, loop.now < deadline else {
            for held in ahead.takeAll(isAsking: isAsking) {
                newRun(held.job, asked: held.asked, isAhead: true).giveBackUnstarted()
            }
            return outcomes.send()
        }
        while idlePlaces > 0, let held = ahead.next() { newRun(held.job, asked: held.asked, isAhead: true).start() }
        // A timer that runs already is early enough, because only the end of a job brings the deadline forward.
        if !aheadTimer.isActive { aheadTimer.start(at: deadline) { [weak self] in self?.reserve() } }
    }

    // MARK: - Used by runs

    var isRunningCommands: Bool { unfinished.values.contains { $0.stage == .running } }

    /// A job that is suspected of having crashed a worker must run alone, so that another crash affects no other job.
    func mayLaunch(_ job: ReservedJob) -> Bool { !job.isSuspect || !isRunningCommands }

    func count(_ verdict: WorkerOptions.Verdict) {
        switch verdict {
        case .delete: deleted += 1
        case .bury: buried += 1
        case .release: released += 1
        }
    }

    func commandEnded(succeeded: Bool, launchedAt: MonotonicTime) {
        ahead.jobEnded(succeeded: succeeded, after: loop.now - launchedAt)
    }

    /// The run has its outcome, so its place is free.
    func reports(_ run: JobRun) {
        unfinished[run.job.lease] = nil
        reserveSoon()
    }

    func ended(_ run: JobRun) {
        (runs[run.job.lease], unfinished[run.job.lease]) = (nil, nil)
        reserveSoon()
        endIfDone()
    }

    func commandStarted(at time: MonotonicTime) {
        let wasOpen = breaker.isOpen
        guard breaker.started(at: time) else { return }
        if wasOpen { report("worker: the command starts again") }
        pauseTimer.stop()
        for run in runsInOrder { run.blame() }
        reserveSoon()
    }

    func commandCouldNotStart(_ run: JobRun, _ failure: JobFailure, isCertain: Bool) {
        let wasOpen = breaker.isOpen
        switch breaker.couldNotStart(run.job.id, isCertain: isCertain, now: loop.now) {
        case .job: run.blame()
        case .unknown: reserveSoon()
        case .worker:
            if !wasOpen {
                let said = failure.standardError.split(separator: "\n").last.map { ": \($0)" } ?? ""
                startFailure = failure.reason + said
                report(
                    "worker: cannot start jobs: \(startFailure); "
                        + "they stay in the queue, and one is tried every few seconds")
            }
            if !pauseTimer.isActive {
                pauseTimer.start(after: breaker.nextPause()) { [weak self] in self?.reserveSoon() }
            }
            for run in runsInOrder where run.stage == .doubtful { run.giveBack(after: breaker.jobDelay) }
        }
    }

    // MARK: - Stopping

    /// Stops the worker. Running commands may finish within the grace period; then they are ended and their items
    /// released. A second call ends them at once.
    public func stop(_ done: @escaping () -> Void) {
        stopping.append(done)
        timer.stop()
        if isStopping { return hasten() }
        isStopping = true
        // A request that still waited would get the jobs that this worker gives back, and lose them with its end.
        if service.endWait() { awaitsAnswer = true }
        reserve()
        if isDone { return end() }
        for run in runsInOrder where run.stage == .waiting { run.giveBack() }
        graceTimer.start(after: options.grace) { [weak self] in self?.hasten() }
    }

    private var runsInOrder: [JobRun] { runs.sorted { $0.key < $1.key }.map(\.value) }

    private func hasten() {
        guard !isEnding else { return }
        for run in runsInOrder { run.hasten() }
        graceTimer.start(after: Worker.lastReportTime) { [weak self] in
            self?.awaitsAnswer = false
            for run in self?.runsInOrder ?? [] { run.abandon() }
            self?.endIfDone()
        }
    }

    /// Jobs that are being reserved are awaited and given back, because they would count as lost otherwise.
    private var isDone: Bool { isStopping && runs.isEmpty && !awaitsAnswer }

    private func endIfDone() { if isDone { end() } }

    private func end() {
        guard !isEnding else { return }
        isEnding = true
        launcher.close { [weak self] in self?.releaseAll() }
    }

    private func releaseAll() {
        // In a pod, the agent returns the items when the container has ended.
        guard options.holder == nil else { return finish() }
        // A reserve request may still be granted an item. Release everything that this worker holds.
        graceTimer.start(after: .seconds(2)) { [weak self] in self?.finish() }
        service.queue(.releaseHolder(holder), wait: nil) { [weak self] _ in self?.finish() }
    }

    private func finish() {
        guard !stopping.isEmpty || onExit != nil else { return }
        timer.close()
        graceTimer.close()
        pauseTimer.close()
        aheadTimer.close()
        outcomes.close()
        watchdog?.dismiss()
        let done = stopping
        stopping = []
        let exit = onExit
        onExit = nil
        exit?(0)
        for each in done { each() }
    }
}
