// Stops a command in order: SIGTERM to all its processes, a wait, and SIGKILL to those that are left. The wait is for the
// whole tree, because a shell dies of the signal at once while the program below it still saves its work.
import EventLoop
import Glibc
import Model

package final class TreeStop {
    /// The pause between two searches for the tree's processes grows, because a search reads all of `/proc`.
    private static let pauses: BackOff = BackOff(first: .milliseconds(2), longest: .milliseconds(200))
    /// How long killed processes may take to vanish. Releasing much memory or a GPU takes seconds, but a process that
    /// hangs in the kernel must not hold up its successors for ever.
    private static let dyingTime: TimeSpan = .seconds(10)

    private let tree: ProcessTree
    private let loop: EventLoop
    private let timer: LoopTimer
    private let killsAt: MonotonicTime

    /// Sends SIGTERM at once.
    package init(_ tree: ProcessTree, wait: TimeSpan, loop: EventLoop) {
        self.tree = tree
        self.loop = loop
        killsAt = loop.now + wait
        timer = LoopTimer(loop: loop)
        tree.signal(SIGTERM)
        timer.start(at: killsAt) { _ = tree.kill() }
    }

    /// Calls `then` when the other processes have ended too. Call it once, after the command's own process has ended.
    package func awaitRest(then: @escaping () -> Void) {
        loop.spawn { [self] in
            var pauses: BackOff = TreeStop.pauses
            while loop.now < killsAt + TreeStop.dyingTime, !tree.members().isEmpty {
                await loop.sleep(pauses.next())
            }
            timer.close()
            then()
        }
    }
}
