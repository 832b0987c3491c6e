// The exit codes of a failed pipeline, for a stored job with ``JobChecks/pipefail``. A trap records them. It is installed by a
// script (the *prologue*) that bash reads through `BASH_ENV`, so the user's command keeps its text and its line numbers.
import EventLoop
import Glibc
import Model
import PatternKit
import Transport

struct ShellNotes {
    private static let brokenPipe: Int32 = 128 + SIGPIPE

    private let directory: String
    private var prologue: String { directory + "/prologue" }
    private var stages: String { directory + "/stages" }

    init(_ directory: String) { self.directory = directory }

    /// Returns the variables that make bash read Coterie's prologue, which then reads the user's own `BASH_ENV`.
    /// Recreates the prologue if a command has removed it.
    func prepare(_ variables: [String: String]) -> [String: String] {
        unlink(stages)
        let own: String? = variables["BASH_ENV"] ?? CommandProcess.inherited["BASH_ENV"]
        var variables: [String: String] = variables
        variables["BASH_ENV"] = prologue
        variables["COTERIE_BASH_ENV"] = own
        guard access(prologue, R_OK) != 0 else { return variables }
        let trap: String =
            #"{ printf "%s\n" "${PIPESTATUS[*]}" "$LINENO" >|\#(shellQuoted(stages)); } 2>/dev/null || :"#
        let text: String = """
            unset BASH_ENV
            set -E
            trap \(shellQuoted(trap)) ERR
            if [[ -v COTERIE_BASH_ENV ]]; then
                export BASH_ENV=$COTERIE_BASH_ENV
                unset COTERIE_BASH_ENV
                if [[ -r $BASH_ENV ]]; then . "$BASH_ENV"; fi
            fi

            """
        mkdir(directory, 0o700)
        try? writeShippedFile("prologue", below: directory, isExecutable: false, Array(text.utf8), isFirst: true)
        return variables
    }

    /// The exit codes of the stages of the last pipeline that has failed, and its line.
    private var lastFailure: (codes: [Int32], line: Substring) {
        let lines: [Substring] = String(decoding: (try? readFile(stages, limit: 4_096)) ?? [], as: UTF8.self)
            .split(separator: "\n")
        return (lines.first?.split(separator: " ").compactMap { Int32($0) } ?? [], lines.last ?? "1")
    }

    var stageCodes: [Int32] { lastFailure.codes }
    var hasFailedBeforeLastStage: Bool { lastFailure.codes.dropLast().contains { $0 != 0 } }

    /// A message that names the failed stage of a pipeline; nil unless a pipeline has failed with this exit code.
    func failedStage(exitCode: Int32) -> String? {
        let (codes, line): ([Int32], Substring) = lastFailure
        let hint: String =
            "141 is SIGPIPE: a later stage, such as head, stopped reading; "
            + "if that is intended, write the earlier one as: { COMMAND || [ $? = 141 ]; }"
        // An earlier stage that was cut off by the failure of a later one is not the cause.
        guard codes.count > 1, codes.last(where: { $0 != 0 }) == exitCode,
            let stage = codes.firstIndex(where: { $0 != 0 && $0 != ShellNotes.brokenPipe })
                ?? codes.lastIndex(of: ShellNotes.brokenPipe)
        else { return exitCode == ShellNotes.brokenPipe ? "exit code \(hint)" : nil }
        let text: String =
            "stage \(stage + 1) of \(codes.count) of the pipeline in line \(line) ended with exit code \(codes[stage])"
        return codes[stage] == ShellNotes.brokenPipe ? "\(text); \(hint)" : text
    }
}
