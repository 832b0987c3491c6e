// One run of a user's command: a shard, the setup or the merge. It runs under `/bin/sh` in a process group of its own. Its
// output goes to a file instead of a pipe, so that a child which keeps it open cannot delay the end, and memory is bounded
// however much it writes.
import Client
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterCore

final class CommandProcess {
    struct End {
        var status: ChildProcess.ExitStatus
        /// Differs from the status if the command was stopped.
        var outcome: AttemptOutcome
        var facts: AttemptFacts
        var standardError: [UInt8]
        var output: ResultBuffer

        /// Standard error and output as the body of one result. A command that failed has no output.
        func joined(in scratch: String) throws(CoterieError) -> (AttemptFacts, ResultBuffer) {
            var facts = facts
            let body = ResultBuffer(directory: scratch)
            try body.append(standardError)
            if outcome == .exited(0) { try body.append(contentsOf: output) } else { facts.outputBytes = 0 }
            return (facts, body)
        }
    }

    /// Called once, never from within a call of this class.
    var onEnd: ((End) -> Void)?
    private(set) var end: End?
    private var child: ChildProcess?
    private let loop: EventLoop
    private let output: SpoolFile
    private var errors: CommandErrors?
    private let timer: LoopTimer
    private let began: MonotonicTime
    private let scratch: String
    private var verdict: AttemptOutcome?

    init(
        loop: EventLoop, _ arguments: [String], in directory: String, variables: [String: String],
        input: ChildProcess.Stream, scratch: String
    ) throws(CoterieError) {
        (self.loop, self.scratch, began) = (loop, scratch, loop.now)
        output = try SpoolFile(in: scratch)
        timer = LoopTimer(loop: loop)
        var options = CommandProcess.options(arguments, in: directory, variables: variables, scratch: scratch)
        (options.input, options.output) = (input, .descriptor(output.descriptor))
        do throws(UVError) {
            child = try ChildProcess(loop: loop, options: options) { [self] status in exited(status) }
        } catch {
            throw CoterieError(.failed, "cannot run /bin/sh: \(error)")
        }
        errors = CommandErrors(loop: loop, stream: child?.error, keeping: AttemptFacts.errorLimit)
    }

    /// The environment has `PATH`, `HOME`, `LANG` and `variables`. The container's other variables are passed on only
    /// if it comes from a pod template.
    static func options(_ arguments: [String], in directory: String, variables: [String: String], scratch: String)
        -> ChildProcess.Options
    {
        var options = ChildProcess.Options(program: "/bin/sh", arguments: arguments, directory: directory)
        options.environment = inherited.merging(["HOME": scratch]) { own, _ in own }.merging(variables) { $1 }.map {
            "\($0.key)=\($0.value)"
        }
        (options.error, options.newSession, options.parentDeathSignal) = (.pipe, true, SIGKILL)
        return options
    }

    private static let inherited: [String: String] = [
        "PATH": environmentVariable("PATH") ?? "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": environmentVariable("HOME"), "LANG": environmentVariable("LANG") ?? "C.UTF-8",
    ].compactMapValues { $0 }.merging(ofTemplate) { $1 }

    private static var ofTemplate: [(String, String)] {
        guard environmentVariable("COTERIE_INHERIT_ENV") != nil else { return [] }
        return ChildProcess.currentEnvironment.map { entry in
            let parts = entry.utf8.split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
            return (String(Substring(parts[0])), parts.count == 2 ? String(Substring(parts[1])) : "")
        }
    }

    var input: ByteStream? { child?.input }

    /// Ends the command early: SIGTERM to its group after `delay`, and SIGKILL after the grace period.
    func stop(as verdict: AttemptOutcome, after delay: TimeSpan = .zero, grace: TimeSpan) {
        guard end == nil, self.verdict == nil else { return }
        timer.start(after: delay) { [weak self] in
            self?.verdict = verdict
            self?.child?.kill(signal: SIGTERM, group: true)
            self?.timer.start(after: grace) { self?.kill() }
        }
    }

    func kill() { if end == nil { child?.kill(signal: SIGKILL, group: true) } }

    private func exited(_ status: ChildProcess.ExitStatus) {
        // Processes that the command left in its group are killed too.
        child?.killGroup(SIGKILL)
        timer.close()
        let standardError = errors?.finish() ?? []
        errors = nil
        output.adoptSize()
        var facts = AttemptFacts()
        (facts.errorBytes, facts.outputBytes, facts.exitCode) = (
            standardError.count, Int(output.count), status.shellCode
        )
        (facts.milliseconds, facts.peakMemory) = (
            Int((loop.now - began).milliseconds), Int(clamping: child?.peakMemory ?? 0)
        )
        let end = End(
            status: status, outcome: verdict ?? AttemptOutcome(status), facts: facts, standardError: standardError,
            output: ResultBuffer(output, directory: scratch))
        self.end = end
        let report = onEnd
        onEnd = nil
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
