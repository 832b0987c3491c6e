// The worker of a work queue, used by the worker container of the WorkQueue pattern and by `coterie work`. Reserves
// items, runs a command for each, renews the item's lease while the command runs, and reports the outcome to the queue.
//
//     reserve ─▶ WORK_ITEM_FILE ─▶ command ─ 0 ─────────────────────────▶ delete
//        ▲                           │      ├ 64–74 76–78 126 127 ────────▶ bury
//        └───────── free place ◀─────┘      └ 75, anything else, signal ──▶ release, later and later
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import Queues

public struct WorkerOptions: Sendable {
    public static let concurrencyLimit = 1_024

    public var tube: String
    /// The number of items processed at the same time, from 1 to ``concurrencyLimit``.
    public var concurrency = 1
    /// The command to run. A single word is run by `/bin/sh -c`.
    public var command: [String]
    /// The parent of the scratch directories: `$TMPDIR`, else `/tmp`.
    public var scratch: String = environmentVariable("TMPDIR") ?? "/tmp"
    public var node: String = ProgramIdentity.current.node ?? ProgramIdentity.current.name
    /// The delay of an item after its first failure. It doubles with each further failure, up to `longestDelay`.
    public var firstDelay: TimeSpan = .seconds(1)
    public var longestDelay: TimeSpan = .seconds(300)
    /// How long running commands may continue when the worker stops. Commands that are still running then are ended,
    /// and their items released.
    public var grace: TimeSpan = .seconds(20)
    /// How long one reserve request waits for an item.
    public var wait: TimeSpan = .seconds(20)
    /// See ``ProgramIdentity/holder``.
    public var holder = ProgramIdentity.current.holder
    /// How the guard returns the reserved items when this process was killed; nil to leave that to the end of their
    /// leases.
    public var ifKilled: ReturnCommand?

    public init(tube: String, command: [String]) {
        self.tube = tube
        self.command = command
    }

    /// The queue operation for an item, chosen by the exit code of its command.
    enum Verdict: Equatable { case delete, bury, release }

    static func verdict(_ code: Int32) -> Verdict {
        switch code {
        case 0: .delete
        case 64...74, 76...78, 126, 127: .bury
        default: .release
        }
    }

    /// The delay of a failed item that has been reserved `reserves` times.
    func delay(reserves: UInt32) -> TimeSpan {
        var delay = firstDelay
        for _ in 1..<max(min(Int(reserves), 32), 1) where delay < longestDelay { delay = delay * 2 }
        return min(delay, longestDelay)
    }
}

public final class Worker: SuppliedContainer {
    /// After the grace period, the time for ending the commands and reporting their outcomes. Without this limit, a worker whose
    /// cluster is gone would never stop.
    private static let lastReportTime = TimeSpan.seconds(5)

