// Applies scatter jobs in the form that a cluster below feature level 2 runs. The input and results of such a legacy
// job are not replicated.
import Client
import Model
import ScatterJobs
import Scheduling

extension ClusterAPI {
    /// - Parameter pods: the root and leaf pods that `spec` expands to.
    func applyLegacyJob(_ spec: ScatterGatherSpec, hasTemplate: Bool, pods: [PodSpec]) async throws(CoterieError)
        -> ApplyResponse.Outcome
    {
        try spec.requireOnlyLegacyOptions(needsMore: hasTemplate)
        let definition: GatherDefinition = GatherDefinitions.definition(of: spec, id: spec.name, caller: caller)
        return try await client.schedule(.createGather(definition, pods: pods), key: key) == .unchanged
            ? .unchanged : .created
    }
}

extension ScatterGatherSpec {
    /// Throws if the job needs more than a cluster below feature level 2 offers. The caller sets `needsMore` if the job
    /// uses a newer feature that is not part of the specification, such as a pod template.
    package func requireOnlyLegacyOptions(needsMore: Bool) throws(CoterieError) {
        var spec: ScatterGatherSpec = self
        // `header: 0` needs no newer feature level, because plain lines have no header anyway.
        if header == 0 { spec.header = nil }
        guard needsMore || spec.neededLevel >= FeatureLevel.replicatedJobs else { return }
        throw CoterieError(
            .conflict,
            "an option of this scatter job needs feature level \(max(spec.neededLevel, FeatureLevel.replicatedJobs))",
            hint: "run the newest release on every node; see: coterie status")
    }
}

/// Builds the description that the cluster stores of a job that is not replicated.
public enum GatherDefinitions {
    public static func definition(of spec: ScatterGatherSpec, id: String, caller: String) -> GatherDefinition {
        return GatherDefinition(
            id: id, client: caller, leaf: clipped(spec.leaf), merge: spec.merge.map(clipped),
            sharder: spec.sharder.text,
            parallel: spec.parallel,
            minSuccess: spec.minSuccess, options: spec.shownOptions)
    }

    private static func clipped(_ text: String) -> String {
        text.utf8.count <= SchedulingLimits.gatherTextBytes
            ? text : String(decoding: text.utf8.prefix(1_024), as: UTF8.self) + "…"
    }
}
