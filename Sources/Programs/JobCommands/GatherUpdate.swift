// `coterie gather update`: changes a running job without ending a shard.
import API
import ArgumentParser
import CommandKit
import Model
import ScatterClient
import ScatterJobs
import Wire

package struct GatherUpdate: ParsableCommand {
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "update", abstract: "Change a running job without ending a shard.",
        discussion: """
            coterie gather update sweep --shard-timeout 24h --memory 8GiB
            coterie gather update sweep --parallel 0
            """)
    @Argument(help: "The job's id.") var id: String
    @Option(
        help: ArgumentHelp("The most shards at a time. 0 holds the job, and all removes the cap.", valueName: "number"))
    var parallel: String?
    @OptionGroup var settings: UpdateFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    private func update() throws(CoterieError) -> JobUpdate {
        var update = JobUpdate()
        update.changes = try settings.changes()
        update.removesCap = parallel == "all"
        if let parallel, !update.removesCap {
            guard let cap = Int(parallel), (0...ScatterGatherSpec.parallelLimit).contains(cap) else {
                throw CoterieError(.badInput, "--parallel must be 0 to \(ScatterGatherSpec.parallelLimit), or all")
            }
            update.cap = cap
        }
        guard update != .absent else {
            throw CoterieError(.badInput, "name a change", hint: "see: coterie gather update --help")
        }
        return update
    }

    package func run() throws {
        let update: JobUpdate = try update()
        try Invocation.withClientAndLoop { [id] client, loop in
            let api = ClusterAPI(client, loop)
            let handle: JobHandle = try await api.storedJob(id)
            defer { handle.close() }
            try await api.update(handle, update, onWarning: writeWarning)
            Invocation.show(try await client.query(.gather(id)), human: GatherText.line)
        }
    }
}
