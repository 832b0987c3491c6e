// Resource limits for an ordinary user's `coterie up`. Each node runs in a transient scope of the user's systemd manager, which
// delegates the scope's cgroup to it. With `Delegate=yes`, systemd leaves the scope running when a pod runs out of memory.
import CommandKit
import EventLoop
import Glibc
import Model
import Pods

package enum UserScope {
    private static let program: String = "/usr/bin/systemd-run"
    private static let arguments: [String] = [
        "--user", "--scope", "--quiet", "--collect", "--property=Delegate=yes", "--",
    ]
    private static let timeout: TimeSpan = .seconds(20)

    /// Whether scopes are needed and work here. Only cgroup v2 can be delegated.
    package static func isAvailable(loop: EventLoop) async -> Bool {
        guard geteuid() != 0, access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0, access(program, X_OK) == 0 else {
            return false
        }
        var options: ChildProcess.Options = .init(
            program: program, arguments: arguments + ["true"], environment: ChildProcess.currentEnvironment)
        options.output = .null
        options.error = .null
        let timer = LoopTimer(loop: loop)
        defer { timer.close() }
        return await withCheckedContinuation { (continuation: CheckedContinuation<Bool, Never>) in
            guard
                let trial = try? ChildProcess(
                    loop: loop, options: options, onExit: { continuation.resume(returning: $0 == .exited(0)) })
            else { return continuation.resume(returning: false) }
            timer.start(after: timeout) { trial.kill(signal: SIGKILL) }
        }
    }

    /// Adjusts the report of a test pod, which ran outside a scope, to show the resource limits that nodes can enforce
    /// inside their scopes.
    static func withDelegatedLimits(_ trial: SandboxReport, loop: EventLoop) async -> SandboxReport {
        let manager: String = "/sys/fs/cgroup/user.slice/user-\(geteuid()).slice/user@\(geteuid()).service"
        guard let text = textFile(manager + "/cgroup.controllers"), await isAvailable(loop: loop) else { return trial }
        let delegated: [String] = text.split(whereSeparator: \.isWhitespace).map(String.init)
        let all: [String] = ["memory", "cpu", "pids"]
        var report: SandboxReport = trial
        report.enforced = all.filter(delegated.contains)
        report.notEnforced = all.filter { !delegated.contains($0) }.map {
            "\($0): systemd does not delegate it to this user"
        }
        return report
    }

    /// Makes a process enter a new scope before it runs its program. It keeps its pid.
    package static func wrap(_ options: inout ChildProcess.Options) {
        let command: [String] = [options.program] + options.arguments
        // Refuse a command that contains `$`: some versions of systemd-run expand variables in it and others do not.
        guard !command.contains(where: { $0.contains("$") }) else {
            return writeError("coterie: pods cannot have resource limits, because a path or setting contains a $")
        }
        (options.program, options.arguments) = (program, arguments + command)
    }

    /// Lets a detached cluster survive a logout, by leaving a process in this login session until the node has ended.
    /// The user's systemd manager, and its scopes, stop with the user's last session, and a session lasts as long as
    /// any of its processes.
    package static func keepSession(whileRunning node: Int32, loop: EventLoop) {
        var options: ChildProcess.Options = .init(
            program: "/usr/bin/tail", arguments: ["--pid=\(node)", "-f", "/dev/null"], directory: "/")
        options.output = .null
        options.error = .null
        options.newSession = true
        do throws(UVError) { _ = try ChildProcess(loop: loop, options: options) { _ in } } catch {
            writeError("coterie: the cluster will stop when you log out: cannot run \(options.program): \(error)")
        }
    }
}
