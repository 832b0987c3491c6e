// The rules by which a job runs. They follow from the stored record, so a job keeps them through an upgrade.
import Model

public enum JobChecks: Hashable, Sendable {
    /// `--no-strict`: only a line's own exit code counts, and a doubt is a warning.
    case lenient
    /// A strict job from before ``FeatureLevel/strictByDefault``, whose lines run under `bash -euo pipefail`.
    case pipefail
    /// A strict job, whose lines run under the checked shell.
    case checked
}

extension ScatterJob {
    public var rules: JobChecks {
        guard spec.strict else { return .lenient }
        return createdAtLevel >= FeatureLevel.strictByDefault ? .checked : .pipefail
    }

    /// Makes all nodes of a new strict job use the same kind of shell, although only some hosts may have bash. An image is
    /// the same everywhere.
    /// - Parameter hasBash: whether the host that takes the job has it.
    public mutating func chooseShell(hasBash: Bool) {
        guard spec.strict, spec.shell == nil else { return }
        func marked(_ pod: PodSpec) -> PodSpec {
            var pod: PodSpec = pod
            for index in pod.containers.indices
            where ["leaf", "root"].contains(pod.containers[index].name)
                && ImageReference.isHost(pod.containers[index].image)
            {
                pod.containers[index].environment.removeAll { $0.name == ContainerSpec.shellVariable }
                pod.containers[index].environment.append(
                    EnvironmentVariable(name: ContainerSpec.shellVariable, value: .literal(hasBash ? "bash" : "sh")))
            }
            return pod
        }
        (rootPod, leafPod) = (rootPod.map(marked), leafPod.map(marked))
    }

    /// Whether the job is what submitting `given` again would ask for. Before ``FeatureLevel/strictByDefault``, a
    /// specification without `strict` has made a lenient job.
    public func has(_ given: ScatterGatherSpec) -> Bool {
        var wanted: ScatterGatherSpec = given.stored
        if !given.hasExplicitStrict, !spec.strict, createdAtLevel < FeatureLevel.strictByDefault {
            wanted.strict = false
        }
        return spec == wanted
    }
}
