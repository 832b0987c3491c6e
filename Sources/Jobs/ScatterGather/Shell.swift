// The shell that runs the commands of a job.
import Client
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterJobs

struct Shell {
    private static let strictOptions: [String] = ["-euo", "pipefail"]

    /// The shell's name or path; nil for the default.
    private let choice: String?
    private let searchPath: String?
    /// The exit codes of the leaf that count as success.
    let okExit: [Int32]
    let rules: JobChecks
    var isStrict: Bool { rules != .lenient }
    /// Only for ``JobChecks/pipefail``.
    let notes: ShellNotes?

    /// - Parameter notesIn: the directory for the shell's ``ShellNotes``. No command may use it.
    init(of spec: ScatterGatherSpec, rules: JobChecks, notesIn directory: String? = nil) {
        choice = spec.shell ?? (rules == .pipefail ? "bash" : nil)
        searchPath = spec.environment["PATH"]
        okExit = spec.okExit
        self.rules = rules
        notes = rules == .pipefail ? directory.map(ShellNotes.init) : nil
    }

    /// The command as a line for the checked shell. Nil for a job with other rules, whose command has only its words.
    func line(for command: String) throws(CoterieError) -> CheckedLine? {
        guard rules == .checked else { return nil }
        return CheckedLine(
            command, shell: choice == nil ? nil : try program(), excusesCodes: okExit.contains { $0 != 0 },
            settingVariables: "--env NAME=VALUE")
    }

    /// The program and its arguments, without the checks.
    /// - Parameter argument: becomes `$1`.
    func words(for command: String, argument: CheckedLine.Argument? = nil) throws(CoterieError) -> [String] {
        let words: [String] = [try program()] + (rules == .pipefail ? Shell.strictOptions : []) + ["-c", command]
        return switch argument {
        case nil: words
        case .text(let text): words + [choice ?? "sh", text]
        case .standardInput: ["/bin/sh", "-c", CheckedLine.rawArgument] + words + [choice ?? "sh"]
        }
    }

    /// Call it before each command. Returns the variables that the command needs.
    func prepare(_ variables: [String: String]) -> [String: String] {
        guard let notes, choice?.pathComponents().last == "bash" else { return variables }
        return notes.prepare(variables)
    }

    /// Under ``JobChecks/pipefail``, a message that names the pipeline stage whose failure ended the last command; otherwise nil.
    func failedStage(_ status: ChildProcess.ExitStatus) -> String? { notes?.failedStage(exitCode: status.shellCode) }

    /// Under ``JobChecks/pipefail``, throws unless the shell exists and accepts `-euo pipefail`.
    func check(in directory: String, scratch: String, on loop: EventLoop) async throws(CoterieError) {
        guard rules == .pipefail, case let words = try words(for: "exit 0"), words[0].pathComponents().last != "bash"
        else {
            return
        }
        let trial: CommandProcess = try CommandProcess(
            loop: loop, words, in: directory, variables: [:], input: .null, scratch: scratch)
        trial.limit(to: .seconds(60), wait: .zero)
        let hasEnded = LoopCondition()
        trial.onEnd = { _ in hasEnded.signal() }
        while trial.end == nil { await hasEnded.wait() }
        guard trial.end?.outcome != .exited(0) else { return }
        throw CoterieError(
            .badInput, "the shell \(words[0].debugDescription) does not take -euo pipefail, which --strict needs",
            hint: "leave out --shell, or name one that does")
    }

    /// The path of the shell. A missing shell is not a permanent failure, because another node may have it.
    private func program() throws(CoterieError) -> String {
        guard let choice else { return "/bin/sh" }
        let isPath: Bool = choice.utf8.contains(UInt8(ascii: "/"))
        // A relative path names a shipped program, and is resolved from the working directory.
        if isPath, !choice.isAbsolutePath { return choice }
        let path: String = searchPath ?? environmentVariable("PATH") ?? "/usr/local/bin:/usr/bin:/bin"
        let candidates: [String] = isPath ? [choice] : path.split(separator: ":").map { "\($0)/\(choice)" }
        guard let found = candidates.first(where: { access($0, X_OK) == 0 }) else {
            let remedy: String =
                rules == .pipefail && choice == "bash"
                ? "--strict needs it in the leaves' PATH, or a --shell that takes -euo pipefail"
                : "give --shell a program that the image has, without options"
            throw CoterieError(.failed, "there is no shell \(choice.debugDescription); \(remedy)")
        }
        return found
    }
}
