// The guard of the commands that this process runs: a shell script, so that it costs little memory, in a process of its
// own. It kills the commands when this process can not, and then gives back what this process held, so that others need
// not wait until a lease has ended.
//
//     this process is killed ─▶ its pipe to the guard ends ─▶ all commands are killed ─▶ none is left ─▶ `ifKilled`
//     this process is frozen ─▶ no new line in time ────────▶ all commands are killed
import Client
import EventLoop
import Model

package final class TreeGuard {
    package let process: ChildCommand

    /// Starts the guard of all processes that carry the mark (see ``ProcessTree/variable``). `ifKilled` are arguments
    /// for this program. The guard runs it when this process was killed and none of the marked ones is left.
    package init(loop: EventLoop, mark: String, ifKilled: ReturnCommand?) throws(CoterieError) {
        process = try ChildCommand(
            loop: loop,
            words: ["/bin/sh", "-c", TreeGuard.script, "coterie-guard", mark] + (ifKilled?.words ?? []),
            environment: ifKilled?.environment ?? [:], input: .pipe, output: .null, diesWithParent: false
        ) { _ in }
    }

    /// Names the first process of a command, whose whole group the guard kills. Must be the first call, with nil if the
    /// marks are enough.
    package func watch(leader: Int32?) { write(leader.map { "\($0)" } ?? "") }

    /// Tells the guard how long the commands may run without another message from this process.
    package func expectNews(within time: TimeSpan) {
        let left = max(time.milliseconds, 0)
        write("\(left / 1_000).\(String(left % 1_000 + 1_000).dropFirst())")
    }

    /// Cancels the last ``expectNews(within:)``, because no command runs.
    package func expectNothing() { write("idle") }

    /// No command runs any more, and this process holds nothing.
    package func dismiss() {
        write("over")
        process.input?.shutdown()
    }

    private func write(_ line: String) { process.input?.write(Array("\(line)\n".utf8)) }

    /// The arguments are the mark and the command for the end. Each line of input is the leader's process id at first,
    /// then a number of seconds, `idle`, or `over`. Marks of the form `MARK/…` count too.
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

/// A command that gives back what a killed process held.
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
