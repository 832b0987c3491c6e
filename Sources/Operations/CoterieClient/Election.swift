// Elections: a program campaigns for a lease, renews it while it leads, and learns when that is over.
import Client
import EventLoop
import Leases
import Model
import Wire

/// An election, in which one program at a time is the leader. Obtained from ``Cluster/election(_:)``.
public struct Election: Sendable {
    public let name: String
    let cluster: Cluster

    /// Waits until this program is the leader, does the work, and lets another program lead.
    ///
    /// If the leadership ends before the work does, for example because no node can be reached, the work's task is
    /// cancelled. The work then has an eighth of `timeToLive` to stop before another program can become the leader.
    /// Once the work has stopped, the function throws a ``Model/CoterieError`` with the code `conflict`.
    ///
    /// - Parameter timeToLive: how long the cluster waits for a leader that has failed: 100 ms to an hour.
    public func lead<Value: Sendable>(
        timeToLive: Duration = .seconds(10), _ work: @escaping @Sendable (Leadership) async throws -> Value
    ) async throws -> Value {
        let leadership = try await campaign(timeToLive: timeToLive)
        do {
            let value = try await runUntilLoss(
                CoterieError(.conflict, "the leadership of \(name) is over"), ended: { await leadership.ended() },
                work: { try await work(leadership) })
            await leadership.resign()
            return value
        } catch {
            await leadership.resign()
            throw error
        }
    }

    /// Waits until this program is the leader. The leadership lasts until the program resigns, or drops the returned
    /// object.
    public func campaign(timeToLive: Duration = .seconds(10)) async throws -> Leadership {
        try await cluster.campaign(name, ttl: TimeSpan(timeToLive))
    }

    /// The present leader, or nil if there is none.
    public func leader() async throws -> Leader? {
        let document = try await cluster.query(.election(name))
        guard let holder = document["holder"], !holder.isNull, holder["revoked"] == nil else { return nil }
        return Leader(
            name: try holder["name"]?.stringValue ?? holder.text("id"), node: holder["node"]?.stringValue,
            token: try document.count("token"))
    }
}

/// The leader of an election, as others see it.
public struct Leader: Hashable, Sendable {
    /// The name of the leader's pod, or of its host.
    public var name: String
    /// The node on which the leader runs, if it runs in a pod.
    public var node: String?
    /// The fencing token of the leader.
    public var token: UInt64
}

/// The time during which this program leads an election. It ends when the program resigns, when the lease could not be
/// renewed in time, or when an operator revokes the lease. After a revocation, call ``resign()`` once the work has
/// stopped: the next leader waits for that call, or for the lease to expire.
public final class Leadership: Sendable {
    public let election: String
    /// The fencing token: larger than those of all earlier leaders. Pass it on with each write to another system, which
    /// can then refuse the writes of a leader that does not know yet that it was replaced.
    public let token: UInt64
    private let deadline: SharedDeadline
    private let term: Int
    private let cluster: Cluster

    init(election: String, token: UInt64, deadline: SharedDeadline, term: Int, cluster: Cluster) {
        self.election = election
        self.token = token
        self.deadline = deadline
        self.term = term
        self.cluster = cluster
    }

    deinit {
        let (cluster, term) = (cluster, term)
        Task { await cluster.resign(term) }
    }

    /// Whether this program still leads. Needs no request.
    public var isHeld: Bool { EventLoop.clock() < deadline.time }

    /// Returns when the leadership has ended, or when the task is cancelled.
    public func ended() async { await cluster.untilEnd(of: term) }

    /// Lets another program lead.
    public func resign() async { await cluster.resign(term) }
}

extension LeaseHolder {
    /// A new holder id for one attempt of this program to become the leader. `info` has the details that
    /// `coterie election show` prints.
    static func thisProgram() -> LeaseHolder {
        let identity = ProgramIdentity.current
        return LeaseHolder(
            id: identity.name + "/" + String(UInt64.random(in: 0 ... .max), radix: 16), info: identity.info)
    }
}
