// Fits a pod to a cluster in the middle of an upgrade.
import Model
import Wire

extension ClusterAPI {
    /// Earlier releases accepted file modes and pull secrets without effect, so a cluster that still has such nodes gets the pod without them.
    func fitted(_ pod: PodSpec, _ owner: String, _ onWarning: (String) -> Void) async throws(CoterieError) -> PodSpec {
        guard pod.needsLevel2, try await client.query("version")["usableFeatureLevel"]?.intValue ?? 0 < 2 else {
            return pod
        }
        var plain = pod
        plain.pullSecrets = []
        for i in plain.volumes.indices { plain.volumes[i].modes = FileModes() }
        guard !plain.needsLevel2 else {
            throw CoterieError(
                .conflict, "\(owner): gRPC probes and httpHeaders need feature level 2",
                hint: "finish the upgrade of the cluster first")
        }
        onWarning(
            "\(owner): defaultMode, mode and imagePullSecrets have no effect yet "
                + "(apply it again when the upgrade of the cluster is finished)")
        return plain
    }
}
