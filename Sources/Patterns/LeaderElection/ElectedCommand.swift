// `coterie elect NAME -- COMMAND` runs a command only while this process holds the lease NAME. All processes of the
// command are dead before the cluster can grant the lease to another holder:
//
//     request sent ──────────── 3/4 ttl ──── 7/8 ttl ──────── ttl
//                              SIGTERM       SIGKILL           the cluster may grant the lease to another
//
// A watchdog process, the guard (``TreeGuard``), covers failures of this process. If this process is killed, the guard
// kills the command's processes at once and releases the lease. If this process is frozen, the guard kills them at 7/8
// of the TTL.
import PatternKit
import Client
import EventLoop
import Glibc
import Model

public struct ElectedCommandOptions: Sendable {
    public var election: String
    public var ttl: TimeSpan = .seconds(10)
    /// A single word is a line for `/bin/sh -c`; several words are a program and its arguments.
    public var command: [String]
    public var identity: ProgramIdentity = .current
    /// When this process is asked to stop, the command gets SIGTERM and this long to end. The lease is held until then.
    public var grace: TimeSpan = .seconds(10)
    /// The command with which the guard releases the lease if this process is killed. If nil, the lease is left to
    /// expire.
    public var ifKilled: ReturnCommand?
    /// How long to wait for another holder; nil for no limit.
    public var waitLimit: TimeSpan?
    /// Extra time after ``waitLimit`` for the cluster's answer to arrive. After that, the wait fails without an answer.
    public var answerTimeout: TimeSpan = .seconds(5)
    /// The exit code if the wait limit passes and the command never ran.
    public var busyCode = ExitCode.deadline.rawValue
    /// Never start the command a second time.
    public var runsOnce = false

    public init(election: String, command: [String]) {
        self.election = election
        self.command = command
    }
}

/// Checks an election's name and TTL at once, instead of letting the cluster refuse them later.
public func checkElection(_ name: String, ttl: TimeSpan) throws(CoterieError) {
    guard !name.isEmpty, name.utf8.count <= Limits.nameBytes, name.utf8.allSatisfy({ $0 > 32 && $0 != 127 }) else {
        throw CoterieError(.badInput, "an election's name has 1 to \(Limits.nameBytes) bytes without spaces")
    }
    guard ttl >= .milliseconds(500), ttl <= .seconds(3_600) else {
        throw CoterieError(.badInput, "--ttl \(ttl): out of range", hint: "500ms to 1h")
    }
}

public final class ElectedCommand: SuppliedContainer {
    private let loop: EventLoop
    private let options: ElectedCommandOptions
    private let campaign: ElectionCampaign
    private let report: Report
    private var child: ChildCommand?
    private var tree: ProcessTree?
    private var watchman: TreeGuard?
    private var generator: SeededGenerator
    private let warning: LoopTimer
    private let graceTimer: LoopTimer
    /// True after the command was ended because the lease ends. This process then ignores the exit code, and runs the
    /// command again when it holds the lease again.
    private var isTaken = false
    /// Some processes outlived the last attempt to kill the command.
    private var hasSurvivors = false
    private var stopping: (() -> Void)?
    private var isStopping = false
    private let waitTimer: LoopTimer
    private var hasRun = false
    /// Replaces the command's exit code.
    private var ownCode: Int32?

    /// The signal that caused the call of ``stop(_:)``. If the command is not running then, the exit code is 128 plus
    /// this signal.
    public var stopSignal = SIGTERM

    public var onExit: ((Int32) -> Void)?
    /// The fencing token under which the command runs now.
    public private(set) var token: UInt64?

    public init(
        loop: EventLoop, options: ElectedCommandOptions, service: any LeaseService,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.report = report
        var system = SystemRandomNumberGenerator()
        generator = SeededGenerator(seed: system.next())
        // Do not use the container's holder id, so that two `coterie elect` commands in one container compete as
        // separate candidates.
        var identity = options.identity
        identity.holder = nil
        campaign = ElectionCampaign(
            loop: loop, service: service, name: options.election, identity: identity, ttl: options.ttl,
            seed: system.next(),
            report: report)
        warning = LoopTimer(loop: loop)
        graceTimer = LoopTimer(loop: loop)
        waitTimer = LoopTimer(loop: loop)
    }

    /// Process id of the command while it runs.
    public var processID: Int32? { child?.processID }

    public func start() throws(CoterieError) {
        campaign.onChange = { [weak self] in self?.changed() }
        campaign.onTermOver = { [weak self] in self?.termOver() }
        campaign.hasWorkStopped = { [weak self] in self?.hasSurvivors == false }
        campaign.waitLimit = options.waitLimit
        campaign.onTaken = { [weak self] holder in
            guard let self, child == nil else { return }
            let code = hasRun ? ExitCode.ownFailure.rawValue : options.busyCode
            fail("\(options.election) is held by \(holder ?? "another process")", code: code)
        }
        campaign.onRefused = { [weak self] in self?.fail("\($0)") }
        limitWait()
        campaign.start()
    }

