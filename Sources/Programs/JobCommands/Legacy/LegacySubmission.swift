// Submits a legacy scatter job, whose input and results the cluster does not store. Used below feature level 2.
import API
import Client
import EventLoop
import Model
import ScatterCore
import ScatterGather

extension ScatterCommand {
    /// - Parameter begun: the bytes that were already read from standard input.
    func submitLegacyJob(
        _ spec: ScatterGatherSpec, _ plan: CommandLineInput, _ begun: [UInt8], _ support: ScatterSupport,
        _ client: ClusterClient, _ loop: EventLoop
    ) async throws {
        try spec.requireOnlyLegacyOptions(
            needsMore: shipped.workdir != nil || output.out != nil || submission.template != nil)
        var options = GatherClientOptions(id: spec.name)
        if Sharder.readsInput(spec.sharder) {
            options.input = plan.path.map { .path($0) } ?? .descriptor(0, begun: begun)
        }
        options.files = shipped.file
        options.unordered = spec.unordered
        options.detach = submission.detach
        options.propagate = output.propagate
        options.bringsAgain = support.isPool
        try await LegacyScatterRun.submit(spec, options, summary: output.summary, client, loop)
    }
}
