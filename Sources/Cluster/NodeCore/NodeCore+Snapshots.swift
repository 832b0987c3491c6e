// When this node makes a snapshot of its state, and how it takes over one from the leader.
import Consensus
import Model
import Wire

/// The state with which a node decides when to make a snapshot, and tracks snapshots in progress.
struct SnapshotWork: Sendable {
    /// Size of the entries applied since the last snapshot.
    var appliedBytes = 0
    /// Approximate size of the state in the last snapshot.
    var stateBytes = 0
    /// The peak memory of the queue jobs since memory was last returned to the system.
    fileprivate var peakBytes = 0
    /// Whether the snapshot in progress will free much memory once the log has been compacted.
    fileprivate var isShrinking = false
    fileprivate var isMaking = false
    fileprivate var retryAt = MonotonicTime.zero
    /// A snapshot received from the leader, kept until Raft asks to restore it.
    fileprivate var installed: (metadata: SnapshotMetadata, state: ReplicatedState)?

    /// Records that the node's own snapshot could not be stored.
    mutating func failed(now: MonotonicTime) {
        isMaking = false
        retryAt = now + .seconds(10)
    }
}

/// The state in a snapshot from the leader. Decoding takes time in proportion to its size, so a driver does it on another
/// thread than the core's.
public struct ReceivedState: Sendable {
    fileprivate let state: Result<ReplicatedState, WireError>

    public init(decoding bytes: [UInt8], highestLevel: Int) {
        state = Result { () throws(WireError) in try ReplicatedState(decoding: bytes, highestLevel: highestLevel) }
    }
}

extension NodeCore {
    mutating func snapshotStored(_ metadata: SnapshotMetadata) {
        snapshots.isMaking = false
        raft?.snapshotStored(metadata)
        if snapshots.isShrinking { effects.append(.trimMemory) }
        snapshots.isShrinking = false
    }

    mutating func installed(_ metadata: SnapshotMetadata, _ received: ReceivedState) {
        do {
            snapshots.installed = (metadata, try received.state.get())
            raftInput(.snapshotInstalled(metadata))
        } catch {
            // The snapshot's checksums are correct, so it is not damaged: this release does not understand its content.
            stopApplying("the leader's snapshot of entry \(metadata.index) cannot be read: \(error)")
        }
    }

    mutating func restore(_ metadata: SnapshotMetadata) {
        guard let installed = snapshots.installed, installed.metadata == metadata else {
            // `.restoreSnapshot` only follows `.snapshotInstalled`, which sets `installed`.
            effects.append(.log(.error, "a snapshot at \(metadata.position) is to be restored, but it is not here"))
            return
        }
        snapshots.installed = nil
        state = installed.state
        snapshots.stateBytes = state.queues.memoryBytes
        state.appliedIndex = metadata.index
        followRealTime(term: metadata.term)
        // Forget the recorded term leaders, because they come from entries that the restored state replaces.
        termLeaders = TermLeaders()
        deferChanges()
        changes.topics.formUnion(ChangeTopic.allCases)
        changes.pods = true
    }

    /// Jobs must have freed at least this much memory before it is worth a snapshot.
    private static let shrinkBytes = 16 << 20
    /// By how many of its usual sizes the log may outgrow its limit while a snapshot is being sent.
    private static let transferAllowance: Int = 3

    mutating func maybeMakeSnapshot() {
        let bytes = state.queues.memoryBytes
        snapshots.peakBytes = max(snapshots.peakBytes, bytes)
        guard !snapshots.isMaking, now >= snapshots.retryAt, let raft, storageFailure == nil else { return }
        // The log keeps the bodies of deleted jobs in memory until a snapshot replaces it.
        let hasShrunk =
            snapshots.peakBytes - bytes >= NodeCore.shrinkBytes && bytes <= snapshots.peakBytes / 8
            && !state.queues.hasPurged
        guard state.appliedIndex > raft.snapshot.index else {
            if hasShrunk {
                snapshots.peakBytes = bytes
                effects.append(.trimMemory)
            }
            return
        }
        // A snapshot rewrites the whole state, so snapshots of a large state must be rare. Scale the thresholds with
        // the size of the state: the log may grow as large as the state before the next snapshot. Then each byte of a
        // growing state is written about three times in total, once in the log and twice in snapshots, however large
        // the state gets.
        let factor = max(1, snapshots.stateBytes / max(1, options.snapshotBytes))
        let entries = Int(clamping: state.appliedIndex - raft.snapshot.index)
        let growth: Int = max(
            entries / max(1, options.snapshotEntries), snapshots.appliedBytes / max(1, options.snapshotBytes))
        // A new snapshot would restart a transfer of the current one, so the log may grow some more meanwhile.
        guard hasShrunk || growth >= factor, growth >= factor + NodeCore.transferAllowance || !raft.isSendingSnapshot,
            let metadata = raft.snapshotMetadata(at: state.appliedIndex)
        else { return }
        if hasShrunk { (snapshots.peakBytes, snapshots.isShrinking) = (bytes, true) }
        snapshots.isMaking = true
        snapshots.appliedBytes = 0
        snapshots.stateBytes = state.queues.memoryBytes
        effects.append(.makeSnapshot(metadata, StateImage(state)))
    }
}

extension NodeInput {
    /// For the simulator, which has no other thread to decode on.
    package static func snapshotInstalled(
        _ metadata: SnapshotMetadata, state bytes: [UInt8], highestLevel: Int = FeatureLevel.highest
    ) -> NodeInput {
        .snapshotInstalled(metadata, state: ReceivedState(decoding: bytes, highestLevel: highestLevel))
    }
}
