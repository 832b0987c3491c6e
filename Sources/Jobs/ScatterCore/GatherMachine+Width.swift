// A job with `--parallel` has more leaves than that for a while if some were slow to start. No more than that number have
// shards at a time.

extension GatherMachine {
    var hasSurplusLeaves: Bool { leaves.count > options.leafLimit ?? .max }

    var isAtLeafLimit: Bool { hasSurplusLeaves && busyLeafCount >= options.leafLimit ?? .max }

    private var busyLeafCount: Int { leaves.count { $0.queued + $0.running > 0 } }

    /// Whether shards wait that one more leaf could run.
    var lacksLeaves: Bool {
        guard state == .running, counts.pending > 0, !isGivingUp, attempts.count < options.cap ?? .max else {
            return false
        }
        guard let limit = options.leafLimit else { return true }
        return leaves.count { !shuns($0.node) && !keepsRetries(from: $0.node) } < limit && busyLeafCount < limit
    }

    /// Whether the leaf has a shard, or would take any.
    func isUseful(_ leaf: LeafID) -> Bool {
        guard let at = position(of: leaf), !shuns(leaves[at].node), !keepsRetries(from: leaves[at].node) else {
            return false
        }
        return leaves[at].asks + leaves[at].queued + leaves[at].running > 0
    }

    private func keepsRetries(from node: String) -> Bool {
        failing.records[node] != nil
            && retries.prefix(GatherMachine.scanLimit).contains { reserves($0.shard, from: node) }
    }
}
