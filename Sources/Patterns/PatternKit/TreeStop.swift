// Stops a command in order: SIGTERM to all its processes, a wait, and SIGKILL to those that are left. The wait is for the
// whole tree, because a shell dies of the signal at once while the program below it still saves its work. A process that
// hangs in the kernel outlasts SIGKILL too, so the owner is told of that.
import EventLoop
import Glibc
import Model

package final class TreeStop {
    /// The pause between two searches for the tree's processes grows, because a search reads all of `/proc`.
    private static let pauses: BackOff = BackOff(first: .milliseconds(2), longest: .milliseconds(200))
    /// For a command's standard error or a log.
    package static let stuckNotice: String =
        "a killed process hangs in the kernel, as on a frozen or unreachable file system"

    /// Whether the processes have had SIGTERM, and still have time to end by themselves.
    package private(set) var isInGrace: Bool = false
    /// Whether processes have outlasted SIGKILL by ``TimeSpan/dyingTime``, and are still there.
    package private(set) var isStuck: Bool = false

    private let tree: ProcessTree
    private let loop: EventLoop
    private let timer: LoopTimer
    private var isKilled: Bool = false
    /// Nil once the stop is closed.
    private var onStuck: (() -> Void)?

    /// - Parameter onStuck: called at most once, when ``isStuck`` becomes true. The stop goes on unless it is closed.
    package init(_ tree: ProcessTree, loop: EventLoop, onStuck: @escaping () -> Void) {
        self.tree = tree
        self.loop = loop
        self.onStuck = onStuck
        timer = LoopTimer(loop: loop)
    }

    /// Sends SIGTERM at once, and SIGKILL after `wait`.
    package func terminate(wait: TimeSpan) {
        guard !isInGrace, !isKilled else { return }
        isInGrace = true
        tree.signal(SIGTERM)
        timer.start(after: wait) { [self] in
            _ = tree.kill()
            noteKill()
        }
    }

    /// Call this after sending SIGKILL yourself. Only the first kill counts.
    package func noteKill() {
        guard !isKilled else { return }
        (isKilled, isInGrace) = (true, false)
        timer.start(after: .dyingTime) { [self] in
            // The first kill may have reached only the process group.
            isStuck = !tree.kill()
            if isStuck { onStuck?() }
        }
    }

    /// Calls `then` when the other processes have ended too, unless the stop is closed first. Call it once, after the
    /// command's own process has ended.
    package func awaitRest(then: @escaping () -> Void) {
        loop.spawn { [self] in
            var pauses: BackOff = TreeStop.pauses
            while onStuck != nil, !tree.members().isEmpty { await loop.sleep(pauses.next()) }
            guard onStuck != nil else { return }
            isStuck = false
            close()
            then()
        }
    }

    /// No callback follows.
    package func close() {
        onStuck = nil
        timer.close()
    }
}
