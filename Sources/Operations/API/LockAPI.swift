// The operations on locks, for the command line, the HTTP API and the Swift client. An election is a lock whose holder
// is the leader, so these operations serve elections too.
import Client
import EventLoop
import Leases
import Model
import Protocol
import Wire

/// One lock. Confined to its client's event loop.
public struct LockAPI {
    public enum Acquisition: Sendable {
        case granted(token: UInt64, expiresInMilliseconds: UInt64)
        /// Another holder has the lock. The name is nil if that holder's lease was revoked and the holder has not
        /// stopped yet.
        case held(by: String?)
    }

    public static let forceHint: String = "if the holder no longer runs, add --force"

    private let name: String
    private let client: ClusterClient
    private var lease: String { LeaseMachine.electionPrefix + name }

    public init(_ name: String, _ client: ClusterClient) { (self.name, self.client) = (name, client) }

    /// Acquires the lock, or renews it if this holder has it already.
    nonisolated(nonsending) public func acquire(
        holder: String, info: [String: String], ttlMilliseconds: UInt64, wait: TimeSpan?
    ) async throws(CoterieError) -> Acquisition {
        let command = LeaseCommand.acquire(key: lease, holder: holder, info: info, ttlMilliseconds: ttlMilliseconds)
        switch try await send(command, wait: wait) {
        case .granted(let token, let left): return .granted(token: token, expiresInMilliseconds: left)
        case .held(let view): return .held(by: view.holder.map { $0.info["name"] ?? $0.id })
        case .renewed, .released, .valid, .lost, .refused: throw .unexpectedAnswer(nil)
        }
    }

    /// Returns the milliseconds that are left, or nil if the token does not hold the lock.
    nonisolated(nonsending) public func renew(token: UInt64) async throws(CoterieError)
        -> UInt64?
    {
        switch try await send(.renew(key: lease, token: token)) {
        case .renewed(let left): return left
        case .lost: return nil
        case .granted, .held, .released, .valid, .refused: throw .unexpectedAnswer(nil)
        }
    }

    /// Returns false if the token does not hold the lock.
    nonisolated(nonsending) public func release(token: UInt64, deadline: TimeSpan? = nil, key: CommandKey? = nil)
        async throws(CoterieError) -> Bool
    {
        switch try await send(.release(key: lease, token: token), deadline: deadline, key: key) {
        case .released: return true
        case .lost: return false
        case .granted, .held, .renewed, .valid, .refused: throw .unexpectedAnswer(key)
        }
    }

    /// Takes the lock from its holder, and waits up to `wait` for the holder to stop. Returns whether it stopped in
    /// time.
    /// - Parameters:
    ///   - given: if set, the call fails unless the holder has this fencing token.
    ///   - force: frees the lock at once, without waiting for the holder to stop.
    nonisolated(nonsending) public func resign(token given: UInt64?, force: Bool, wait: TimeSpan, onWait: () -> Void)
        async throws(CoterieError) -> Bool
    {
        var token: UInt64? = given
        if token == nil { token = try await heldToken() }
        guard let token else { throw CoterieError(.notFound, "nobody holds the election \(name)") }
        switch force
            ? try await send(.release(key: lease, token: token)) : try await send(.revoke(key: lease, token: token))
        {
        case .lost where given != nil:
            throw CoterieError(.conflict, "the token \(token) does not hold the election \(name)")
        case .released, .lost: return true
        case .held:
            onWait()
            let deadline: MonotonicTime = client.loop.now + wait
            repeat {
                await client.loop.sleep(.milliseconds(100))
                if try await heldToken() != token { return true }
            } while client.loop.now < deadline
            return false
        case .granted, .renewed, .valid, .refused: throw .unexpectedAnswer(nil)
        }
    }

    nonisolated(nonsending) private func heldToken() async throws(CoterieError) -> UInt64? {
        let election: JSONValue = try await client.query(.election(name))
        return election["holder"]?.isNull == false ? election["token"]?.intValue.map { UInt64(clamping: $0) } : nil
    }

    nonisolated(nonsending) private func send(
        _ command: LeaseCommand, wait: TimeSpan? = nil, deadline: TimeSpan? = nil, key: CommandKey? = nil
    ) async throws(CoterieError) -> LeaseResult {
        guard
            case .lease(let result) = try await client.command(
                .lease(command), wait: wait, deadline: deadline, key: key)
        else { throw .unexpectedAnswer(key) }
        if case .refused(let code, let message) = result { throw CoterieError(code, message) }
        return result
    }
}
