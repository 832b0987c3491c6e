// Tracks the replacement of main containers in a running pod. The old containers are drained and stopped as if the
// whole pod were ending. This type does no I/O.
//
// The stages are: `draining` until the pod's connections have finished; `stopping` until the old containers have ended;
// `starting` until the pod is ready or does not lead an election; and `over`.
//
// While the new containers start, the pod's elector (its leader election sidecar) is told that they are down. So it
// releases the election's lease, or lets the lease expire if another container may rely on it.
import Model

package struct ContainerUpdate {
    enum Stage: Equatable {
        /// The runtime gets this specification when the pod's connections have finished.
        case draining(PodSpec)
        /// The containers that must end, each with the restart count that identifies its old run.
        case stopping([String: Int])
        case starting
        case over
    }

    /// How long the start of new containers is delayed, at most, until the pod has released its election lease. If they
    /// started earlier, the elector could tell them that the pod still leads.
    static let handoverLimit: TimeSpan = .seconds(5)

    package let containers: Set<String>
    private(set) var stage: Stage

    /// Nil if no main container changes, or the runtime cannot make the change.
    init?(from old: PodSpec, to new: PodSpec) {
        containers = old.containersReplaced(by: new).intersection(new.containers.map(\.name))
        stage = .draining(new)
        if containers.isEmpty || !old.differsOnlyInContainers(from: new) { return nil }
    }

    var isDraining: Bool { if case .draining = stage { true } else { false } }

    /// Whether the old containers have ended, so that Services may route to the pod again as soon as it is ready.
    var haveOldRunsEnded: Bool { stage == .starting || stage == .over }

    /// Ends the stage `draining`. Returns the new specification to pass to the runtime; nil in any other stage.
    mutating func drained(_ status: PodStatus) -> PodSpec? {
        guard case .draining(let spec) = stage else { return nil }
        let running: [ContainerStatus] = status.containers.filter { containers.contains($0.name) && $0.hasProcess }
        stage = .stopping(Dictionary(running.map { ($0.name, $0.restartCount) }, uniquingKeysWith: { $1 }))
        return spec
    }

    package mutating func follow(_ status: PodStatus, leads: Bool) {
        if case .stopping(let runs) = stage,
            !status.containers.contains(where: { $0.hasProcess && runs[$0.name] == $0.restartCount })
        {
            stage = .starting
        }
        let isReady: Bool = status.containers.allSatisfy { $0.ready || !containers.contains($0.name) }
        if stage == .starting, !leads || isReady { stage = .over }
    }

    /// The status for the cluster. Containers that are about to stop are not ready, whatever their probes say.
    func shown(_ status: PodStatus) -> PodStatus {
        var status: PodStatus = status
        for i in status.containers.indices where isDraining && containers.contains(status.containers[i].name) {
            status.containers[i].ready = false
        }
        return status
    }

    /// Whether to tell the elector that this container is down; nil if this update does not affect the container. False
    /// while the old containers are stopping, so that the pod keeps leading until all have ended. True while the new
    /// containers are starting.
    package func isDown(_ container: String) -> Bool? {
        containers.contains(container) && !isDraining ? stage == .starting : nil
    }

    /// Whether the elector may release the lease once the old containers have ended. That requires that no container
    /// which keeps running may rely on the lease.
    func allowsRelease(in pod: PodSpec) -> Bool {
        (pod.initContainers.filter(\.restartAlways) + pod.containers).allSatisfy {
            containers.contains($0.name) || !$0.mayRelyOnLease
        }
    }
}

extension ContainerStatus {
    /// Whether the container may have a process. A container that is being created counts, because it may already run
    /// before the agent hears of its start.
    package var hasProcess: Bool { state == .running || state == .waiting(reason: "ContainerCreating") }
}

extension ContainerSpec {
    /// The subcommand, such as `sidecar`, if the container runs the program `coterie`; otherwise nil.
    var suppliedCommand: String? {
        let words: [String] = command + arguments
        return words.first?.split(separator: "/").last == "coterie" ? words.dropFirst().first : nil
    }

    /// False for Coterie's own helper containers that run no program of the user. They never ask the elector whether
    /// the pod leads, and so cannot rely on its lease.
    package var mayRelyOnLease: Bool {
        switch suppliedCommand {
        case "elector", "sidecar", "ambassador": false
        case "adapter": (command + arguments).contains { $0.hasPrefix("--filter") || $0.hasPrefix("--convert") }
        default: true
        }
    }
}
