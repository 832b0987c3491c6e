/// A *container worker* is a worker node that runs in the user's image, and that an orchestrator such as Kubernetes starts
/// and ends at will. A cluster has either such workers, and members that run no pods, or neither. Two tags tell other nodes.
public enum ContainerWorkers {
    /// The tag of such a cluster's members.
    public static let memberTag: String = "coterie.internal/workers"
    /// The tag of a container worker. Its value is the image's digest or, if that is unknown, its name.
    public static let imageTag: String = "coterie.internal/image"

    public static let noneRunning: String =
        "no worker node is running (on Kubernetes, see: kubectl get deployments, in this cluster's namespace)"

    /// The value of ``imageTag`` for an image's name or id; nil if the text is neither.
    public static func identity(ofImage text: String) -> String? {
        if let digest = ContentDigest(text) { return digest.description }
        return ImageReference(text).map { $0.digest?.description ?? $0.shortName }
    }
}
