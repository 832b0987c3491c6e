// The leader gives the cluster its range of pod addresses, before it places the first pod.
import Model
import Protocol
import Scheduling

extension NodeCore {
    /// The cluster's range of pod addresses. Nil below feature level 2.
    public var podNetwork: CIDR? { state.scheduling.podNetwork }

    /// Proposes the cluster's range of pod addresses if necessary. Returns false while the placement of pods should
    /// wait, because the cluster is about to reach feature level 2, from which on pods get addresses.
    mutating func tendPodNetwork() -> Bool {
        guard let wanted = options.podNetwork, raft?.isReady ?? false else { return true }
        guard state.level >= FeatureLevel.podNetwork else {
            let isRaising =
                levelToJoin >= FeatureLevel.podNetwork && levels.proposed.map { now - $0.at < .seconds(1) } ?? false
            return !isRaising || state.scheduling.unboundPods.isEmpty
        }
        if podNetwork == nil || wanted.isChosen && podNetwork != wanted.range {
            submit(.scheduling(.setPodNetwork(wanted.range)))
        }
        return true
    }
}
