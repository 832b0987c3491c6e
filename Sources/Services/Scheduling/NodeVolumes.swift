// Compares the volumes on a node's disk with the cluster's PersistentVolumeClaims. After a recovery, a restore or a
// reset, the disk may have volumes that the replicated state does not know. So a volume is removed only if the state
// records that its claim was deleted, and never just because it is unknown.
import Model

/// What one node has to do about its volumes.
public struct NodeVolumes: Hashable, Sendable {
    /// The ids of the claims that are bound to the node, by name.
    public var claims: [String: UInt64]
    /// Volumes to remove.
    public var deleted: [VolumeID] = []
    /// Volumes that are kept but not used, because the claim of that name has another volume.
    public var unattached: [VolumeID] = []
    public var report: VolumeReport
}

extension SchedulingMachine {
    /// - Parameters:
    ///   - stored: the volumes on the node's disk.
    ///   - wasReset: the node's data directory has belonged to an earlier node.
    ///   - hasLeft: whether a given node is gone for good. A volume here can take over a claim that is bound to another
    ///     node only if that node is gone.
    public func volumes(
        on node: NodeID, stored: [VolumeID] = [], wasReset: Bool = false, hasLeft: (NodeID) -> Bool = { _ in false }
    ) -> NodeVolumes {
        var result = NodeVolumes(
            claims: volumeClaims.table.compactMapValues { $0.node == node ? $0.uid : nil },
            report: VolumeReport(node: node))
        let present = Set(stored)
        let deleted = Set(
            (volumeClaims.deleted + volumeClaims.deletedBelowLevel2.filter { $0.node == node }).map(\.volume))
        let removed = volumeClaims.deleted.filter { $0.node == node && !present.contains($0.volume) }
        result.report.removed = removed.prefix(VolumeReport.limit).map(\.volume)

        func belongs(_ volume: VolumeID, to claim: VolumeClaimRecord?) -> Bool {
            guard let claim, let home = claim.node else { return true }
            guard home == node || hasLeft(home) else { return false }
            if volume.uid == claim.uid { return true }
            // The ids differ, which happens if the claim was created again after a restore. If the claim is bound here
            // and has no data yet, it adopts this volume. If it is bound to a node that has left, it adopts the volume
            // only if the volume's id is higher, so that an older copy never replaces newer data.
            return !present.contains(claim.volume) && (home == node || volume.uid > claim.uid)
        }
        var chosen: Set<String> = []
        for volume in stored.sorted(by: { ($0.uid, $0.claim) > ($1.uid, $1.claim) })
        where volume.isValid && result.claims[volume.claim] != volume.uid {
            let claim = volumeClaims[volume.claim]
            if deleted.contains(volume) {
                result.deleted.append(volume)
            } else if !belongs(volume, to: claim) || !chosen.insert(volume.claim).inserted {
                result.unattached.append(volume)
            } else if result.report.found.count < VolumeReport.limit {
                result.report.found.append(VolumeReport.Found(volume: volume, boundTo: claim?.node))
            }
        }
        // After a restore, the cluster waits until its former nodes have reported their volumes. Only the node that ran
        // the restore, a reset node or a node with volumes counts as one of them. A new, empty host must not be
        // mistaken for a missing node.
        if let awaited = volumeClaims.awaited, !awaited.returned.contains(node), result.report.found.isEmpty {
            result.report.hasReturned = node == awaited.founder || wasReset || !stored.isEmpty
        }
        return result
    }
}
