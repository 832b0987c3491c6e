// Compares the volumes on a node's disk with the claims of the cluster. After a recovery, a restore or a reset, the disk may know
// more than the cluster. So a volume is removed only on the record that its claim was deleted, never because it is unknown.
import Model

/// What one node has to do about its volumes.
public struct NodeVolumes: Hashable, Sendable {
    /// The ids of the claims that are bound to the node, by name.
    public var claims: [String: UInt64]
    /// Volumes to remove.
    public var deleted: [VolumeID] = []
    /// Volumes that stay unused, because their claims have other data.
    public var unattached: [VolumeID] = []
    public var report: VolumeReport
}

extension SchedulingMachine {
    /// - Parameters:
    ///   - stored: the volumes on the node's disk.
    ///   - wasReset: the node's data directory has belonged to an earlier node.
    ///   - hasLeft: whether another node is gone for good. If it may return, a volume here is only a copy of its data.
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
            // After a restore, a claim may have been made again with any id. One that has no data here yet gets this volume. But
            // an older copy never replaces the data of a node that has left.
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
        // A new host does not stand for a node that is missing.
        if let awaited = volumeClaims.awaited, !awaited.returned.contains(node), result.report.found.isEmpty {
            result.report.hasReturned = node == awaited.founder || wasReset || !stored.isEmpty
        }
        return result
    }
}
