// The rules of a job whose submitter has given neither `strict` nor its opposite.
import Client
import Model

extension ScatterSupport {
    /// Why such a job is lenient, as a note for its submitter: the cluster, or the pod that submits it, still has the
    /// rules of 0.7.0. Nil if it is strict.
    var lenientDefault: String? {
        guard !isStrictByDefault || environmentVariable(ContainerSpec.lenientVariable) != nil else { return nil }
        let reason: String = isStrictByDefault ? "this pod was applied" : "the cluster is"
        return "the job is not strict, because \(reason) below feature level \(FeatureLevel.strictByDefault)"
    }

    /// Sets `strict` to false if that is the default here, and returns the note. Call this before any check that
    /// depends on `strict`.
    package func chooseRules(for options: inout JobOptions) -> [String] {
        guard options.strict == nil, let lenientDefault else { return [] }
        options.strict = false
        return [lenientDefault]
    }
}

extension JobOptions {
    /// Throws for the mistakes that are errors under all rules, which need no cluster to tell.
    package func checkUnderAnyRules() throws(CoterieError) {
        var lenient: JobOptions = self
        lenient.strict = strict ?? inPlace
        try lenient.check()
    }
}
