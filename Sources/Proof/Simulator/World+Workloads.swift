// The program of the simulated clients that create, change and delete workloads.
import Model
import PodCore
import Scheduling

extension World {
    /// Changes a workload at random. After the last fault, waits until the pods are as wanted, and then deletes the
    /// workload.
    func keepWorkload(_ client: SimulatedClient) {
        guard client.active == 0 else { return }
        let id = WorkloadID(kind: settings.singletonPods ? "LeaderElection" : "Deployment", name: "w\(client.index)")
        guard !isPeaceful else {
            guard stragglersAreIn, !client.podNames.isEmpty else { return }
            if var definition = oracle.replica.workload(id)?.definition, definition.template.isBroken {
                definition.template.initContainers[0].image = "mended"
                return ask(client, .scheduling(.workload(.apply(definition)))) { _ in }
            }
            guard oracle.replica.isRolledOut(id), hasEndured(id), !hasDrainedPod(id) else { return }
            return ask(client, .scheduling(.deleteOwned(id.owner))) { ending in
                guard case .result(.scheduling(let result)) = ending else { return }
                if result == .done || result.error?.code == .notFound { client.podNames = [] }
            }
        }
        client.podNames = [id.name]
        if settings.onlyUpdatesInPlace || client.index % 2 == 1, settings.upgrade == nil {
            return changeInPlace(client, id)
        }
        let replicas = Int(client.generator.next() % 4)
        let command: SchedulingCommand
        switch client.generator.next() % 8 {
        case 0, 1, 2:
            let image = "v\(client.generator.next() % 3)"
            let template = PodSpec(name: "", containers: [ContainerSpec(name: "main", image: image)])
            command = .workload(.apply(WorkloadDefinition(id: id, replicas: replicas, template: template)))
        case 3, 4: command = .workload(.scale(id, replicas: replicas))
        case 5: command = .workload(.undo(id))
        case 6: command = .workload(.restart(id))
        default: command = .deletePods(["\(id.name)-\(replicas)"])
        }
        ask(client, .scheduling(command)) { ending in
            guard case .result(.scheduling(let result)) = ending else { return }
            if let error = result.error, error.code != .notFound {
                throw Violation("\(command) was answered with \(error)")
            }
        }
    }

    /// Changes the application or its ambassador, often for the worse. Most changes wait until the pods are ready, because
    /// only then can their readiness be outdated.
    private func changeInPlace(_ client: SimulatedClient, _ id: WorkloadID) {
        guard oracle.replica.isRolledOut(id) || client.generator.chance(0.01) else { return }
        let present: PodSpec? = oracle.replica.workload(id)?.definition.template
        let ambassador = ContainerSpec(
            name: "proxy", image: "v0", command: ["coterie", "ambassador"], restartAlways: true)
        let probe = Model.Probe(action: .tcp(port: 80), period: .seconds(1), failureThreshold: 5)
        var template: PodSpec =
            present
            ?? PodSpec(
                name: "", initContainers: [ambassador],
                containers: [ContainerSpec(name: "main", image: "v0", readinessProbe: probe)])
        let image = "v\(client.generator.next() % 3)"
        switch client.generator.next() % 4 {
        case 0: template.containers[0].image = image
        case 1: template.initContainers[0].image = image
        default: if present != nil { template.initContainers[0].image = SimulatedPod.brokenImage }
        }
        var definition = WorkloadDefinition(id: id, replicas: 3, template: template, maxUnavailable: .pods(1))
        if client.index % 4 == 1 { (definition.minReadySeconds, definition.progressDeadlineSeconds) = (2, 5) }
        ask(client, .scheduling(.workload(.apply(definition)))) { _ in }
    }

    /// Whether a node still keeps connections from one of the workload's pods.
    private func hasDrainedPod(_ id: WorkloadID) -> Bool {
        oracle.replica.pods.contains { pod in
            pod.owner == id.owner && hosts.contains { $0.pods?.isDrained(RunKey(pod)) == true }
        }
    }
}

extension PodSpec {
    var isBroken: Bool { initContainers.contains { $0.image == SimulatedPod.brokenImage } }
}
