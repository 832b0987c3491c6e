// The shell that runs the commands of a job.
import Client
import EventLoop
import Glibc
import Model

struct Shell {
    /// For an argument that is not UTF-8: runs the words from `$0` on, with standard input as a further one.
    private static let rawArgument = #"a=$(cat; echo .); exec "$0" "$@" "${a%.}" </dev/null"#
    private static let strictOptions: [String] = ["-euo", "pipefail"]

    /// Nil for `/bin/sh`.
    private let choice: String?
    private let searchPath: String?
    let isStrict: Bool
    let notes: ShellNotes?

    /// - Parameter notesIn: with `strict`, a directory that no command uses.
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

    /// The same for a command whose `$1` comes on standard input.
    func wordsReadingArgument(for command: String) throws(CoterieError) -> [String] {
        ["/bin/sh", "-c", Shell.rawArgument] + (try words(for: command, argument: "").dropLast())
    }

    /// Call it before each command. Returns the variables that the command needs.
    func prepare(_ variables: [String: String]) -> [String: String] {
        guard let notes, choice?.pathComponents().last == "bash" else { return variables }
        return notes.prepare(variables)
    }

    /// With `strict`, names the stage of a pipeline whose failure has ended the last command.
    func failedStage(_ status: ChildProcess.ExitStatus) -> String? { notes?.failedStage(exitCode: status.shellCode) }

    /// With `strict`, throws unless the shell is there and has the options.
    func check(in directory: String, scratch: String, on loop: EventLoop) async throws(CoterieError) {
        guard isStrict, case let words = try words(for: "exit 0"), words[0].pathComponents().last != "bash" else {
            return
        }
        let trial: CommandProcess = try CommandProcess(
            loop: loop, words, in: directory, variables: [:], input: .null, scratch: scratch)
        trial.stop(as: .timedOut, after: .seconds(60), grace: .zero)
        let hasEnded: LoopCondition = LoopCondition()
        trial.onEnd = { _ in hasEnded.signal() }
        while trial.end == nil { await hasEnded.wait() }
        guard trial.end?.outcome != .exited(0) else { return }
        throw CoterieError(
            .badInput, "the shell \(words[0].debugDescription) does not take -euo pipefail, which --strict needs",
            hint: "leave out --shell, or name one that does")
    }

    /// A missing shell is no permanent failure, because another node may have it.
    private func program() throws(CoterieError) -> String {
        guard let choice else { return "/bin/sh" }
        let isPath: Bool = choice.utf8.contains(UInt8(ascii: "/"))
        // A shipped program, which starts from the working directory.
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
