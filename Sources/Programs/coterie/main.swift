import ArgumentParser
import Glibc
import Manifests
import Model
import Transport

// The entry point of `coterie`. Each failure prints one line on stderr, and sets an exit code listed in docs/reference/cli.md.
signal(SIGPIPE, SIG_IGN)
signal(SIGINT) { _ in _exit(130) }
let arguments = Array(processArguments().dropFirst())
var words: [String] = []
do {
    words = try Invocation.begin(arguments)
    // The parser's own `--version` does not support `--json`.
    if words == ["--version"] { words = ["version"] }
    var command = try Coterie.command(words)
    try command.run()
} catch let error as CoterieError {
    Invocation.fail(error)
} catch let failure as ManifestFailure {
    Invocation.fail(failure)
} catch let end as Invocation.Exit {
    Invocation.end(end.code)
} catch {
    if Coterie.exitCode(for: error) == .success {
        writeOut(HelpText.laidOut(Coterie.fullMessage(for: error, columns: HelpText.unwrapped)) + "\n")
        Invocation.end(0)
    }
    Invocation.fail(Coterie.usageError(error, words))
}
Invocation.end(0)
