// One run of a user's command: a shard, the setup or the merge. It runs under a ``Shell`` in a session of its own. Its
// output comes through a pipe and this class writes it to disk, so a full disk is noticed even if the command ignores
// write errors. A child process that keeps the pipe open delays the end only briefly.
import Client
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterCore
import ScatterJobs

final class CommandProcess {
    struct End {
        var status: ChildProcess.ExitStatus
        /// The attempt's outcome. It differs from `status` if the command was stopped, or ran out of memory or disk
        /// space.
        var outcome: AttemptOutcome
        var facts: AttemptFacts
        var timing: AttemptTiming
        var standardError: [UInt8]
        var output: ResultBuffer
        /// An archive of `$COTERIE_OUT`, once it is collected.
        var files: ResultBuffer?
        /// Whether `status` is the line's own, and not that of an earlier command. Only then may `--ok-exit` excuse it.
        var isOwn: Bool = true
        /// Why the command must not count as a success, even if its exit code is excused.
        var lostResult: String?

        /// Why the setup or the merge has failed, as text that continues "the setup …" or "the merge …".
        var failure: String {
            switch outcome {
            case .outOfMemory, .crowdedOut: "ran out of memory"
            case .notStored, .impossible: "failed: \(outcome.text)"
            default: "ended with \(status)"
            }
        }

        /// Standard error, output and files as the body of one result. A command that failed has no output.
        func joined(in scratch: String) throws(CoterieError) -> (AttemptFacts, ResultBuffer) {
            var facts = facts
            let body = ResultBuffer(directory: scratch)
            try body.append(standardError)
            if outcome == .exited(0) { try body.append(contentsOf: output) } else { facts.outputBytes = 0 }
            if let files { try body.append(contentsOf: files) }
            return (facts, body)
        }
    }

    /// `F_SETPIPE_SZ`, which Swift does not import.
    private static let setPipeSize: Int32 = 1_031

    /// How long background processes, such as that of `tee >(xz >file)`, may take to finish after the command.
    private static let backgroundGrace: TimeSpan = .seconds(2)

    /// Called once, never from within a call of this class.
    var onEnd: ((End) -> Void)?
    /// Called if ``isStuck`` becomes true, and ``onEnd`` then waits for the processes. Without it, ``onEnd`` does not.
    var onStuck: (() -> Void)?
    /// See ``FailureAdvice/returnedPaths``.
    var returnedPaths: [String]?
    /// They decide what becomes of the processes that the command leaves running.
    private var rules: JobChecks { shell?.rules ?? .lenient }
    private var lostResult: String?
    private(set) var end: End?
    private var child: ChildProcess?
    private let loop: EventLoop
    private(set) var output: ResultBuffer
    private var isWidened = false
    private let kills: KillWatch
    private let sharedMemory: SharedMemoryWatch = SharedMemoryWatch()
    private let disk: FreeSpaceWatch
    private let peak: PeakMemory
    private(set) var errors: CommandErrors?
    private let timer: LoopTimer
    let began: MonotonicTime
    private let scratch: String
    private var verdict: AttemptOutcome?
    private var stopping: TreeStop?
    /// Whether ``stop(as:wait:)`` has signalled the command.
    private(set) var isStopping: Bool = false
    /// How the command's own process has ended, and whether processes that it had left running were killed.
    private var ownEnd: (status: ChildProcess.ExitStatus, killsBackground: Bool)?
    private let mark: String = String(UInt64.random(in: .min ... .max), radix: 16)
    private let startedAt: Int = AttemptTiming.wallClock
    private let spawned: ContinuousClock.Instant = .now
    /// The directory `$COTERIE_OUT`; nil for a setup, which has none.
    private let results: String?
    private let directory: String
    private let shell: Shell?
    private let line: CheckedLine?
    private var run: CheckedLine.Run?

