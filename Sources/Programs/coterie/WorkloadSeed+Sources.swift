// Sends `envFrom` and optional keys along with a workload, if the cluster can follow them.
import Client
import Scheduling
import Wire

extension WorkloadSeed {
    mutating func record(_ variableSources: String?, _ client: ClusterClient) async throws {
        guard let variableSources else { return }
        guard try await client.query("version").int("usableFeatureLevel") >= 2 else {
            return writeError(
                "coterie: \(id.owner.text) will not get keys that are added to its ConfigMaps and Secrets later "
                    + "(apply it again when the upgrade of the cluster is finished)")
        }
        template.variableSources = variableSources
    }
}
