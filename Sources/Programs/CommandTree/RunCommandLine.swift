// Runs the command that the arguments of the process name.
import ArgumentParser
import CommandKit
import Glibc
import JobCommands
import Manifests
import Model
import SSHHosts
import Transport

/// Each failure prints one line on stderr, and sets an exit code listed in docs/reference/cli.md.
package func runCommandLine() -> Never {
    SSHGuest.runIfLinked()
    signal(SIGPIPE, SIG_IGN)
    signal(SIGINT) { _ in _exit(130) }
    let arguments = Array(processArguments().dropFirst())
    var words: [String] = []
    do {
        words = try Invocation.begin(arguments)
        // The parser's own `--version` does not support `--json`.
        if words == ["--version"] { words = ["version"] }
        try OrphanReaper.runIfNeeded(for: words.first ?? "")
        if let container = JobContainer(words) {
            try container.run()
        } else {
            var command = try Coterie.command(words)
            try command.run()
        }
    } catch let error as CoterieError {
        Invocation.fail(error)
    } catch let failure as ManifestFailure {
        Invocation.fail(failure)
    } catch let end as Invocation.Exit {
        Invocation.end(end.code)
    } catch {
        if Coterie.exitCode(for: error) == .success {
            let isShort: Bool = words.first == "scatter" && words.contains("-h") && !words.contains("--help")
            let text: String =
                isShort
                ? ScatterCommand.shortHelp
                : HelpText.laidOut(Coterie.fullMessage(for: error, columns: HelpText.unwrapped))
            writeOut(text + "\n")
            Invocation.end(0)
        }
        Invocation.fail(Coterie.usageError(error, words))
    }
    Invocation.end(0)
}
