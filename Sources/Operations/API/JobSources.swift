// Resolves the source jobs from which a new scatter job takes its input or files. A job's id can be reused after the
// job is deleted, so each source is recorded by its key, a unique random number.
import Client
import Model
import Protocol
import ScatterClient
import ScatterJobs
import Wire

extension ClusterAPI {
    func chain(of request: SubmitRequest) async throws(CoterieError) -> JobChain {
        let spec: ScatterGatherSpec = request.spec
        var chain = JobChain()
        guard spec.hasSources else { return chain }
        if let id = spec.fromJob {
            chain.input = try await source(id)
            chain.format = SourceFormat(of: spec)
            if request.leavesSharderOpen { chain.format.slots = max(request.clusterSlots, 1) }
        }
        if case let each = try await sources(spec.eachJobs), let first = each.first {
            chain.isEach = true
            chain.input = first
            chain.joined = Array(each.dropFirst())
        }
        chain.files = try await sources(spec.fileFrom)
        chain.after = try await sources(spec.afterJobs, purpose: "to wait for")
        return chain
    }

    private func sources(_ ids: [String], purpose: String? = nil) async throws(CoterieError) -> [JobSource] {
        var found: [JobSource] = []
        for id in ids where !found.contains(where: { $0.id == id }) {
            found.append(try await source(id, purpose: purpose))
        }
        return found
    }

    private func source(_ id: String, purpose: String? = nil) async throws(CoterieError) -> JobSource {
        if let why = ScatterPods.violation(id: id) {
            throw CoterieError(.badInput, "\(id.debugDescription) cannot be a source: \(why)")
        }
        let handle: JobHandle = handle(id)
        defer { handle.close() }
        do { return JobSource(id: id, key: try await handle.outline().key) } catch {
            guard error.code == .notFound else { throw error }
            throw CoterieError(
                .notFound, "there is no gather \(id) \(purpose ?? "to take data from")",
                hint: "see: coterie gather list")
        }
    }

    /// Deletes a job that has ended. Returns the ids of other jobs that still need to read its results. The cluster
    /// keeps the results for those jobs.
    package func forget(_ id: String) async throws(CoterieError) -> [String] {
        let document: JSONValue? = try? await jobDocument(id)
        try await client.schedule(.forgetGather(id: id), key: key)
        let state: GatherState? = document?["state"]?.stringValue.flatMap(GatherState.init(rawValue:))
        guard state == .succeeded || state == .partial else { return [] }
        return document?["neededBy"]?.arrayValue?.compactMap(\.stringValue) ?? []
    }
}
