// The shell that runs the commands of a job.
import Client
import EventLoop
import Glibc
import Model

struct Shell {
    /// A shell script for an argument that is not UTF-8. It runs the command line in `$0` and `$@`, with the content of
    /// standard input as the last argument.
    private static let rawArgument = #"a=$(cat; echo .); exec "$0" "$@" "${a%.}" </dev/null"#
    private static let strictOptions: [String] = ["-euo", "pipefail"]

    /// The shell's name or path; nil for `/bin/sh`.
    private let choice: String?
    private let searchPath: String?
    let isStrict: Bool
    let notes: ShellNotes?

    /// - Parameter notesIn: with `strict`, the directory for the shell's ``ShellNotes``. No command may use it.
    init(of spec: ScatterGatherSpec, notesIn directory: String? = nil) {
        choice = spec.shell ?? (spec.strict ? "bash" : nil)
        searchPath = spec.environment["PATH"]
        isStrict = spec.strict
        notes = spec.strict ? directory.map(ShellNotes.init) : nil
    }

    /// The program and its arguments.
    /// - Parameter argument: becomes `$1`.
    func words(for command: String, argument: String? = nil) throws(CoterieError) -> [String] {
        [try program()] + (isStrict ? Shell.strictOptions : []) + ["-c", command]
            + (argument.map { [choice ?? "sh", $0] } ?? [])
    }

    /// Like ``words(for:argument:)``, for a command whose `$1` is passed on standard input.
    func wordsReadingArgument(for command: String) throws(CoterieError) -> [String] {
        ["/bin/sh", "-c", Shell.rawArgument] + (try words(for: command, argument: "").dropLast())
    }

    /// Call it before each command. Returns the variables that the command needs.
    func prepare(_ variables: [String: String]) -> [String: String] {
        guard let notes, choice?.pathComponents().last == "bash" else { return variables }
        return notes.prepare(variables)
    }

    /// With `strict`, a message that names the pipeline stage whose failure ended the last command; otherwise nil.
    func failedStage(_ status: ChildProcess.ExitStatus) -> String? { notes?.failedStage(exitCode: status.shellCode) }

    /// With `strict`, throws unless the shell exists and accepts `-euo pipefail`.
    func check(in directory: String, scratch: String, on loop: EventLoop) async throws(CoterieError) {
        guard isStrict, case let words = try words(for: "exit 0"), words[0].pathComponents().last != "bash" else {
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
                isStrict && choice == "bash"
                ? "--strict needs it in the leaves' PATH, or a --shell that takes -euo pipefail"
                : "give --shell a program that the image has, without options"
            throw CoterieError(.failed, "there is no shell \(choice.debugDescription); \(remedy)")
        }
        return found
    }
}
