// Runs a command for a container: in a session and process group of its own, with changes to the environment. A small
// layer over ``ChildProcess``.
import EventLoop
import Glibc
import Model

package final class ChildCommand {
    private var child: ChildProcess?
    private let began: ContinuousClock.Instant = .now
    private var onExit: ((Int32) -> Void)?
    package let processID: Int32
    /// Once a checked line has ended: what its checks have found.
    package private(set) var end: CheckedLine.End?

    /// - Parameters:
    ///   - line: runs in place of `words`. Its notice is printed if standard error is inherited, and otherwise left in
    ///     ``end``.
    ///   - environment: variables that the command gets in addition to those of this process.
    ///   - without: names of variables that the command does not get.
    ///   - onExit: gets the exit code as a shell reports it (128 + signal). Called once, on the loop, never from within
    ///     this initializer.
    package init(
        loop: EventLoop, words: [String], line: CheckedLine? = nil, environment: [String: String] = [:],
        without: Set<String> = [], directory: String? = nil,
        input: ChildProcess.Stream = .null, output: ChildProcess.Stream = .inherit,
        error: ChildProcess.Stream = .inherit, diesWithParent: Bool = true,
        onExit: @escaping (Int32) -> Void
    ) throws(CoterieError) {
        var options = try ChildCommand.options(
            words: words, environment: environment, without: without, directory: directory)
        options.error = error
        options.input = input
        options.output = output
        options.parentDeathSignal = diesWithParent ? SIGKILL : 0
        self.onExit = onExit
        var report: ((ChildProcess.ExitStatus) -> Void)?
        let run: CheckedLine.Run = try CheckedLine.start(line, loop: loop, options: options) { report?($0) }
        (child, processID) = (run.child, run.child.pid)
        report = { [self] status in
            let end: CheckedLine.End = run.end(after: status)
            self.end = end
            if case .inherit = error, self.onExit != nil { _ = writeAll(2, end.noticeLine) }
            let then = self.onExit
            self.onExit = nil
            then?(end.status.shellCode)
        }
        // Ignore a broken pipe: `onExit` reports the end of the command.
        self.input?.onClose = { _ in }
    }

    /// The process options that the initializer uses, for callers that start and drive the process themselves.
    package static func options(
        words: [String], environment: [String: String], without: Set<String>, directory: String?
    )
        throws(CoterieError) -> ChildProcess.Options
    {
        guard let program = words.first else { throw CoterieError(.badInput, "a command is needed") }
        var options = ChildProcess.Options(program: program, arguments: Array(words.dropFirst()))
        var variables = ChildProcess.currentEnvironment.filter { entry in
            let name = String(entry.prefix { $0 != "=" })
            return environment[name] == nil && !without.contains(name)
        }
        for (name, value) in environment.sorted(by: { $0.key < $1.key }) { variables.append("\(name)=\(value)") }
        options.environment = variables
        options.directory = directory
        options.newSession = true
        return options
    }

    package var error: ByteStream? { child?.error }
    package var input: ByteStream? { child?.input }
    package var output: ByteStream? { child?.output }

    /// Sends a signal to the command's whole process group.
    package func signal(_ signal: Int32) { child?.kill(signal: signal, group: true) }

    /// Kills all processes that are left in the session, even if the command itself has just ended.
    package func kill() { if let child { _ = ProcessTree(leader: child.pid, mark: "none", began: began).kill() } }

    /// Stops all callbacks and closes the pipes.
    package func forget() {
        onExit = nil
        child?.input?.close()
        child?.output?.close()
    }
}

/// A single word is a line for the shell; several words are a program and its arguments.
package func commandWords(_ command: [String]) -> [String] {
    command.count == 1 ? ["/bin/sh", "-c", command[0]] : command
}
