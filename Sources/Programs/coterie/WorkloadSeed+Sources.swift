// Sends `envFrom` and optional keys along with a workload, if the cluster can follow them.
import Client
import Scheduling
import Wire

extension WorkloadSeed {
    mutating func record(_ variableSources: String?, _ client: ClusterClient) async throws {
        guard let variableSources else { return }
        let level = try await client.query("status")["featureLevel"] ?? .null
        // A new cluster is about to raise its level, and commands wait for that.
        let isRising = level.int("node") >= 2 && level["held"] != .bool(true) && level.list("waitsFor").isEmpty
        guard level.int("cluster") >= 2 || isRising else {
            return writeError(
                "coterie: \(id.owner.text) will not get keys that are added to its ConfigMaps and Secrets later "
                    + "(apply it again when the upgrade of the cluster is finished)")
        }
        template.variableSources = variableSources
    }
}
