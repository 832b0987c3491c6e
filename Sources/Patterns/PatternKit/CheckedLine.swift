// Starts a line of a strict job, worker, service or adapter in the cheapest way that still notices its failures, and reads
// what the checks have found. docs/reference/shell.md has the rules.
import CPlatform
import Client
import EventLoop
import Glibc
import Model
import ShellLines

package final class CheckedLine {
    /// Where `$1` comes from.
    package enum Argument {
        case text(String)
        /// For bytes that are not UTF-8. The line's own standard input is then empty.
        case standardInput
    }

    /// One run of the line.
    package final class Run {
        package let child: ChildProcess
        /// The file to which the checks write; -1 without checks.
        private let notes: Int32
        /// Empty unless that file has the exit codes of a plain pipeline.
        private let stages: [ShellLine.Stage]
        private let settingVariables: String

        fileprivate init(
            child: ChildProcess, notes: Int32 = -1, stages: [ShellLine.Stage] = [], settingVariables: String = ""
        ) {
            (self.child, self.notes, self.stages, self.settingVariables) = (child, notes, stages, settingVariables)
        }

        deinit { if notes >= 0 { close(notes) } }

        /// The end of a line whose shell has ended with `status`.
        package func end(after status: ChildProcess.ExitStatus) -> End {
            var info: stat = stat()
            guard notes >= 0, fstat(notes, &info) == 0, info.st_size > 0 else { return End(status: status) }
            // A subshell's notes for its parent may be many, and the failure that has ended the line is among the last.
            var bytes: [UInt8] = [UInt8](repeating: 0, count: min(info.st_size, 1 << 20))
            guard pread(notes, &bytes, bytes.count, info.st_size - bytes.count) == bytes.count,
                let failure = stages.isEmpty ? ShellFailure(notes: bytes) : ShellFailure(codes: bytes, of: stages),
                !failure.isOwn || status == .exited(failure.code)
            else { return End(status: status) }
            return End(
                status: .exited(failure.code), isOwn: failure.isOwn,
                notice: failure.message(settingVariables: settingVariables))
        }
    }

    package struct End: Sendable {
        /// That of the command that has failed, wherever it stands in the line.
        package var status: ChildProcess.ExitStatus
        /// Whether the line would have this status without the checks too.
        package var isOwn: Bool = true
        /// Names the command that has failed.
        package var notice: String?
        /// The notice for the command's standard error; empty without one.
        package var noticeLine: [UInt8] { notice.map { Array("coterie: \($0)\n".utf8) } ?? [] }

        package init(status: ChildProcess.ExitStatus, isOwn: Bool = true, notice: String? = nil) {
            (self.status, self.isOwn, self.notice) = (status, isOwn, notice)
        }
    }

    /// Runs the command line in `$0` and `$@`, with the content of standard input as the last argument.
    package static let rawArgument: String = #"a=$(cat; echo .); exec "$0" "$@" "${a%.}" </dev/null"#
    private static let posixShells: [String] = ["sh", "dash", "ash", "ksh", "mksh"]

    private let line: ShellLine
    /// The user's choice of a shell, as a path.
    private let shell: String?
    private let excusesCodes: Bool
    private let settingVariables: String
    private lazy var variables: [String] = line.checkVariables.map { "\($0.key)=\($0.value)" }

    /// - Parameters:
    ///   - shell: nil for bash, or `/bin/sh` where there is none.
    ///   - excusesCodes: whether some of the line's own exit codes count as success. Only bash's checks can tell them from
    ///     those of an earlier command, so another shell then does not stop early.
    ///   - settingVariables: how the user gives this command a variable.
    package init(_ text: String, shell: String? = nil, excusesCodes: Bool = false, settingVariables: String) {
        (line, self.shell) = (ShellLine(text), shell)
        (self.excusesCodes, self.settingVariables) = (excusesCodes, settingVariables)
    }

    /// Nil unless the command is a single word, which is a line for the shell, and strict.
    package convenience init?(command: [String], isStrict: Bool) {
        guard isStrict, command.count == 1 else { return nil }
        self.init(command[0], settingVariables: "export, or with env in the manifest (--env for a job)")
    }

    /// Throws for a worker's, service's or adapter's line that bash would silently run differently from `/bin/sh`.
    package static func refuseEscapes(in command: [String], isStrict: Bool) throws(CoterieError) {
        guard isStrict, command.count == 1, ShellHabits(command[0]).hasEscapeInEcho else { return }
        throw CoterieError(.badInput, "the command \(ShellHabits.escapeInEcho)", hint: ShellHabits.escapeRemedy)
    }

    /// See ``ShellLine/mayTolerateFailures``.
    package var mayTolerateFailures: Bool { line.mayTolerateFailures }

    /// Whether a process with these arguments is a subshell of this line that prints nothing.
    package func isSilentSubshell(_ arguments: [String]) -> Bool {
        arguments.contains(ShellLine.checkCall + line.text) && line.hasSilentBackground
    }

    /// The path of bash, if this machine or image has it.
    package static func bash(searching path: String? = environmentVariable("PATH")) -> String? {
        find("bash", in: "/bin:/usr/bin:" + (path ?? ""))
    }

    /// The program that a shell would run. Nil if there is none, or if the answer depends on the working directory.
    private static func find(_ name: String, in path: String) -> String? {
        for folder in path.split(separator: ":", omittingEmptySubsequences: false) {
            guard folder.hasPrefix("/") else { return nil }
            var info: stat = stat()
            let candidate: String = "\(folder)/\(name)"
            if stat(candidate, &info) == 0, info.st_mode & S_IFMT == S_IFREG, access(candidate, X_OK) == 0 {
                return candidate
            }
        }
        return nil
    }

    /// Starts the line, or without one the program of the options.
    package static func start(
        _ line: CheckedLine?, loop: EventLoop, options: ChildProcess.Options, argument: Argument? = nil,
        onExit: @escaping (ChildProcess.ExitStatus) -> Void
    ) throws(CoterieError) -> Run {
        if let line { return try line.start(loop: loop, options: options, argument: argument, onExit: onExit) }
        do throws(UVError) {
            return Run(child: try ChildProcess(loop: loop, options: options, onExit: onExit))
        } catch {
            throw CoterieError(.failed, "cannot run \(options.program): \(error)")
        }
    }

    /// - Parameter options: their program and arguments are replaced.
    private func start(
        loop: EventLoop, options: ChildProcess.Options, argument: Argument?,
        onExit: @escaping (ChildProcess.ExitStatus) -> Void
    ) throws(CoterieError) -> Run {
        var options: ChildProcess.Options = options
        let environment: [String] = options.environment ?? ChildProcess.currentEnvironment
        func value(of name: String) -> String? {
            let start: String = name + "="
            return environment.first { $0.utf8.starts(with: start.utf8) }.map {
                String(decoding: $0.utf8.dropFirst(start.utf8.count), as: UTF8.self)
            }
        }
        // A program that does not start is left to the shell, which says why and has the usual exit codes.
        if let direct = withoutShell(options, environment, argument: argument, value: value),
            let child = try? ChildProcess(loop: loop, options: direct, onExit: onExit)
        {
            return Run(child: child)
        }
        let program: String = if let shell { shell } else { try defaultShell(searching: value(of: "PATH")) }
        let name: String = program.pathComponents().last ?? program
        var words: [String] = [program, "-c", line.text]
        var notes: Int32 = -1
        var stages: [ShellLine.Stage] = []
        if name == "bash" {
            let hasVariables: Bool = line.stages.flatMap(\.variables).allSatisfy {
                $0 == "1" ? argument != nil : value(of: $0) != nil
            }
            if hasVariables { stages = line.stages }
            let call: String = stages.isEmpty ? ShellLine.checkCall : stages.count > 1 ? ShellLine.pipelineCall : ""
            // Without `--norc`, bash reads `~/.bashrc` if it has the variables of an ssh login.
            words = [program, "--norc", "-c", call + line.text]
            if !call.isEmpty {
                notes = coterie_memory_file("checks")
                guard notes >= 0 else { throw CoterieError(.failed, "cannot run \(program): \(errnoText())") }
                _ = fcntl(notes, F_SETFL, O_APPEND)
                (options.extraDescriptors, options.environment) = (
                    [notes], environment + (stages.isEmpty ? variables : [])
                )
            }
        } else if CheckedLine.posixShells.contains(name) {
            try refuseBashSyntax(under: program)
            if !excusesCodes { words[2] = line.posixChecks + line.text }
        }
        switch argument {
        case nil: if shell == nil { words.append("sh") }
        case .text(let text): words += [shell == nil ? "sh" : name, text]
        case .standardInput: words = ["/bin/sh", "-c", CheckedLine.rawArgument] + words + [shell == nil ? "sh" : name]
        }
        (options.program, options.arguments) = (words[0], Array(words.dropFirst()))
        do throws(UVError) {
            let child: ChildProcess = try ChildProcess(loop: loop, options: options, onExit: onExit)
            return Run(child: child, notes: notes, stages: stages, settingVariables: settingVariables)
        } catch {
            if notes >= 0 { close(notes) }
            throw CoterieError(.failed, "cannot run \(options.program): \(error)")
        }
    }

    /// The options for a line that is one program with plain words; otherwise nil.
    private func withoutShell(
        _ options: ChildProcess.Options, _ environment: [String], argument: Argument?, value: (String) -> String?
    ) -> ChildProcess.Options? {
        let text: String? = if case .text(let text) = argument { text } else { nil }
        if case .standardInput = argument { return nil }
        // bash may know a function of that name, from the login or from `BASH_ENV`.
        guard shell == nil, let words = line.words(argument: text), let name = words.first, value("BASH_ENV") == nil,
            value("BASH_FUNC_\(name)%%") == nil,
            let program = name.contains("/") ? name : value("PATH").flatMap({ CheckedLine.find(name, in: $0) })
        else { return nil }
        var options: ChildProcess.Options = options
        (options.program, options.name, options.arguments) = (program, name, Array(words.dropFirst()))
        if let directory = options.directory {
            options.environment =
                environment.filter { !$0.utf8.starts(with: "PWD=".utf8) }
                + (directory.isAbsolutePath ? ["PWD=" + directory] : [])
        }
        return options
    }

    /// The hosts of a cluster may differ, so the node that has taken a job has chosen for all of them.
    private func defaultShell(searching path: String?) throws(CoterieError) -> String {
        let chosen: String? = environmentVariable(ContainerSpec.shellVariable)
        guard chosen != "sh" else { return "/bin/sh" }
        if let bash = CheckedLine.bash(searching: path) { return bash }
        guard chosen == nil else {
            throw CoterieError(.failed, "this host has no bash, which others have; install it, or add --shell sh")
        }
        return "/bin/sh"
    }

    /// dash lacks all that ``ShellHabits`` finds. The other small shells have most of it, and fail loudly on the rest,
    /// except on brace expansion.
    private func refuseBashSyntax(under program: String) throws(CoterieError) {
        guard let construct = line.bashConstruct, let path = realpath(program, nil) else { return }
        defer { free(path) }
        let name: String = String(cString: path).pathComponents().last ?? ""
        guard name == "dash" || name == "busybox" && construct == "brace expansion" else { return }
        throw CoterieError(
            .badInput, "the command uses \(construct), which needs bash, but it runs under \(name)",
            hint: shell == nil ? "use an image that has bash" : "leave out --shell")
    }
}