    /// - Parameters:
    ///   - shell: the shell that produced the command line `words`, if any.
    ///   - line: runs in place of `words`, with `argument`.
    init(
        loop: EventLoop, _ words: [String], of shell: Shell? = nil, line: CheckedLine? = nil,
        argument: CheckedLine.Argument? = nil, in directory: String, variables: [String: String],
        input: ChildProcess.Stream, scratch: String
    ) throws(CoterieError) {
        (self.shell, self.line) = (shell, line)
        (self.loop, self.scratch, began) = (loop, scratch, loop.now)
        output = ResultBuffer(directory: scratch)
        (timer, disk) = (LoopTimer(loop: loop), FreeSpaceWatch(scratch, loop: loop))
        (peak, kills) = (PeakMemory(loop: loop), KillWatch(loop: loop))
        results = variables["COTERIE_OUT"]
        self.directory = directory
        let variables: [String: String] = (shell?.prepare(variables) ?? variables)
            .merging([ProcessTree.variable: mark]) { $1 }
        var options = CommandProcess.options(words, in: directory, variables: variables, scratch: scratch)
        options.input = input
        options.output = .pipe
        run = try CheckedLine.start(line, loop: loop, options: options, argument: argument) { [self] in exited($0) }
        child = run?.child
        errors = CommandErrors(loop: loop, stream: child?.error, keeping: AttemptFacts.errorLimit)
        if let child {
            disk.start(command: child.pid) { [weak self] in self?.kill() }
            peak.start(command: child.pid)
            kills.start(command: child.pid)
        }
        child?.output?.onBytes = { [weak self] in self?.store($0) }
        child?.output?.onClose = { _ in }
        child?.output?.resumeReading()
    }

    /// The process options for a command. Its environment has `PATH`, `HOME`, `LANG` and `variables`. The container's
    /// other variables are passed on only if the user has defined the container in a pod template.
    static func options(_ words: [String], in directory: String, variables: [String: String], scratch: String)
        -> ChildProcess.Options
    {
        // A job with `here` runs in its submitter's directory, and finds its shipped files through `$COTERIE_FILES`.
        let here: String? = environmentVariable("COTERIE_HERE")
        var variables: [String: String] =
            here.map { variables.merging(["COTERIE_FILES": directory, "PWD": $0]) { $1 } } ?? variables
        if let path = variables["LD_LIBRARY_PATH"] { variables["LD_LIBRARY_PATH"] = keepingDriver(in: path) }
        var options = ChildProcess.Options(
            program: words.first ?? "", arguments: Array(words.dropFirst()), directory: here ?? directory)
        options.environment = inherited.merging(["HOME": scratch]) { own, _ in own }.merging(variables) { $1 }.map {
            "\($0.key)=\($0.value)"
        }
        (options.error, options.newSession, options.parentDeathSignal) = (.pipe, true, SIGKILL)
        options.niceness = niceness
        options.isKilledFirst = true
        options.limits = PlainContainer.limits
        return options
    }

    /// Appends the GPU driver's directory to a job's own `LD_LIBRARY_PATH`, which replaces the container's and would
    /// otherwise hide the driver.
    private static func keepingDriver(in path: String) -> String {
        func hasDriver(_ path: String?) -> Bool { path?.split(separator: ":").contains(driver[...]) ?? false }
        let driver: String = ContainerSpec.gpuLibraryDirectory
        guard environmentVariable("COTERIE_GPUS") != nil, hasDriver(inherited["LD_LIBRARY_PATH"]), !hasDriver(path)
        else { return path }
        return path.isEmpty ? driver : "\(path):\(driver)"
    }

    static let inherited: [String: String] = [
        "PATH": environmentVariable("PATH") ?? "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": environmentVariable("HOME"),
        "LANG": environmentVariable("LANG") ?? (PlainContainer.isCurrent ? nil : "C.UTF-8"),
        ContainerSpec.viewAdviceVariable: FailureAdvice.viewAdvice,
    ].compactMapValues { $0 }.merging(ofLogin + ofTemplate) { $1 }

