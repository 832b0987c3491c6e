// The rules by which a job runs. They follow from the stored record, so a job keeps them through an upgrade.
import Model

public enum JobRules: Hashable, Sendable {
    /// `--no-strict`: only a line's own exit code counts, and a doubt is a warning.
    case lenient
    /// A strict job from before ``FeatureLevel/strictByDefault``, whose lines run under `bash -euo pipefail`.
    case pipefail
    /// A strict job, whose lines run under the checked shell.
    case checked
}

extension ScatterJob {
    public var rules: JobRules {
        guard spec.strict else { return .lenient }
        return createdAtLevel >= FeatureLevel.strictByDefault ? .checked : .pipefail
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
