// A leader that cannot replicate steps down. Heartbeats are small and may travel as datagrams, so answers to them prove
// nothing about the streams that carry entries. Only acknowledged entries and snapshot chunks count here.
//
// Slowness alone is no reason, because another leader would have the same disks and links. So a voter counts as stalled
// soon only if the stream to it keeps breaking. Otherwise it gets time for its disk and for the bytes on their way.
import Model

/// What has happened since a peer last advanced, or lacked nothing.
struct ReplicationWait: Sendable {
    /// Reports of a broken stream that are closer together than this may concern the same break.
    private static let breakSpacing: TimeSpan = .milliseconds(1_500)

    let since: MonotonicTime
    private var firstBreak: MonotonicTime?
    private(set) var keepsBreaking: Bool = false

    init(since: MonotonicTime) { self.since = since }

    mutating func streamBroke(now: MonotonicTime) {
        let first: MonotonicTime = firstBreak ?? now
        firstBreak = first
        keepsBreaking = now - first >= ReplicationWait.breakSpacing
    }
}

/// How far the leader has brought a member.
public struct ReplicationState: Sendable {
    public var match: UInt64
    /// The index of the last entry that was sent.
    public var sent: UInt64
    public var receivesSnapshot: Bool
}

extension Raft {
    /// Nil unless this node leads and `peer` is another member.
    public func replication(to peer: NodeID) -> ReplicationState? {
        peerIndex(peer).map { i in
            ReplicationState(
                match: peers[i].match, sent: peers[i].next - 1, receivesSnapshot: peers[i].receivesSnapshot)
        }
    }

    /// Whether a member that answers is receiving the current snapshot.
    public var isSendingSnapshot: Bool {
        peers.contains { $0.receivesSnapshot && now - $0.lastContact < timing.brokenStreamLimit }
    }

    mutating func streamBroke(to peer: NodeID) {
        guard let i = peerIndex(peer) else { return }
        peers[i].wait.streamBroke(now: now)
        repeatSnapshotChunk(to: i)
    }

    /// Steps down if the voters that still advance are no majority, and returns whether it did.
    mutating func stepsDownWithoutProgress() -> Bool {
        for i in peers.indices where peers[i].match == log.lastIndex || !peers[i].isVoter {
            peers[i].wait = ReplicationWait(since: now)
        }
        guard commitIndex < log.lastIndex, now >= quorumGraceUntil, !configuration.hasQuorum({ !isStalled($0) })
        else { return false }
        resign()
        return true
    }

    mutating func resign() {
        guard role == .leader else { return }
        becomeFollower(term: term, leader: nil, reason: .noProgress)
        // This node has the longest log, so it would win again if it stood first.
        standsAgainAt = now + timing.headStart
    }

    private func isStalled(_ voter: NodeID) -> Bool {
        guard let i = peerIndex(voter) else { return false }
        let limit: TimeSpan =
            peers[i].wait.keepsBreaking
            ? timing.brokenStreamLimit : timing.progressLimit(bytes: peers[i].unacknowledgedBytes)
        return now - peers[i].wait.since > limit
    }
}
