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
        let isStrict: Bool = workload(of: pod)?.isStrictByDefault ?? false
        change(pod.name, spec: spec) { record in
            record.isStrictByDefault = isStrict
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
    package var mayServe: Bool { isReady || isUpdating(withReady: spec.application.map { [$0] } ?? []) }

    private func isUpdating(withReady containers: [ContainerSpec]) -> Bool {
        guard !shouldStop, status.phase == .running else { return false }
        let unready: [ContainerStatus] = status.containers.filter { !$0.ready && !$0.isDoneInit }
        // A log sidecar or adapter that fails after its update was confirmed does not cut the pod off either.
        guard pendingUpdate != nil || unready.allSatisfy({ $0.updateCount > 0 }) else { return false }
        let needed: [String] = (pendingUpdate == nil ? spec.allContainers : containers).filter(\.mayCarryRequests)
            .map(\.name)
        return status.containers.contains(where: \.ready) && !unready.contains { needed.contains($0.name) }
    }

    /// Whether an entry of `containers` that declares or probes this port is not ready. It is then no sidecar for that
    /// port, wherever it stands in the list.
    func isUnready(on port: UInt16) -> Bool {
        spec.containers.contains { container in
            let probe: Probe.Action? = container.readinessProbe?.action
            return
                (container.ports.contains { $0.port == port } || probe == .tcp(port: port) || probe?.asks(port) == true)
                && status.containers.contains { $0.name == container.name && !$0.ready }
        }
    }
}

extension PodSpec {
    /// Whether one of the replaced containers may be a sidecar that is ready merely because it runs. That is also so for
    /// the application beside an unchanged main container, because the order of the two is only a convention.
    package func hasUncheckedSidecar(among replaced: Set<String>) -> Bool {
        let isAllNew: Bool = replaced.isSuperset(of: containers.filter(\.mayCarryRequests).map(\.name))
        return (isAllNew ? initContainers : allContainers).contains {
            replaced.contains($0.name) && $0.startupProbe == nil && $0.readinessProbe == nil && !$0.isSuppliedAmbassador
        }
    }
}
