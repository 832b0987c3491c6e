// `coterie exec`: runs a command in a container of a pod, on whichever node the pod runs.
import ArgumentParser
import Client
import CommandKit
import Model
import Protocol

package struct ExecCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "exec", abstract: "Run a command in a container of a pod.",
        usage: "coterie exec POD [-c CONTAINER] [-i] [-t] -- COMMAND…",
        discussion: """
            The command has the user, files, network and limits of the container. Exits with the command's code; 125 for Coterie's own \
            failures.

            coterie exec shop -- cat /etc/hostname
            coterie exec shop -c app -it -- sh
            tar -c page | coterie exec shop -i -- tar -x -C /site
            """)
    @Argument(help: "The pod.") var pod: String
    @Argument(parsing: .postTerminator, help: "The command, behind --.") var command: [String] = []
    @Option(name: [.short, .long], help: "One container; needed if the pod has several.") var container: String?
    @Flag(name: [.customShort("i"), .long], help: "Pass standard input on to the command.") var stdin = false
    @Flag(name: [.customShort("t"), .long], help: "Run the command in a terminal.") var tty = false
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard !command.isEmpty else {
            throw CoterieError(.badInput, "exec: a command is needed", hint: "coterie exec \(pod) -- COMMAND…")
        }
        guard !tty || isTerminal(0) else {
            throw CoterieError(.badInput, "--tty: standard input is no terminal", hint: "leave --tty out")
        }
        try Limit.execArguments.check(command.count)
        let request = ExecRequest(
            container: container, command: command, hasInput: stdin, terminal: tty ? Terminal.size : nil,
            terminalKind: environmentVariable("TERM") ?? "")
        let pod = namespace.qualified(String(pod.trimmingPrefix("pod/")), kind: "Pod")
        let hasInput = stdin
        do {
            try Invocation.withClientAndLoop { client, loop in
                // Query the pod first, to fail at once if it does not exist.
                _ = try await client.query(.pod(pod))
                let command = RemoteCommand(client: client, loop: loop)
                if hasInput { command.input = { readPiece(of: 0) } }
                Invocation.end(try await command.run(request, in: pod))
            }
        } catch let error as CoterieError where error.code != .badInput {
            Invocation.fail(error, code: Model.ExitCode.ownFailure.rawValue)
        }
    }
}
