// Finds the jobs from which a new one takes data. From then on only their keys count.
import Client
import Model
import Protocol
import ScatterClient
import ScatterJobs
import Wire

extension ClusterAPI {
    func chain(of request: SubmitRequest) async throws(CoterieError) -> JobChain {
        let spec: ScatterGatherSpec = request.spec
        var chain: JobChain = JobChain()
        guard spec.fromJob != nil || !spec.fileFrom.isEmpty else { return chain }
        let support: ScatterSupport = try await scatterSupport(for: request)
        guard !support.isPool else {
            throw CoterieError(
                .badInput, "a pool may forget its jobs, so none can take data from another", hint: "use a cluster")
        }
        guard support.level >= JobChain.featureLevel else {
            throw CoterieError(
                .conflict,
                "taking data from another job needs feature level \(JobChain.featureLevel), and the cluster runs \(support.level)",
                hint: "run the newest release on every node, and end a hold with: coterie upgrade finish")
        }
        if let id = spec.fromJob {
            chain.input = try await source(id)
            chain.format = SourceFormat(of: spec)
            if request.leavesSharderOpen { chain.format.slots = max(support.slots, 1) }
        }
        for id in spec.fileFrom where !chain.files.contains(where: { $0.id == id }) {
            chain.files.append(try await source(id))
        }
        return chain
    }

    private func source(_ id: String) async throws(CoterieError) -> JobSource {
        if let why = ScatterPods.violation(id: id) {
            throw CoterieError(.badInput, "\(id.debugDescription) cannot be a source: \(why)")
        }
        let handle: JobHandle = handle(id)
        defer { handle.close() }
        do { return JobSource(id: id, key: try await handle.outline().key) } catch {
            guard error.code == .notFound else { throw error }
            throw CoterieError(
                .notFound, "there is no gather \(id) to take data from", hint: "see: coterie gather list")
        }
    }

    /// Deletes a job that has ended. Returns the jobs that keep its results, because they have yet to read them.
    package func forget(_ id: String) async throws(CoterieError) -> [String] {
        let document: JSONValue? = try? await jobDocument(id)
        try await client.schedule(.forgetGather(id: id), key: key)
        let state: GatherState? = document?["state"]?.stringValue.flatMap(GatherState.init(rawValue:))
        guard state == .succeeded || state == .partial else { return [] }
        return document?["neededBy"]?.arrayValue?.compactMap(\.stringValue) ?? []
    }
}
