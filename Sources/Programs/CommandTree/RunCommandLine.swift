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
    shortenPodSocket()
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

/// Without a sandbox, a pod's socket has its path on the host, which may be too long for a socket address. This process and
/// its children then reach it through a descriptor of its directory.
private func shortenPodSocket() {
    let (prefix, name): (String, String) = ("unix:", "/pod.sock")
    guard let address = environment("COTERIE_ADDRESS"), address.hasPrefix(prefix), address.hasSuffix(name),
        SocketAddress(text: address) == nil
    else { return }
    let directory: Int32 = open(String(address.dropFirst(prefix.count).dropLast(name.count)), O_RDONLY | O_CLOEXEC)
    if directory >= 0 { setenv("COTERIE_ADDRESS", "\(prefix)/proc/\(getpid())/fd/\(directory)\(name)", 1) }
}
