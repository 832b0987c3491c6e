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
    /// Returns the state of the existing job with the request's name, and throws if that job differs from the request.
    /// Nil if there is no such job, or the cluster has not stored its input.
    func stateOfEqualJob(_ request: SubmitRequest) async throws(CoterieError) -> GatherState? {
        let id: String = request.spec.name
        guard let document = try? await jobDocument(id), let handle = try await job(id) else { return nil }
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
        if !handle.job.has(spec) { return "other commands or options" }
        if document["templateChecksum"]?.stringValue != template { return "another template" }
        // Another apply of the same file may still be uploading the job's input, so wait for it.
        let deadline: MonotonicTime = loop.now + .seconds(20)
        if !handle.job.isSubmitted { handle.follow() }
        while !handle.job.isSubmitted, !handle.job.state.isTerminal, loop.now < deadline {
            await handle.changed.wait(atMost: deadline - loop.now, on: loop)
            try handle.checkOpen()
        }
        if !handle.job.isSubmitted { return "incomplete input" }
        if try await !handle.has(files: request.allFiles) { return "other files" }
        if !spec.eachJobs.isEmpty { return nil }
        if spec.fromJob != nil {
            return handle.job.chain.format == SourceFormat(of: spec) ? nil : "other options for its input"
        }
        // The job accepts no more input, so replaying the input only compares it with what is stored.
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