    private static let niceness: Int32 = environmentVariable(ContainerSpec.nicenessVariable).flatMap { Int32($0) } ?? 0
    static let hasLoginEnvironment: Bool = environmentVariable(PodSpec.loginVariable) != nil

    private static var ofLogin: [(String, String)] {
        hasLoginEnvironment
            ? ["USER", "LOGNAME"].compactMap { name in environmentVariable(name).map { (name, $0) } } : []
    }

    private static var ofTemplate: [(String, String)] {
        guard environmentVariable("COTERIE_INHERIT_ENV") != nil else { return [] }
        let own: [String] = [
            ContainerSpec.ownDirectoryVariable, ContainerSpec.plainDirectoryVariable, ContainerSpec.nicenessVariable,
            ContainerSpec.limitsVariable, ContainerSpec.ownCgroupVariable, ContainerSpec.hostFilesVariable,
        ]
        return ChildProcess.currentEnvironment.filter { entry in !own.contains { entry.hasPrefix($0 + "=") } }.map {
            entry in
            let parts = entry.utf8.split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
            return (String(Substring(parts[0])), parts.count == 2 ? String(Substring(parts[1])) : "")
        }
    }

    var input: ByteStream? { child?.input }
    /// See ``TreeStop/isStuck``. Such a process may hold locks on the command's files, so whoever changes them may hang too.
    var isStuck: Bool { stopping?.isStuck ?? false }

    /// Stops the command once it has run for `time` in all. Replaces an earlier limit; nil removes it.
    func limit(to time: TimeSpan?, wait: TimeSpan) {
        guard let time else { return timer.stop() }
        timer.start(at: began + time) { [weak self] in self?.stop(as: .timedOut, wait: wait) }
    }

    /// Ends the command early, as ``TreeStop`` describes. Its outcome is `verdict`, whatever its exit code. A command
    /// that is being stopped already keeps its verdict and its time.
    func stop(as verdict: AttemptOutcome, wait: TimeSpan) {
        guard end == nil, self.verdict == nil, stopping == nil else { return }
        self.verdict = verdict
        isStopping = true
        beginStop(withDaemons: true)?.terminate(wait: wait)
    }

    func kill() {
        guard end == nil else { return }
        _ = tree(withDaemons: true)?.kill()
        beginStop(withDaemons: true)?.noteKill()
    }

    private func beginStop(withDaemons: Bool) -> TreeStop? {
        guard stopping == nil, let tree = tree(withDaemons: withDaemons) else { return stopping }
        stopping = TreeStop(tree, loop: loop) { [self] in
            if let onStuck { return onStuck() }
            finish(ownEnd?.status ?? .signaled(SIGKILL), killsBackground: ownEnd?.killsBackground ?? false)
        }
        return stopping
    }

    /// The command's processes, including those that `timeout`, `setsid` or job control have moved out of its process
    /// group. A daemon is a process in its own session that has neither the output pipe nor a file in `$COTERIE_OUT`
    /// open. Daemons may serve later shards, so they are included only with `withDaemons`.
    private func tree(withDaemons: Bool) -> ProcessTree? {
        guard let child else { return nil }
        var tree = ProcessTree(leader: child.pid, mark: mark, began: spawned)
        guard !withDaemons else { return tree }
        tree.claimsDetached = { [results] id in
            guard let results else { return false }
            let pipe: String? = (child.output?.descriptor).flatMap { ProcessTree.file(of: getpid(), descriptor: $0) }
            return ProcessTree.openFiles(of: id).contains { $0 == pipe || $0.hasPrefix(results + "/") }
        }
        return tree
    }

    private func store(_ bytes: UnsafeRawBufferPointer) {
        guard verdict == nil || verdict == .timedOut || verdict == .cancelled else { return }
        if !isWidened, output.count > 64 << 10, let descriptor = child?.output?.descriptor {
            isWidened = true
            _ = fcntl(descriptor, CommandProcess.setPipeSize, Int32(1 << 20))
        }
        guard Int(output.count) + bytes.count <= ResultWriter.resultLimit else {
            return abandon(as: .impossible("the result is larger than \(ResultWriter.resultLimit >> 30) GiB"))
        }
        do { try output.append(bytes) } catch { abandon(as: .notStored(error.message)) }
    }

