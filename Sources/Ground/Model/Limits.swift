/// Limits that apply everywhere. Decoders and queues refuse anything larger before they reserve memory for it.
/// Those that a user can reach take their values from ``Limit``.
public enum Limits {
    /// How long a client with work under way waits for its network, and how long its job can be resumed.
    public static let networkWait: TimeSpan = .seconds(3_600)
    /// Maximum size of a frame on a stream, without its header.
    public static let frameBytes = 16 << 20
    /// Maximum size of an encrypted datagram.
    public static let datagramBytes = 1_400
    /// Default maximum size of a job's body, the same as in beanstalkd. Each tube can have its own limit.
    public static let jobBytes = 65_535
    /// Maximum length of the name of a tube, election, pod, node or container, in bytes.
    public static let nameBytes: Int = Limit.nameBytes.maximum
    /// Maximum number of pods that run on a node.
    public static let podsPerNode: Int = Limit.nodePods.maximum
    /// Maximum number of tags of a member, and maximum length of a key and its value together.
    public static let tags: Int = Limit.tags.maximum
    public static let tagBytes: Int = Limit.tagBytes.maximum
    /// Maximum size of a command in the replicated log.
    public static let commandBytes: Int = Limit.requestBytes.maximum
    /// Maximum size of a manifest file.
    public static let manifestBytes: Int = Limit.manifestBytes.maximum
}
