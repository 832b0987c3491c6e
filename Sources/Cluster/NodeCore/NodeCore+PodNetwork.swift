// The leader gives the cluster its range of pod addresses, before it places the first pod.
import Model
import Protocol
import Scheduling

extension NodeCore {
    /// The cluster's range of pod addresses. Nil until the first leader has set it.
    public var podNetwork: CIDR? { state.scheduling.podNetwork }

    /// Proposes the cluster's range of pod addresses if necessary.
    mutating func tendPodNetwork() {
        guard let wanted = options.podNetwork, isCurrentLeader else { return }
        if podNetwork == nil || wanted.isChosen && podNetwork != wanted.range {
            submit(.scheduling(.setPodNetwork(wanted.range)))
        }
    }
}