    private func abandon(as verdict: AttemptOutcome) {
        (self.verdict, output) = (verdict, ResultBuffer(directory: scratch))
        kill()
    }

    private func exited(_ status: ChildProcess.ExitStatus) {
        guard end == nil else { return }
        ownEnd = (status, false)
        if let stopping { return stopping.awaitRest { [self] in finish(status, killsBackground: false) } }
        guard case .exited = status, verdict == nil else {
            return killRest(after: status, withDaemons: true, killsBackground: false)
        }
        // A strict job kills daemons too, because they would carry state over to the next shard.
        let endsDaemons: Bool = shell?.isStrict == true && results != nil
        guard isOutputHeld || !endsDaemons || tree(withDaemons: true)?.members().isEmpty == false,
            endsDaemons || hasBackground
        else {
            return finish(status, killsBackground: false)
        }
        let until: MonotonicTime = loop.now + CommandProcess.backgroundGrace
        loop.spawn { [self] in
            while verdict == nil, awaitsBackground(), loop.now < until { await loop.sleep(.milliseconds(20)) }
            guard stopping == nil else { return exited(status) }
            let killsBackground: Bool = verdict == nil && rules != .checked && hasBackground
            killRest(after: status, withDaemons: verdict != nil || endsDaemons, killsBackground: killsBackground)
        }
    }

    private func killRest(after status: ChildProcess.ExitStatus, withDaemons: Bool, killsBackground: Bool) {
        guard tree(withDaemons: withDaemons)?.kill() == false, let stop = beginStop(withDaemons: withDaemons) else {
            return finish(status, killsBackground: killsBackground)
        }
        ownEnd = (status, killsBackground)
        stop.noteKill()
        stop.awaitRest { [self] in finish(status, killsBackground: killsBackground) }
    }

    private var isOutputHeld: Bool {
        rules == .checked && child?.output?.descriptor.map(BackgroundProcesses.hasWriter) == true
    }

    private var hasBackground: Bool { tree(withDaemons: false)?.members().isEmpty == false }

    /// Whether the processes that the command has left deserve more time. Notes what killing them now would lose.
    private func awaitsBackground() -> Bool {
        guard rules == .checked else { return hasBackground }
        let background = BackgroundProcesses(results: results, directory: directory, scratch: scratch, line: line)
        let finding: BackgroundProcesses.Finding = background.inspect(
            tree(withDaemons: false)?.members() ?? [], output: child?.output?.descriptor)
        lostResult = if case .holding(let what) = finding { background.failure(holding: what) } else { nil }
        return finding != .dispensable
    }

