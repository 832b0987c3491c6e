// Lets a caller choose the identity of a command, so that it applies once even if another client sends it again.
import Model
import Protocol
import Security

/// The session and sequence of a command. The cluster remembers its answer for ten minutes after the session's last use.
public struct CommandKey: Sendable {
    /// The maximum number of commands in one request. Each request gets a range of sequences of this size.
    private static let span: UInt64 = 1 << 20

    let session: SessionID
    let first: UInt64
    private(set) var sequence: UInt64
    let fingerprint: UInt64

    /// - Parameters:
    ///   - name: names the session. It must contain a secret of the caller, because whoever knows it gets the answers.
    ///   - number: counts the session's requests. The cluster may then forget the answers to lower numbers.
    ///   - request: what is asked. The cluster refuses a different request under the same name and number.
    public init(name: [UInt8], number: UInt32, request: [UInt8]) throws(SecurityError) {
        // The hash covers the secret `name` as well as the request. The hash is stored in the Raft log, and a reader of
        // the log could otherwise use it to test guesses of a secret in the request.
        fingerprint = (UInt64(try ContentHasher.digest(of: name + request).digits.prefix(16), radix: 16) ?? 0) | 1
        let digits = try ContentHasher.digest(of: name).digits
        session = SessionID(
            high: UInt64(digits.prefix(16), radix: 16) ?? 0, low: UInt64(digits.suffix(16), radix: 16) ?? 0)
        first = UInt64(number) * CommandKey.span + 1
        sequence = first
    }

    static let reused = CoterieError(
        .conflict, "the Idempotency-Key was used for a different request, or a higher number has been used since",
        hint: "give each request a key of its own; in CLIENT/N, N must rise with every request")

    /// The key of a later command of the same request.
    public func advanced(by count: Int) -> CommandKey {
        var key = self
        key.sequence += UInt64(count)
        return key
    }
}
