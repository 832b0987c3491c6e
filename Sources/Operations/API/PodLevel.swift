// Adapts a pod to the feature level of a cluster that is being upgraded.
import Model
import Wire

extension ClusterAPI {
    /// Returns the pod without the fields that the cluster's feature level does not support, and warns about them.
    /// Earlier releases accepted file modes and pull secrets without effect, so these are dropped instead of refused.
    func fitted(_ pod: PodSpec, _ owner: String, _ onWarning: (String) -> Void) async throws(CoterieError) -> PodSpec {
        guard pod.needsLevel2 || pod.reachesServicesFromHost else { return pod }
        let level: Int64 = try await client.query(.version)["usableFeatureLevel"]?.intValue ?? 0
        guard level < FeatureLevel.hostPodSettings else { return pod }
        var plain = pod
        let remedy: String = "(apply it again when the upgrade of the cluster is finished)"
        if plain.annotations.removeValue(forKey: PodSpec.dnsPolicyAnnotation) != nil {
            onWarning("\(owner): dnsPolicy has no effect yet \(remedy)")
        }
        guard level < FeatureLevel.podModesAndProbes, pod.needsLevel2 else {
            // On older nodes, a container with the image localhost/host (the host's file system) could not read files
            // with custom modes. So drop the modes of the volumes that such containers mount.
            let mounted: [String] = pod.allContainers.filter { ImageReference.isHost($0.image) }.flatMap(\.mounts).map(
                \.name)
            for i in plain.volumes.indices where mounted.contains(plain.volumes[i].name) {
                plain.volumes[i].modes = FileModes()
            }
            if plain.volumes != pod.volumes {
                onWarning("\(owner): defaultMode and mode have no effect yet with localhost/host \(remedy)")
            }
            return plain
        }
        plain.pullSecrets = []
        for i in plain.volumes.indices { plain.volumes[i].modes = FileModes() }
        guard !plain.needsLevel2 else {
            throw CoterieError(
                .conflict, "\(owner): gRPC probes and httpHeaders need feature level \(FeatureLevel.podModesAndProbes)",
                hint: "finish the upgrade of the cluster first")
        }
        onWarning("\(owner): defaultMode, mode and imagePullSecrets have no effect yet \(remedy)")
        return plain
    }
}
