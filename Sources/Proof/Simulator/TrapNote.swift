// Names the seed when a simulation traps. A failed precondition throws no error that could carry the seed, so a signal
// handler prints it.
import Glibc

enum TrapNote {
    /// Each thread has its own note, because tests may run several simulations at once.
    private static let key: pthread_key_t = {
        var key: pthread_key_t = 0
        precondition(pthread_key_create(&key, nil) == 0, "a thread-local key is free")
        return key
    }()

    /// The actions that ``handle(_:)`` has replaced, such as the Swift runtime's, which prints a backtrace. The first
    /// use installs the handler.
    private static let earlierActions: [Int32: sigaction] = {
        var action = sigaction()
        action.__sigaction_handler.sa_handler = { TrapNote.handle($0) }
        action.sa_flags = SA_ONSTACK
        var earlier: [Int32: sigaction] = [:]
        for signal in [SIGILL, SIGTRAP, SIGABRT, SIGSEGV, SIGBUS] {
            sigaction(signal, &action, &earlier[signal, default: sigaction()])
        }
        return earlier
    }()

    /// Runs `body`, and prints `note` on standard error if it traps.
    static func with(_ note: String, _ body: () throws -> Void) rethrows {
        try (note + "\n").withCString { text in
            pthread_setspecific(key, text)
            defer { pthread_setspecific(key, nil) }
            _ = earlierActions
            try body()
        }
    }

    private static func handle(_ signal: Int32) {
        if let text = pthread_getspecific(key) {
            _ = write(STDERR_FILENO, text, strlen(text.assumingMemoryBound(to: CChar.self)))
        }
        var earlier: sigaction = earlierActions[signal] ?? sigaction()
        sigaction(signal, &earlier, nil)
        // The signal is blocked until this handler returns, so the earlier action sees the place of the trap.
        raise(signal)
    }
}
