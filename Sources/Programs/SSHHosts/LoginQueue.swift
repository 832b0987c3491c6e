// What ssh logins that run at the same time share: a limit on their number, and the user's terminal.
//
// Each ssh runs in a background process group. One that wants to prompt is stopped by the kernel, and waits until it is
// lent the terminal. So hosts are dialled together, and only their prompts take turns.
import CommandKit
import EventLoop
import Glibc
import Model

/// Confined to the event loop.
final class LoginQueue {
    /// By default, sshd begins to drop connections when ten are not authenticated yet.
    private static let limit: Int = 8
    /// A login that is silent for this long no longer counts, so that hosts that are off do not hold up the others.
    static let slotTime: TimeSpan = .seconds(2)

    private let terminal: Int32 = open("/dev/tty", O_RDWR | O_CLOEXEC)
    /// The terminal's settings from before it was lent; nil while it is not lent.
    private var settings: termios?
    private var inFlight: Int = 0
    private let freed: LoopCondition = LoopCondition()

    deinit { if terminal >= 0 { close(terminal) } }

    var hasTerminal: Bool { terminal >= 0 }
    /// False if the leader of this process group is outside our pid namespace. The group then has no id by which it
    /// could take the terminal back.
    var canChangeForeground: Bool { getpgrp() != 0 }
    var isTerminalLent: Bool { settings != nil }

    func enter() async {
        while inFlight >= LoginQueue.limit { await freed.wait() }
        inFlight += 1
    }

    func leave() {
        inFlight -= 1
        freed.signal()
    }

    /// Makes this process group the terminal's foreground; nil reserves the terminal for an ssh in our own group.
    /// Returns false if the terminal is not ours to lend.
    func lendTerminal(to group: Int32?) -> Bool {
        var current = termios()
        guard settings == nil, tcgetpgrp(terminal) == getpgrp(), tcgetattr(terminal, &current) == 0,
            group.map({ tcsetpgrp(terminal, $0) == 0 }) ?? true
        else { return false }
        settings = current
        return true
    }

    /// Also restores the terminal's settings, because an ssh that is killed at a prompt leaves the echo off.
    func takeTerminalBack() {
        guard var saved = settings.take() else { return }
        // SIGTTOU would stop this process, which is in the background until the call has succeeded.
        var blocked = sigset_t()
        var before = sigset_t()
        sigemptyset(&blocked)
        sigaddset(&blocked, SIGTTOU)
        pthread_sigmask(SIG_BLOCK, &blocked, &before)
        tcsetpgrp(terminal, getpgrp())
        tcsetattr(terminal, TCSANOW, &saved)
        pthread_sigmask(SIG_SETMASK, &before, nil)
    }
}