    private func finish(_ status: ChildProcess.ExitStatus, killsBackground: Bool) {
        child?.killGroup(SIGKILL)
        timer.close()
        var checked: CheckedLine.End =
            (verdict == nil ? run?.end(after: status) : nil) ?? CheckedLine.End(status: status)
        var status: ChildProcess.ExitStatus = checked.status
        // Keep the pipes open after a successful setup. It may have started daemons that serve the leaf's shards, and a
        // closed pipe would kill them when they print.
        let leavesDaemons: Bool = results == nil && status == .exited(0) && verdict == nil
        var standardError: [UInt8] = errors?.finish(logsMore: leavesDaemons) ?? []
        errors = nil
        // The checks do not reach into a script that the line starts, but its shell's message does reach us.
        if status == .exited(0), verdict == nil, line?.mayTolerateFailures == false,
            ResultDoubt(standardError: standardError) == .missingProgram
        {
            let notice: String = "a script went on after it did not find a program; if that is harmless, add || true"
            checked = CheckedLine.End(status: .exited(127), isOwn: false, notice: notice)
            status = checked.status
        }
        var notices: [String] = isStuck ? [TreeStop.stuckNotice] : []
        if status != .exited(0), !isStuck {
            notices = FailureAdvice(directory: directory, results: results, returnedPaths: returnedPaths).lines(
                after: standardError)
        }
        if let advice = FailureAdvice.missingFunction(in: standardError) { notices.append(advice) }
        if let advice = FailureAdvice.hiddenFile(in: standardError) { notices.append(advice) }
        if status != .exited(0), let stage = shell?.failedStage(status) { notices.append(stage) }
        let isExcused: Bool = checked.isOwn && shell?.okExit.contains(status.shellCode) == true
        if let notice = checked.notice, !isExcused { notices.append(notice) }
        if verdict == nil, status == .exited(0), let lostResult { verdict = .impossible(lostResult) }
        if killsBackground, shell?.isStrict == true, status == .exited(0) {
            verdict = .impossible(AttemptFacts.killedProcessesNotice)
        } else if killsBackground {
            notices.append(AttemptFacts.killedProcessesNotice)
        }
        kills.close()
        if verdict == nil,
            kills.hasHit(codes: [status.shellCode] + (shell?.notes?.stageCodes ?? []), standardError: standardError)
        {
            verdict = AttemptOutcome(kills.shortage)
            if let shortage = kills.shortage { notices = [shortage.advice] }
        } else if kills.takeKills() {
            notices.append(ResultDoubt.nearbyKillNotice)
        }
        for notice in notices {
            if standardError.last ?? 10 != 10 { standardError.append(10) }
            standardError += "coterie: \(notice)\n".utf8
        }
        child?.output?.readRemaining { store($0) }
        if leavesDaemons { child?.output?.onBytes = { _ in } } else { child?.output?.close() }
        stopping?.close()
        let wasFull: Bool = disk.finish(standardError: standardError)
        if verdict == nil, let excess = disk.excess { verdict = .notStored(excess) }
        if verdict == nil, wasFull { verdict = .notStored("its disk was full") }
        if verdict == nil, let loss = JobFilesCopy.loss(after: directory) { verdict = .impossible(loss) }
        if verdict != nil || status != .exited(0) { sharedMemory.removeLeftovers() }
        var facts = AttemptFacts()
        (facts.errorBytes, facts.outputBytes, facts.exitCode) = (
            standardError.count, Int(output.count), status.shellCode
        )
        (facts.milliseconds, facts.peakMemory) = (
            Int((loop.now - began).milliseconds), peak.finish(reported: child?.peakMemory ?? 0)
        )
        var end = End(
            status: status, outcome: verdict ?? AttemptOutcome(status), facts: facts,
            timing: AttemptTiming(startedAt: startedAt, cpuMilliseconds: child?.cpuMilliseconds),
            standardError: standardError, output: output, lostResult: lostResult)
        end.isOwn = checked.isOwn && shell?.notes?.hasFailedBeforeLastStage != true
        self.end = end
        let report = onEnd
        (onEnd, onStuck) = (nil, nil)
        report?(end)
    }
}

extension AttemptOutcome {
    init(_ status: ChildProcess.ExitStatus) {
        switch status {
        case .exited(let code): self = .exited(code)
        case .signaled(let number): self = .signalled(number)
        }
    }
}

extension AttemptOutcome {
    /// The outcome of a command that was killed for lack of memory.
    /// - Parameter shortage: nil if the kernel has killed it, and not its node.
    init(_ shortage: MemoryShortage?) {
        self =
            shortage?.faultOfNode.map { .notStarted($0) } ?? shortage?.crowdLimit.map { .crowdedOut(crowdLimit: $0) }
            ?? .outOfMemory
    }
}

extension AttemptTiming {
    /// Milliseconds since 1970.
    static var wallClock: Int {
        var clock = timespec()
        clock_gettime(CLOCK_REALTIME, &clock)
        return clock.tv_sec * 1_000 + clock.tv_nsec / 1_000_000
    }
}
