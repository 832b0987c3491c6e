// The rules of a job whose submitter has given neither `strict` nor its opposite.
import Client
import Model

extension ScatterSupport {
    /// Makes such a job lenient if the cluster, or the pod that submits it, still has the rules of 0.7.0. Returns a note
    /// that says so. Call this before any check that depends on `strict`.
    package func chooseRules(for spec: inout ScatterGatherSpec) -> String? {
        let isInLenientPod: Bool = environmentVariable(ContainerSpec.lenientVariable) != nil
        guard spec.strict, !spec.hasExplicitStrict, !isStrictByDefault || isInLenientPod else { return nil }
        spec.strict = false
        let reason: String = isStrictByDefault ? "this pod was applied" : "the cluster is"
        return "the job is not strict, because \(reason) below feature level \(FeatureLevel.strictByDefault)"
    }
}
