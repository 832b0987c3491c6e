// The operations that take more than one request to a node. They print nothing and read no global state, so the command line
// and a server can share them.
import Client
import EventLoop
import Model
import Protocol
import Scheduling

/// Confined to its client's event loop: call it from a task that prefers the loop's executor.
///
///     let api = ClusterAPI(client: client, loop: loop, caller: "laptop") { UInt64(time(nil)) }
///     let response = try await api.apply(ApplyRequest(files: [ManifestFile(name: "shop.yaml", text: bytes)])) { _ in }
///
/// Operations throw `CoterieError`, or `ManifestFailure` for mistakes in manifests.
public struct ClusterAPI {
    let client: ClusterClient
    let loop: EventLoop
    let caller: String
    let unixSeconds: () -> UInt64
    /// An idempotency key: the operation takes effect only once, however many clients run it with this key.
    package var key: CommandKey?

    /// - Parameters:
    ///   - caller: the client's name, which is shown with the jobs that it starts.
    ///   - unixSeconds: the clock for the creation times of objects.
    public init(client: ClusterClient, loop: EventLoop, caller: String, unixSeconds: @escaping () -> UInt64) {
        self.client = client
        self.loop = loop
        self.caller = caller
        self.unixSeconds = unixSeconds
    }

    /// The same API without the idempotency key, for commands that undo a part of the operation.
    var withoutKey: ClusterAPI { ClusterAPI(client: client, loop: loop, caller: caller, unixSeconds: unixSeconds) }

    /// The same API with the idempotency key for one object of a multi-object operation. `number` is the object's
    /// position in the operation. Each object gets two consecutive keys, because it needs at most two commands.
    func forObject(_ number: Int) -> ClusterAPI {
        var api = self
        api.key = key?.advanced(by: 2 * number)
        return api
    }
}

/// An object of a cluster or a manifest.
public struct ObjectName: Hashable, Sendable, CustomStringConvertible {
    /// The object's kind, as in a manifest, such as `ConfigMap`.
    public var kind: String
    public var name: String

    public init(kind: String, name: String) {
        self.kind = kind
        self.name = name
    }

    public var description: String { "\(kind.lowercased())/\(name)" }
}

extension ClusterClient {
    /// Sends a command to the scheduler. Throws if it is refused.
    @discardableResult
    nonisolated(nonsending) public func schedule(_ command: SchedulingCommand, key: CommandKey? = nil)
        async throws(CoterieError)
        -> SchedulingResult
    {
        try await schedule(StateCommand.scheduling(command), key: key)
    }

    @discardableResult
    nonisolated(nonsending) func schedule(_ command: StateCommand, key: CommandKey?) async throws(CoterieError)
        -> SchedulingResult
    {
        guard case .scheduling(let result) = try await self.command(command, key: key) else {
            throw CoterieError(.failed, "an answer of the wrong kind")
        }
        if let error = result.error { throw error }
        return result
    }
}
