// The pods that cannot end, because a killed process hangs in the kernel. They are listed even after their job or workload
// is deleted, since the fault is their host's.
import Model
import Scheduling

extension ProblemList {
    var unkillablePods: [Problem] {
        state.scheduling.unparkedPods.filter(\.isUnkillable).map { pod in
            Problem(
                kind: .unkillable, object: ("Pod", pod.name), source: .pods,
                message: "the pod \(pod.name) cannot end" + (pod.node.map { " on node \(nodeName($0))" } ?? ""),
                lastError: pod.status.message,
                remedy: "repair the file system or device that it waits for (state D in ps), or restart that host",
                command: ["describe", "pod", pod.name])
        }
    }
}
