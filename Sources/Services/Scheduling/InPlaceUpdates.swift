// The cluster's part of an in-place update, which replaces some containers of a running pod.
//
// A pod's readiness says nothing about an update: the report may be older than the change, and an unchanged container
// stays ready until its probe has failed several times. So the record names the update, and the pod counts for its
// rollout again only when a report confirms that very update. `PodCore/ContainerUpdate` decides when.
import Model

extension SchedulingMachine {
    /// Gives a running pod the containers of another template. The pod's node replaces those that differ.
    mutating func replaceContainers(of pod: PodRecord, _ spec: PodSpec, index: UInt64, level: Int) {
        let changed: Set<String> = pod.spec.containersReplaced(by: spec)
        change(pod.name, spec: spec) { record in
            if level >= FeatureLevel.confirmedUpdates { record.pendingUpdate = index }
            for i in record.status.containers.indices where changed.contains(record.status.containers[i].name) {
                record.status.containers[i].ready = false
            }
        }
    }
}

extension PodRecord {
    /// Whether Services lead to the pod. They still do while only its log sidecars and adapters are replaced.
    var serves: Bool { isReady || isUpdating(withReady: spec.allContainers) }

    /// Whether a Service leads to the pod at least if no other pod ``serves``. The pod's node holds new connections back
    /// while it replaces a sidecar, so that they are late instead of refused.
    package var mayServe: Bool { isReady || isUpdating(withReady: spec.containers) }

    private func isUpdating(withReady containers: [ContainerSpec]) -> Bool {
        guard pendingUpdate != nil, !shouldStop, status.phase == .running else { return false }
        let needed: [String] = containers.filter(\.mayCarryRequests).map(\.name)
        return status.containers.contains(where: \.ready)
            && status.containers.allSatisfy { $0.ready || $0.isDoneInit || !needed.contains($0.name) }
    }
}

extension ContainerSpec {
    /// The subcommand, such as `sidecar`, if the container runs the program `coterie`; otherwise nil.
    package var suppliedCommand: String? {
        let words: [String] = command + arguments
        return words.first?.split(separator: "/").last == "coterie" ? words.dropFirst().first : nil
    }

    /// False for Coterie's log sidecar and adapter, which only read what the application has written.
    package var mayCarryRequests: Bool { !["sidecar", "adapter"].contains(suppliedCommand) }
}
