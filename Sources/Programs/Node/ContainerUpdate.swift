// The replacement of main containers in a running pod. They leave as they would with their whole pod. No I/O.
//
//   draining ─connections through─▶ stopping ─old runs ended─▶ starting ─the pod does not lead, or is ready─▶ over
//
// While the new containers start, the elector is told that they are down. So it gives up the lease, or lets it expire if another
// container may rely on it.
import Model

struct ContainerUpdate {
    enum Stage: Equatable {
        /// The runtime gets this specification when the pod's connections are through.
        case draining(PodSpec)
        /// The runs that must end, as the restart counts of their containers.
        case stopping([String: Int])
        case starting
        case over
    }

    /// How long new containers wait for the release of the lease. Otherwise the elector could tell them that they lead.
    static let handoverLimit: TimeSpan = .seconds(5)

    let containers: Set<String>
    private(set) var stage: Stage

    /// Nil if no main container changes, or the runtime cannot make the change.
    init?(from old: PodSpec, to new: PodSpec) {
        containers = old.containersReplaced(by: new).intersection(new.containers.map(\.name))
        stage = .draining(new)
        if containers.isEmpty || !old.differsOnlyInContainers(from: new) { return nil }
    }

    var isDraining: Bool { if case .draining = stage { true } else { false } }

    /// Whether Services may lead to the pod again as soon as it is ready.
    var haveOldRunsEnded: Bool { stage == .starting || stage == .over }

    /// Returns the specification that the runtime gets now.
    mutating func drained(_ status: PodStatus) -> PodSpec? {
        guard case .draining(let spec) = stage else { return nil }
        let running: [ContainerStatus] = status.containers.filter { containers.contains($0.name) && $0.hasProcess }
        stage = .stopping(Dictionary(running.map { ($0.name, $0.restartCount) }, uniquingKeysWith: { $1 }))
        return spec
    }

    mutating func follow(_ status: PodStatus, leads: Bool) {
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

    /// What the elector is told about a container; nil if the update has no say. The pod leads until all old runs have ended.
    func isDown(_ container: String) -> Bool? {
        containers.contains(container) && !isDraining ? stage == .starting : nil
    }

    /// Whether the elector can release the lease once the old runs have ended, because nothing else relies on it.
    func allowsRelease(in pod: PodSpec) -> Bool {
        (pod.initContainers.filter(\.restartAlways) + pod.containers).allSatisfy {
            containers.contains($0.name) || !$0.mayRelyOnLease
        }
    }
}

extension ContainerStatus {
    /// A program may run before the agent has heard of its start.
    var hasProcess: Bool { state == .running || state == .waiting(reason: "ContainerCreating") }
}

extension ContainerSpec {
    /// The subcommand, such as `sidecar`, if the container runs the program `coterie`.
    var suppliedCommand: String? {
        let words: [String] = command + arguments
        return words.first?.split(separator: "/").last == "coterie" ? words.dropFirst().first : nil
    }

    /// False for the supplied containers that run no program of the user, and so never ask the elector.
    var mayRelyOnLease: Bool {
        switch suppliedCommand {
        case "elector", "sidecar", "ambassador": false
        case "adapter": (command + arguments).contains { $0.hasPrefix("--filter") || $0.hasPrefix("--convert") }
        default: true
        }
    }
}
