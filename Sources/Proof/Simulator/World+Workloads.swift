// The program of the simulated clients that create, change and delete workloads.
import Model
import Scheduling

extension World {
    /// Changes a workload at random. After the last fault, waits until the pods are as wanted, and then deletes the
    /// workload.
    func keepWorkload(_ client: SimulatedClient) {
        guard client.active == 0 else { return }
        let id = WorkloadID(kind: settings.singletonPods ? "LeaderElection" : "Deployment", name: "w\(client.index)")
        guard !isPeaceful else {
            guard stragglersAreIn, !client.podNames.isEmpty, oracle.replica.isRolledOut(id), hasEndured(id) else {
                return
            }
            return ask(client, .scheduling(.deleteOwned(id.owner))) { ending in
                guard case .result(.scheduling(let result)) = ending else { return }
                if result == .done || result.error?.code == .notFound { client.podNames = [] }
            }
        }
        client.podNames = [id.name]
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
}
