// What applying and deleting mean for a ScatterGather.
import Client
import Manifests
import Model
import Scheduling

extension ClusterAPI {
    /// - Parameter pods: the expansion of `spec`.
    nonisolated(nonsending) func applyScatterGather(_ spec: ScatterGatherSpec, pods: [PodSpec])
        async throws(CoterieError)
        -> ApplyResponse.Outcome
    {
        let seed: GatherSeed = GatherSeeds.seed(of: spec, id: spec.name, caller: caller)
        return try await client.schedule(.createGather(seed, pods: pods)) == .unchanged ? .unchanged : .created
    }

    /// Cancels the job and then deletes its record, so that the name is free again.
    nonisolated(nonsending) func deleteScatterGather(_ name: String) async throws(CoterieError) {
        try await client.schedule(.cancelGather(id: name))
        try await client.schedule(.forgetGather(id: name))
    }
}

extension ScatterGatherSpec {
    /// The objects that the response to an apply lists for the job.
    var reportedNames: [ObjectName] {
        get throws(ManifestFailure) {
            try Expansion.pods(of: [.scatterGather(self)]).map { ObjectName(kind: "Pod", name: $0.spec.name) }
        }
    }
}

/// Builds the description of a scatter-gather job that the cluster stores for people.
public enum GatherSeeds {
    public static func seed(of spec: ScatterGatherSpec, id: String, caller: String) -> GatherSeed {
        let sharder =
            switch spec.sharder {
            case .lines(let count): "lines \(count)"
            case .shards(let count): "shards \(count)"
            case .bytes(let count): "bytes \(count)"
            case .index(let count): "index \(count)"
            case .arguments: "args"
            }
        var options = ["retries": "\(spec.retries)", "hedge": spec.hedge.description]
        if let deadline = spec.deadline { options["deadline"] = deadline.description }
        if let timeout = spec.shardTimeout { options["shard-timeout"] = timeout.description }
        if spec.unordered { options["unordered"] = "true" }
        return GatherSeed(
            id: id, client: caller, leaf: clipped(spec.leaf), merge: spec.merge.map(clipped), sharder: sharder,
            parallel: spec.parallel,
            minSuccess: spec.minSuccess, options: options)
    }

    private static func clipped(_ text: String) -> String {
        text.utf8.count <= SchedulingLimits.gatherTextBytes
            ? text : String(decoding: text.utf8.prefix(1_024), as: UTF8.self) + "…"
    }
}
