// When this node makes a snapshot of its state, and how it takes over one from the leader.
import Consensus
import Model

/// A node's notes about its snapshots.
struct SnapshotWork: Sendable {
    /// Size of the entries applied since the last snapshot.
    var appliedBytes = 0
    /// Approximate size of the state in the last snapshot.
    var stateBytes = 0
    /// The most memory that the jobs have taken since it was last returned to the system.
    fileprivate var peakBytes = 0
    /// The snapshot under way frees much memory, once the log is cut.
    fileprivate var isShrinking = false
    fileprivate var isMaking = false
    fileprivate var retryAt = MonotonicTime.zero
    /// A snapshot received from the leader, kept until Raft asks to restore it.
    fileprivate var installed: (metadata: SnapshotMetadata, state: ReplicatedState)?

    /// The node's own snapshot could not be stored.
    mutating func failed(now: MonotonicTime) {
        isMaking = false
        retryAt = now + .seconds(10)
    }
}

extension NodeCore {
    mutating func snapshotStored(_ metadata: SnapshotMetadata) {
        snapshots.isMaking = false
        raft?.snapshotStored(metadata)
        if snapshots.isShrinking { effects.append(.trimMemory) }
        snapshots.isShrinking = false
    }

    mutating func installed(_ metadata: SnapshotMetadata, _ bytes: [UInt8]) {
        do {
            let decoded = try ReplicatedState(decoding: bytes, highestLevel: options.highestLevel)
            snapshots.installed = (metadata, decoded)
            raftInput(.snapshotInstalled(metadata))
        } catch {
            // Its checksums are right.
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
        realClock.applied(state.queues, isLeader: false, now: now)
        // The entries that this node applied before are not in the restored state.
        termLeaders = TermLeaders()
        changes.topics.formUnion(ChangeTopic.allCases)
        changes.pods = true
    }

    /// Jobs must have freed at least this much memory before it is worth a snapshot.
    private static let shrinkBytes = 16 << 20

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
        // A snapshot contains the whole state. If the log may grow until it is as large as the state, each byte of a
        // growing state is written about three times, however large the state is: once in the log, twice in snapshots.
        let factor = max(1, snapshots.stateBytes / max(1, options.snapshotBytes))
        let entries = Int(clamping: state.appliedIndex - raft.snapshot.index)
        guard
            hasShrunk || entries / factor >= options.snapshotEntries
                || snapshots.appliedBytes / factor >= options.snapshotBytes,
            let metadata = raft.snapshotMetadata(at: state.appliedIndex)
        else { return }
        if hasShrunk { (snapshots.peakBytes, snapshots.isShrinking) = (bytes, true) }
        snapshots.isMaking = true
        snapshots.appliedBytes = 0
        snapshots.stateBytes = state.queues.memoryBytes
        effects.append(.makeSnapshot(metadata, StateImage(state)))
    }
}
