// Compares a ScatterGather that is applied again with the job that has its name.
import Client
import EventLoop
import Manifests
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

extension ClusterAPI {
    /// Throws if the job differs. Nil if there is no such job, or it cannot be compared: nodes below feature level 3 may not
    /// tell its template.
    func stateOfEqualJob(_ request: SubmitRequest) async throws(CoterieError) -> GatherState? {
        let id: String = request.spec.name
        guard try await scatterSupport().level >= 3, let document = try? await jobDocument(id),
            let handle = try await job(id)
        else { return nil }
        defer { handle.close() }
        guard let difference = try await difference(of: request, from: handle, document) else {
            return handle.job.state
        }
        throw CoterieError(
            .conflict, "ScatterGather \(id) exists with \(difference), and a job cannot be changed",
            hint: "choose another name, or remove the job with its results: coterie delete scattergather \(id)")
    }

    private func difference(of request: SubmitRequest, from handle: JobHandle, _ document: JSONValue)
        async throws(CoterieError) -> String?
    {
        let spec: ScatterGatherSpec = request.spec
        let template: String? = Expansion.jobPods(spec, template: request.template).leaf.templateChecksum
        if handle.job.spec != spec.stored { return "other commands or options" }
        if document["templateChecksum"]?.stringValue != template { return "another template" }
        // Another apply of the same file may still be storing it.
        let deadline: MonotonicTime = loop.now + .seconds(20)
        if !handle.job.isSubmitted { handle.follow() }
        while !handle.job.isSubmitted, !handle.job.state.isTerminal, loop.now < deadline {
            await handle.changed.wait(atMost: deadline - loop.now, on: loop)
            try handle.checkOpen()
        }
        if !handle.job.isSubmitted { return "incomplete input" }
        if try await !handle.has(files: request.allFiles) { return "other files" }
        if spec.fromJob != nil {
            return handle.job.chain.format == SourceFormat(of: spec) ? nil : "other options for its input"
        }
        // The job takes no more input, so this only compares.
        let feeder = JobFeeder(handle, format: RecordFormat(of: spec), isReplay: true)
        do {
            try await feeder.write(whole: spec.input ?? [], for: spec)
            try await feeder.finish()
        } catch {
            guard error.code == .conflict else { throw error }
            return "other input"
        }
        return nil
    }
}