    private let loop: EventLoop
    private let options: WorkerOptions
    private let service: any QueueService
    private let report: Report
    /// By lease token: a job can return while the outcome of its last run is still unconfirmed.
    private var runs: [UInt64: Run] = [:]
    private let holder: UInt64
    /// Carried by all commands, so that the guard finds their processes.
    private let mark: String
    private var watchdog: WorkerWatchdog?
    private let timer: LoopTimer
    private let graceTimer: LoopTimer
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(10))
    private var generator: SeededGenerator
    private var isAsking = false
    private var outage = Outage()
    private var isStopping = false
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
        // Odd numbers are those that no agent gives (`ConnectionHolders`).
        holder = options.holder ?? system.next() | 1
        mark = String(generator.next(), radix: 16) + String(generator.next(), radix: 16)
        timer = LoopTimer(loop: loop)
        graceTimer = LoopTimer(loop: loop)
    }

    public func start() throws(CoterieError) {
        guard access(options.scratch, W_OK) == 0 else {
            throw CoterieError(
                .failed, "cannot write to \(options.scratch): \(String(cString: strerror(errno)))", hint: "set TMPDIR")
        }
        let ifKilled = options.holder == nil ? options.ifKilled : nil
        let watchman = try TreeGuard(loop: loop, mark: mark, ifKilled: ifKilled?.jobs(of: holder))
        watchman.watch(leader: nil)
        watchdog = WorkerWatchdog(loop: loop, treeGuard: watchman)
        reserve()
    }

    // MARK: - Taking items

    private func reserve() {
        let free = options.concurrency - runs.count
        guard !isAsking, !isStopping, free > 0 else { return }
        isAsking = true
        let asked = loop.now
        service.queue(.reserve(tubes: [options.tube], holder: holder, count: free), wait: options.wait) {
            [weak self] result in
            guard let self else { return }
            isAsking = false
            reserved(result, asked: asked)
        }
    }

    private func reserved(_ result: Result<QueueResult, CoterieError>, asked: MonotonicTime) {
        switch result {
        case .success(.reserved(let jobs)):
            if outage.end() { report("worker: the cluster answers again") }
            backOff.reset()
            for job in jobs {
                if job.reserves > 1 { for earlier in runs.values where earlier.job.id == job.id { earlier.kill() } }
                let run = Run(self, job, asked: asked)
                runs[job.lease] = run
                if isStopping { run.giveBack() } else { run.start() }
            }
            // If the cluster answers at once instead of waiting for items, pause before the next request.
            if jobs.isEmpty && loop.now - asked < .milliseconds(100) {
                timer.start(after: .milliseconds(200)) { [weak self] in self?.reserve() }
            } else {
                reserve()
            }
        case .success(let other): failed(CoterieError(.failed, "\(other)"))
        case .failure(let error): failed(error)
        }
        endIfDone()
    }

    private func failed(_ error: CoterieError) {
        guard !isStopping else { return }
        if outage.add(error) { report("worker: cannot reserve from \(options.tube): \(error); tried again") }
        timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.reserve() }
    }

    private func ended(_ run: Run) {
        runs[run.job.lease] = nil
        reserve()
        endIfDone()
    }

    // MARK: - Stopping

    /// Stops the worker. Running commands may finish within the grace period; then they are ended and their items
    /// released. A second call ends them at once.
    public func stop(_ done: @escaping () -> Void) {
        stopping.append(done)
        timer.stop()
        if isStopping { return hasten() }
        isStopping = true
        if runs.isEmpty { return end() }
        graceTimer.start(after: options.grace) { [weak self] in self?.hasten() }
    }

    private var runsInOrder: [Run] { runs.sorted { $0.key < $1.key }.map(\.value) }

    private func hasten() {
        guard !isEnding else { return }
        for run in runsInOrder { run.hasten() }
        graceTimer.start(after: Worker.lastReportTime) { [weak self] in
            for run in self?.runsInOrder ?? [] { run.abandon() }
        }
    }

    private func endIfDone() { if isStopping && runs.isEmpty { end() } }

    private func end() {
        guard !isEnding else { return }
        isEnding = true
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
        watchdog?.dismiss()
        let done = stopping
        stopping = []
        let exit = onExit
        onExit = nil
        exit?(0)
        for each in done { each() }
    }

    // MARK: - One item

    private final class Run {
        private unowned let worker: Worker
        let job: ReservedJob
        private var child: ChildCommand?
        private var directory: String?
        private let keeper: ReservationKeeper
        private let tellTimer: LoopTimer
        /// The command has not started, because the reservation is not confirmed yet.
        private var isWaiting = true
        private var isLost = false
        /// The worker ended the command itself, so the item is released without delay.
        private var isEnded = false
        private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(5))

        init(_ worker: Worker, _ job: ReservedJob, asked: MonotonicTime) {
            self.worker = worker
            self.job = job
            keeper = ReservationKeeper(loop: worker.loop, service: worker.service, job: job, asked: asked)
            tellTimer = LoopTimer(loop: worker.loop)
        }

        private var mark: String { "\(worker.mark)/\(job.lease)" }

        func start() { keeper.start { [weak self] in self?.obey($0) } }

        private func obey(_ order: ReservationKeeper.Order) {
            switch order {
            case .run(let window):
                if isWaiting, worker.isStopping { return giveBack() }
                if isWaiting || child != nil { worker.watchdog?.set(window, for: job.lease) }
                if isWaiting { launch() }
            case .terminate:
                guard let child else { return }
                worker.report("worker: the lease of item \(job.id) could not be renewed; its command is asked to end")
                isEnded = true
                child.signal(SIGTERM)
            case .kill:
                guard child != nil else { return }
                worker.report("worker: the lease of item \(job.id) may have ended; its command is killed")
                kill()
            case .lost where isWaiting:
                worker.report("worker: the lease of item \(job.id) ended before its command began; use a longer --ttr")
                finish()
            case .lost:
                guard child != nil else { return }
                worker.report("worker: the lease of item \(job.id) is lost; its command is killed")
                isLost = true
                kill()
            }
        }

        private func launch() {
            isWaiting = false
            do throws(CoterieError) {
                let directory = try makeScratch(in: worker.options.scratch)
                self.directory = directory
                let path = directory + "/item"
                let item = try writeItem(path, job.body)
                defer { close(item) }
                child = try ChildCommand(
                    loop: worker.loop, words: commandWords(worker.options.command),
                    environment: [
                        "WORK_ITEM_FILE": path, "COTERIE_TUBE": job.tube, "COTERIE_ITEM": "\(job.id)",
                        "COTERIE_NODE": worker.options.node,
                        "COTERIE_ATTEMPT": "\(job.reserves)", "COTERIE_LEASE": "\(job.lease)",
                        ProcessTree.variable: mark,
                    ],
                    without: ["COTERIE_KEY_FILE", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID"], directory: directory,
                    input: .descriptor(item), output: .inherit
                ) { [weak self] code in self?.exited(code) }
            } catch {
                worker.report("worker: item \(job.id): \(error.message)")
                worker.watchdog?.set(nil, for: job.lease)
                tell(.release, code: nil)
            }
        }

        /// Kills all processes of the command, including those that left its process group.
        func kill() {
            guard let child else { return }
            isEnded = true
            worker.watchdog?.set(nil, for: job.lease)
            if !ProcessTree(leader: child.processID, mark: mark).kill() {
                worker.report("worker: some processes of item \(job.id) could not be killed yet")
            }
        }

        /// Ends the command with SIGTERM, and with SIGKILL two seconds later or on a second call.
        func hasten() {
            guard let child else { return }
            if isEnded { return child.kill() }
            isEnded = true
            child.signal(SIGTERM)
            tellTimer.start(after: .seconds(2)) { [weak self] in self?.child?.kill() }
        }

        /// Stops waiting for the queue. The item is handed out again when its lease has ended.
        func abandon() {
            worker.report("worker: the queue has not confirmed the outcome of item \(job.id); it may run again")
            isLost = true
            if let child { child.kill() } else { finish() }
        }

        /// Releases an item that arrived after the worker had begun to stop.
        func giveBack() {
            isWaiting = false
            isEnded = true
            tell(.release, code: nil)
        }

        private func exited(_ code: Int32) {
            // Processes that the command left in its group must not continue without a lease.
            if isEnded { kill() } else { child?.kill() }
            child = nil
            worker.watchdog?.set(nil, for: job.lease)
            tellTimer.stop()
            if isLost { return finish() }
            let verdict = WorkerOptions.verdict(code)
            tell(isEnded && verdict != .delete ? .release : verdict, code: code)
        }

        private func tell(_ verdict: WorkerOptions.Verdict, code: Int32?) {
            let command: QueueCommand
            switch verdict {
            case .delete: command = .delete(id: job.id, lease: job.lease)
            case .bury: command = .bury(id: job.id, lease: job.lease, priority: job.priority)
            case .release:
                let delay = isEnded ? .zero : worker.options.delay(reserves: job.reserves)
                command = .release(
                    id: job.id, lease: job.lease, priority: job.priority,
                    delayMilliseconds: UInt64(clamping: delay.milliseconds))
            }
            if let code, code != 0, !isEnded {
                worker.report("worker: item \(job.id): the command ended with \(code): \(verdict)")
            }
            send(command, verdict)
        }

        /// Sends the outcome to the queue until the queue has answered. The lease is renewed meanwhile.
        private func send(_ command: QueueCommand, _ verdict: WorkerOptions.Verdict) {
            worker.service.queue(command, wait: nil) { [weak self] result in
                guard let self else { return }
                switch result {
                case .success(.done), .success(.buried):
                    switch verdict {
                    case .delete: worker.deleted += 1
                    case .bury: worker.buried += 1
                    case .release: worker.released += 1
                    }
                    finish()
                case .success(.notFound), .success(.leaseExpired):
                    worker.report(
                        "worker: the lease of item \(job.id) had ended before the command did; it may run again")
                    finish()
                case .success(let other):
                    worker.report("worker: item \(job.id): \(other)")
                    finish()
                case .failure(let error):
                    worker.report("worker: item \(job.id): cannot \(verdict): \(error); tried again")
                    tellTimer.start(after: backOff.next(using: &worker.generator)) { [weak self] in
                        self?.send(command, verdict)
                    }
                }
            }
        }

        private func finish() {
            keeper.close()
            tellTimer.close()
            if let directory { removeScratch(directory) }
            directory = nil
            worker.ended(self)
        }
    }
}

/// Writes a new file and opens it for reading.
private func writeItem(_ path: String, _ bytes: [UInt8]) throws(CoterieError) -> Int32 {
    let descriptor = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else {
        throw CoterieError(.failed, "cannot write \(path): \(String(cString: strerror(errno)))")
    }
    if let code = writeAll(descriptor, bytes) {
        close(descriptor)
        throw CoterieError(.failed, "cannot write \(path): \(errnoText(code))")
    }
    close(descriptor)
    let reader = open(path, O_RDONLY | O_CLOEXEC)
    guard reader >= 0 else { throw CoterieError(.failed, "cannot read \(path): \(String(cString: strerror(errno)))") }
    return reader
}
