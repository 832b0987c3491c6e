// A watchdog (the "guard") for the commands that this process runs. It is a separate process, and a shell script so
// that it costs little memory. It kills the commands if this process is killed or frozen. After a kill, it also
// releases this process's leases or jobs, so that others need not wait for them to expire.
//
//     this process is killed ─▶ its pipe to the guard ends ─▶ all commands are killed ─▶ none is left ─▶ `ifKilled`
//     this process is frozen ─▶ no new line in time ────────▶ all commands are killed
import Client
import EventLoop
import Model

package final class TreeGuard {
    package let process: ChildCommand

    /// Starts the guard for all processes whose environment has `mark` (see ``ProcessTree/variable``). If this process
    /// is killed, the guard runs the command `ifKilled` once no marked process is left.
    package init(loop: EventLoop, mark: String, ifKilled: ReturnCommand?) throws(CoterieError) {
        process = try ChildCommand(
            loop: loop,
            words: ["/bin/sh", "-c", TreeGuard.script, "coterie-guard", mark] + (ifKilled?.words ?? []),
            environment: ifKilled?.environment ?? [:], input: .pipe, output: .null, diesWithParent: false
        ) { _ in }
    }

    /// Gives the guard the id of a command's first process, so that it can kill that whole process group. This must be
    /// the first call. With nil, the guard finds the processes only by the mark in their environment.
    package func watch(leader: Int32?) { write(leader.map { "\($0)" } ?? "") }

    /// Tells the guard how long the commands may run without another message from this process.
    package func expectNews(within time: TimeSpan) {
        let left = max(time.milliseconds, 0)
        write("\(left / 1_000).\(String(left % 1_000 + 1_000).dropFirst())")
    }

    /// Cancels the last ``expectNews(within:)``, because no command runs.
    package func expectNothing() { write("idle") }

    /// Tells the guard to exit, because no command runs any more and this process holds no lease or job.
    package func dismiss() {
        write("over")
        process.input?.shutdown()
    }

    private func write(_ line: String) { process.input?.write(Array("\(line)\n".utf8)) }

    /// The guard's shell script. Its arguments are the mark and the words of the `ifKilled` command. The first line of
    /// its input is the process id from ``watch(leader:)``. Each later line is a timeout in seconds, `idle` or `over`.
    /// The script also kills processes whose mark has the form `MARK/…`.
    package static let script = """
        trap '' HUP INT TERM
        mark=$1
        shift
        kill_tree() {
          for round in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do
            left=
            [ -n "$leader" ] && kill -KILL "-$leader"
            for file in $(grep -lzxE "\(ProcessTree.variable)=$mark(/.*)?" /proc/[0-9]*/environ); do
              id=${file#/proc/}
              kill -KILL "${id%/environ}" && left=1
            done
            [ -z "$left" ] && return 0
            sleep 0.01
          done
          return 1
        }
        exec 2>/dev/null
        read -r leader
        timer=
        while read -r word; do
          [ -n "$timer" ] && kill -USR1 "$timer"
          [ "$word" = over ] && exit 0
          timer=
          [ "$word" = idle ] && continue
          (trap 'kill -KILL $!; exit' USR1; sleep "$word" & wait $! && kill_tree) &
          timer=$!
        done
        [ -n "$timer" ] && kill -USR1 "$timer"
        kill_tree && [ $# -gt 0 ] && exec "$@"
        """
}

/// A command that releases the lease or the jobs that a killed process held.
public struct ReturnCommand: Sendable {
    package var words: [String]
    package var environment: [String: String]

    /// - Parameters:
    ///   - words: the program and its arguments; ``jobs(of:)`` and ``election(_:token:)`` add theirs.
    ///   - environment: variables by which the program finds the cluster.
    public init(_ words: [String], environment: [String: String]) {
        self.words = words
        self.environment = environment
    }

    package func election(_ name: String, token: UInt64) -> ReturnCommand {
        ReturnCommand(words + ["election", "resign", "--force", "--token", "\(token)", name], environment: environment)
    }

    package func jobs(of holder: UInt64) -> ReturnCommand {
        ReturnCommand(words + ["queue", "give-back", "\(holder)"], environment: environment)
    }
}