    /// Starts a local timeout for the wait, because the campaign notices its wait limit only when the cluster answers.
    private func limitWait() {
        guard let limit = options.waitLimit else { return }
        let timeout = limit + options.answerTimeout
        waitTimer.start(after: timeout) { [weak self] in
            guard let self else { return }
            fail("the cluster did not grant \(options.election) within \(timeout) (see: coterie status)")
        }
    }

    /// Stops the command if it runs, and ends with a code of our own.
    private func fail(_ reason: String, code: Int32 = ExitCode.ownFailure.rawValue) {
        guard !isStopping else { return }
        report("elect: \(reason)")
        ownCode = code
        stop {}
    }

    private func changed() {
        guard campaign.leads, let view = campaign.current else { return warning.stop() }
        // Do not start a command that would get SIGTERM almost at once: wait for a renewal.
        if child == nil && !isStopping && view.deadline - options.ttl / 8 > loop.now { run(view.token) }
        watchman?.expectNews(within: view.deadline - loop.now)
        // The deadline is 7/8 of the TTL after the request was sent. SIGTERM comes 1/8 earlier, so that the command can
        // end by itself.
        warning.start(after: max(view.deadline - options.ttl / 8 - loop.now, .zero)) { [weak self] in
            guard let self, let child else { return }
            isTaken = true
            report("elect: the lease could not be renewed; the command is asked to end")
            child.signal(SIGTERM)
        }
    }

    private func run(_ token: UInt64) {
        isTaken = false
        hasRun = true
        waitTimer.stop()
        self.token = token
        let mark = String(generator.next(), radix: 16) + String(generator.next(), radix: 16)
        do throws(CoterieError) {
            // Start the guard first, so that the command never runs without one.
            let watchman = try TreeGuard(
                loop: loop, mark: mark, ifKilled: options.ifKilled?.election(options.election, token: token))
            self.watchman = watchman
            let child = try ChildCommand(
                loop: loop, words: commandWords(options.command),
                environment: ["COTERIE_FENCING_TOKEN": "\(token)", ProcessTree.variable: mark], input: .inherit,
                output: .inherit
            ) { [weak self] code in self?.ended(code) }
            self.child = child
            tree = ProcessTree(leader: child.processID, mark: mark)
            watchman.watch(leader: child.processID)
            report("elect: leads \(options.election) with token \(token)")
        } catch {
            dismissGuard()
            self.token = nil
            report("elect: \(error.message)")
            ownCode = ExitCode.ownFailure.rawValue
            stop {}
        }
    }

    private func dismissGuard() {
        watchman?.dismiss()
        watchman = nil
    }

    private func termOver() {
        warning.stop()
        guard child != nil else { return }
        isTaken = true
        report("elect: leadership of \(options.election) is over; the command is killed")
        killTree()
    }

    private func killTree() {
        guard let tree else { return }
        hasSurvivors = !tree.kill()
        if hasSurvivors { report("elect: some processes of the command could not be killed yet") }
    }

    private func ended(_ code: Int32) {
        warning.stop()
        child = nil
        token = nil
        // Also end the processes that the command has left in the background.
        killTree()
        tree = nil
        dismissGuard()
        // If this process was frozen, the guard may have killed the command. The lease is over then, although the
        // campaign has not noticed it yet.
        if (isTaken || !campaign.leads) && !isStopping {
            isTaken = false
            guard !options.runsOnce else {
                return fail("the lease of \(options.election) was lost before the command had finished")
            }
            limitWait()
            changed()
            return
        }
        isStopping = true
        graceTimer.close()
        campaign.stop { [self] in
            onExit?(ownCode ?? code)
            let stopping = self.stopping
            self.stopping = nil
            stopping?()
        }
    }

    /// Asks the command to end, and releases the lease after that. A second call kills the command.
    public func stop(_ done: @escaping () -> Void) {
        let earlier = stopping
        stopping = {
            earlier?()
            done()
        }
        waitTimer.close()
        guard let child else {
            // A stop is already releasing the lease, and will end this process with the right exit code.
            if isStopping { return }
            isStopping = true
            campaign.stop { [self] in
                let stopping = self.stopping
                self.stopping = nil
                onExit?(ownCode ?? 128 + stopSignal)
                stopping?()
            }
            return
        }
        if isStopping { return killTree() }
        isStopping = true
        child.signal(SIGTERM)
        graceTimer.start(after: options.grace) { [weak self] in self?.killTree() }
    }
}
