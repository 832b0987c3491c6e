// The errors that users see, and the exit codes that follow from them.

/// The exit codes of all commands, as listed in `docs/reference/cli.md`.
public enum ExitCode: Int32, Sendable {
    case done = 0
    case failed = 1
    case badInput = 2
    case noCluster = 3
    case notFound = 4
    case notAllowed = 5
    /// The deadline passed, or the outcome is unknown. The message says which.
    case deadline = 6
    case partial = 7
    /// Coterie itself failed, in a command that otherwise exits with the code of its child process.
    case ownFailure = 125
    case interrupted = 130
}

/// An error for users, printed in one line: `coterie: what failed: why (what to do)`. Nodes send the same value to
/// their clients. The code decides the exit code.
public struct CoterieError: Error, Hashable, Sendable, CustomStringConvertible {
    public enum Code: String, Sendable, CaseIterable {
        case failed, badInput, noCluster, noLeader, notFound, notAllowed, deadline, outcomeUnknown, partial, conflict
        case tooLarge, busy, unavailable, interrupted
    }

    public var code: Code
    /// The failure and its reason, without the prefix `coterie:` and without a full stop.
    public var message: String
    /// A suggestion for the user.
    public var hint: String?
    /// Set if a caller must tell this error from others with the same code.
    package var cause: Cause?

    public init(_ code: Code, _ message: String, hint: String? = nil) {
        self.code = code
        self.message = message
        self.hint = hint
    }

    package func caused(by cause: Cause?) -> CoterieError {
        var error: CoterieError = self
        error.cause = cause
        return error
    }

    public var exitCode: ExitCode {
        switch code {
        case .failed, .conflict, .busy, .unavailable: .failed
        case .badInput, .tooLarge: .badInput
        case .noCluster, .noLeader: .noCluster
        case .notFound: .notFound
        case .notAllowed: .notAllowed
        case .deadline, .outcomeUnknown: .deadline
        case .partial: .partial
        case .interrupted: .interrupted
        }
    }

    public var description: String { hint.map { "\(message) (\($0))" } ?? message }
}
