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

    /// - Parameters:
    ///   - environment: variables that the command gets in addition to those of this process.
    ///   - without: names of variables that the command does not get.
    ///   - onExit: gets the exit code as a shell reports it (128 + signal). Called once, on the loop, never from within
    ///     this initializer.
    package init(
        loop: EventLoop, words: [String], environment: [String: String] = [:], without: Set<String> = [],
        directory: String? = nil,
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
        do throws(UVError) {
            let child = try ChildProcess(loop: loop, options: options) { report?($0) }
            self.child = child
            processID = child.pid
        } catch {
            throw CoterieError(.failed, "cannot run \(options.program): \(error)")
        }
        report = { [self] status in
            let then = self.onExit
            self.onExit = nil
            then?(status.shellCode)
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
