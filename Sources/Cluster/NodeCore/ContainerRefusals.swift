// What ``ContainerWorkers`` cannot run. Such work is refused when it is submitted, even while no worker is there to try it.
import Model
import Protocol
import ScatterJobs
import Scheduling

enum ContainerRefusals {
    private typealias Obstacle = (what: String, remedy: String)

    static func refusal(of command: StateCommand, jobs: ScatterJobMachine) -> CoterieError? {
        obstacle(in: command, jobs).map {
            CoterieError(
                .badInput, "this cluster's worker nodes are containers, which cannot \($0.what)", hint: $0.remedy)
        }
    }

    private static func obstacle(in command: StateCommand, _ jobs: ScatterJobMachine) -> Obstacle? {
        switch command {
        case .scatter(let command):
            if case .create(let job) = command.action {
                guard let leaf = job.leafPod else {
                    return ("run a job whose pods are applied by hand", "apply the ScatterGather itself")
                }
                return obstacle(in: leaf)
            }
            guard case .retry(let retry) = command.action, let job = jobs[command.id] else { return nil }
            return retry.changes.pods(of: job)?.leaf.flatMap { obstacle(in: $0) }
        case .scheduling(let command):
            return command.newPods.lazy.compactMap { obstacle(in: $0)?.what ?? limit(in: $0) }.first.map {
                ($0, "let Kubernetes run the pod: coterie expand --for kubernetes -f FILE")
            }
        default: return nil
        }
    }

    private static func obstacle(in pod: PodSpec) -> Obstacle? {
        if let other = pod.allContainers.first(where: { !ImageReference.isHost($0.image) }) {
            return (
                "run the image \(other.image.debugDescription)", "leave out --image, and make it the workers' image"
            )
        }
        if let volume = pod.volumes.first {
            return ("mount the volume \(volume.name)", "mount it in the workers' pods, or ship the data with --file")
        }
        if pod.requests.gpus > 0 {
            return ("assign GPUs", "leave out --gpus, give each worker's pod a GPU, and take all its cores with --cpus")
        }
        if !pod.hasEgress { return ("block a pod's traffic", "give the workers' pods a NetworkPolicy") }
        return nil
    }

    /// A pod's limits are binding. Those of a scatter job only reserve capacity where no node can enforce them.
    private static func limit(in pod: PodSpec) -> String? {
        if pod.allContainers.contains(where: { $0.resources.memoryBytes != nil }) { return "enforce a memory limit" }
        return pod.allContainers.contains { $0.resources.cpuMilli != nil } ? "enforce a CPU limit" : nil
    }
}
