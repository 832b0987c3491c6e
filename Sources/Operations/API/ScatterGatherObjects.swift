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
    func applyScatterGather(
        _ spec: ScatterGatherSpec, template: LeafTemplate?, _ onWarning: (String) -> Void
    )
        async throws(CoterieError) -> ApplyResponse.Outcome
    {
        func warn(_ text: String) { onWarning("ScatterGather \(spec.name): \(text)") }
        var spec: ScatterGatherSpec = spec
        let support: ScatterSupport = try await scatterSupport()
        let aboutRules: String? = spec.hasExplicitStrict ? nil : support.lenientDefault
        if aboutRules != nil { spec.strict = false }
        spec.commandWarnings.forEach(warn)
        if spec.input == nil, !spec.takesInputFromJob, Sharder.readsInput(spec.sharder) {
            onWarning(
                "ScatterGather \(spec.name) has no input, so it has nothing to do (add spec.input, or use coterie scatter)"
            )
        }
        var request = SubmitRequest(spec, input: .inline)
        (request.template, request.client) = (template, .manifest)
        request.clusterChecksStrictJobs = support.lenientDefault == nil
        let job: SubmittedJob
        do { job = try await submit(request) } catch {
            guard error.code == .conflict, let state = try await stateOfEqualJob(request) else { throw error }
            if state == .failed || state == .cancelled {
                warn(
                    "its job has ended (\(state.rawValue)), and does not run again; see: coterie gather retry \(spec.name)"
                )
            }
            return .unchanged
        }
        defer { job.handle.close() }
        aboutRules.map(warn)
        var blocker: CoterieError?
        job.handle.onBlocker = {
            blocker = job.handle.blocker
            if let blocker { job.handle.close(blocker) }
        }
        do {
            for warning in try await job.upload.value() { warn(warning) }
        } catch {
            // If the upload was blocked, delete the job again: a manifest is applied as a whole or not at all.
            if blocker != nil { _ = try? await withoutKey.deleteScatterGather(spec.name) }
            throw error
        }
        return .created
    }

    /// Parses a file with the pod template for a job's leaves. The ConfigMaps and Secrets that the template refers to
    /// are fetched from the cluster.
    func leafTemplate(_ file: ManifestFile, onWarning: (String) -> Void) async throws -> LeafTemplate {
        var stored: [ConfigObject] = []
        for reference in try LeafTemplateFile(name: file.name, text: file.text, cluster: nil).absent {
            if let object = try await config(reference) { stored.append(object) }
        }
        let parsed = try LeafTemplateFile(name: file.name, text: file.text, cluster: stored)
        for note in parsed.notes { onWarning(note.description) }
        return parsed.template
    }

    /// The ready root pods of a standing service (a ScatterGather whose shards keep running and answer requests). Nil
    /// if there is no such service.
    package func standingRoots(_ name: String) async throws(CoterieError) -> [String]? {
        let service: JSONValue
        do { service = try await client.query(.service(name)) } catch {
            if error.code == .notFound { return nil }
            throw error
        }
        let label: String? = service["spec"]?["selector"]?[StandingService.label]?.stringValue
        guard label == String(name.prefix { $0 != "." }) else { return nil }
        return (service["status"]?["endpoints"]?.arrayValue ?? []).compactMap { $0["pod"]?.stringValue }
    }

    /// Cancels the job and then deletes its record, so that the name is free again. Returns the ids of other jobs that
    /// still need to read its results.
    func deleteScatterGather(_ name: String) async throws(CoterieError) -> [String] {
        try await client.schedule(.cancelGather(id: name), key: key)
        var next: ClusterAPI = self
        next.key = key?.advanced(by: 1)
        return try await next.forget(name)
    }
}

extension ScatterGatherSpec {
    /// The names of the job's pods, which the response to an apply lists in place of the ScatterGather.
    var reportedNames: [ObjectName] {
        get throws(ManifestFailure) {
            try Expansion.pods(of: [.scatterGather(self)]).map { ObjectName(kind: "Pod", name: $0.spec.name) }
        }
    }
}
