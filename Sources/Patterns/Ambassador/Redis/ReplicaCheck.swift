// Tracks the replication position of the replica behind one connection. An address may lead to several servers, as that
// of a Service does, so each connection checks for itself. It sends `INFO replication` ahead of a read, in the same
// packet. The read's reply is used only if the replica had reached the position that the read requires. No I/O.
import Model

struct ReplicaCheck {
    /// How long a result is trusted. A replica can be told to follow another master without closing its connections.
    private static let lifetime: TimeSpan = .seconds(5)

    /// The result of the last check; nil if it gave none.
    private var position: ReplicationPosition?
    private var checked: MonotonicTime = .zero
    /// The replication position that the latest unanswered check is meant to confirm.
    private var awaited: ReplicationPosition?
    private var pause: TimeSpan = .zero
    private var backOff: BackOff = BackOff(first: .milliseconds(4), longest: .milliseconds(64))
    /// The last check has found a master or another master's replica, as after a switchover.
    private(set) var isAstray: Bool = false

    /// Whether the replica had reached `required` at the last check. If so, all replies after that check are recent
    /// enough.
    func confirms(_ required: ReplicationPosition) -> Bool { position?.includes(required) ?? false }

    /// Whether the replica may be checked again. False for a while after it was found lagging.
    func isDue(now: MonotonicTime) -> Bool { now >= checked + pause }

    /// Returns whether a check must be sent ahead of a read that needs this position.
    mutating func begin(for required: ReplicationPosition, now: MonotonicTime) -> Bool {
        if awaited == required || confirms(required) && now - checked < ReplicaCheck.lifetime { return false }
        awaited = required
        return true
    }

    /// Takes the reply to a check; nil if the server refused it.
    mutating func end(for required: ReplicationPosition, _ info: RedisReplicationInfo?, now: MonotonicTime) {
        if awaited == required { awaited = nil }
        position = if case .replica(_, _, syncing: false)? = info?.role { info?.position } else { nil }
        isAstray = info?.isAstray(from: required) ?? false
        checked = now
        if confirms(required) {
            pause = .zero
            backOff.reset()
        } else {
            pause = info == nil ? .seconds(1) : backOff.next()
        }
    }
}
