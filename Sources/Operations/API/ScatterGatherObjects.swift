// What applying and deleting mean for a ScatterGather.
import Client
import EventLoop
import Manifests
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling
import Wire

extension ClusterAPI {
    /// - Parameter pods: the expansion of `spec`.
    func applyScatterGather(
        _ spec: ScatterGatherSpec, template: LeafTemplate?, pods: [PodSpec], _ onWarning: (String) -> Void
    )
        async throws(CoterieError) -> ApplyResponse.Outcome
    {
        for warning in spec.warnings { onWarning("ScatterGather \(spec.name): \(warning)") }
        if try await scatterSupport().isDurable {
            if spec.input == nil, Sharder.readsInput(spec.sharder) {
                onWarning(
                    "ScatterGather \(spec.name) has no input, so it has nothing to do (add spec.input, or use coterie scatter)"
                )
            }
            var request = SubmitRequest(spec, input: .inline)
            request.template = template
            let job = try await submit(request)
            defer { job.handle.close() }
            var obstacle: CoterieError?
            job.handle.onObstacle = {
                obstacle = job.handle.obstacle
                if let obstacle { job.handle.close(obstacle) }
            }
            do {
                for warning in try await job.upload.value() { onWarning("ScatterGather \(spec.name): \(warning)") }
            } catch {
                // A manifest is applied as a whole or not at all.
                if obstacle != nil { try? await withoutKey.deleteScatterGather(spec.name) }
                throw error
            }
            return .created
        }
        try spec.requireOnlyLegacyOptions(needsMore: template != nil)
        let seed: GatherSeed = GatherSeeds.seed(of: spec, id: spec.name, caller: caller)
        return try await client.schedule(.createGather(seed, pods: pods), key: key) == .unchanged
            ? .unchanged : .created
    }

    /// The template of a file, with the values of the cluster's ConfigMaps and Secrets.
    package func leafTemplate(_ file: ManifestFile) async throws -> LeafTemplate {
        var stored: [ConfigObject] = []
        for reference in try LeafTemplateFile(name: file.name, text: file.text, cluster: nil).absent {
            if let object = try await config(reference) { stored.append(object) }
        }
        return try LeafTemplateFile(name: file.name, text: file.text, cluster: stored).template
    }

    /// The ready root pods of a standing service; nil if there is no such service.
    package func standingRoots(_ name: String) async throws(CoterieError) -> [String]? {
        let service: JSONValue
        do { service = try await client.query("services/" + percentEncoded(name)) } catch {
            if error.code == .notFound { return nil }
            throw error
        }
        let label: String? = service["spec"]?["selector"]?[StandingService.label]?.stringValue
        guard label == String(name.prefix { $0 != "." }) else { return nil }
        return (service["status"]?["endpoints"]?.arrayValue ?? []).compactMap { $0["pod"]?.stringValue }
    }

    /// Cancels the job and then deletes its record, so that the name is free again.
    func deleteScatterGather(_ name: String) async throws(CoterieError) {
        try await client.schedule(.cancelGather(id: name), key: key)
        try await client.schedule(.forgetGather(id: name), key: key?.advanced(by: 1))
    }
}

extension ScatterGatherSpec {
    /// Throws if the job needs more than a cluster below feature level 2 offers.
    package func requireOnlyLegacyOptions(needsMore: Bool = false) throws(CoterieError) {
        let plain = ScatterGatherSpec(name: name, leaf: leaf, sharder: sharder)
        let isPlain =
            copies == 0 && keep == plain.keep && environment.isEmpty && setup == nil && resources == plain.resources
            && !streamLeaf && !shardsAreFiles && grid.isEmpty && outputHeader == nil
        guard needsMore || !isPlain else { return }
        throw CoterieError(
            .conflict, "an option of this scatter job needs feature level 2",
            hint: "run the newest release on every node; see: coterie status")
    }

    /// The objects that the response to an apply lists for the job.
    var reportedNames: [ObjectName] {
        get throws(ManifestFailure) {
            try Expansion.pods(of: [.scatterGather(self)]).map { ObjectName(kind: "Pod", name: $0.spec.name) }
        }
    }
}

/// Builds the description that the cluster stores of a job that is not replicated.
public enum GatherSeeds {
    public static func seed(of spec: ScatterGatherSpec, id: String, caller: String) -> GatherSeed {
        return GatherSeed(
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
