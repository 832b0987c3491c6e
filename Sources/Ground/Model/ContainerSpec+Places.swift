// Directories in a container that the node prepares, and that a scatter job's leaf process must know.

extension ContainerSpec {
    /// The directory that has the GPU driver's libraries under all their names. NVIDIA's images look for them there.
    public static let gpuLibraryDirectory: String = "/usr/local/nvidia/lib64"
    /// The environment variable that tells a leaf which directory is private to its container: the temporary directory,
    /// or `/` if the container has its own image. Mounts below that directory are not private.
    public static let ownDirectoryVariable: String = "COTERIE_OWN_DIRECTORY"
    /// Set in a leaf whose commands use the host's own files, and not those of an image.
    public static let hostFilesVariable: String = "COTERIE_HOST_FILES"
    /// How the name of the directory begins in which the leaf of a strict job keeps its own files.
    public static let notesPrefix: String = ".coterie-notes-"
    /// The environment variable that has the container's directory on the host, in the root and the leaves of a plain job.
    public static let plainDirectoryVariable: String = "COTERIE_PLAIN_DIRECTORY"
    /// The environment variable that is set in a root or leaf whose memory cgroup holds only its own container.
    public static let ownCgroupVariable: String = "COTERIE_OWN_CGROUP"
    /// The environment variable that is set in a pod from before ``FeatureLevel/strictByDefault``. It makes `--no-strict`
    /// the default of Coterie's commands and clients there.
    public static let lenientVariable: String = "COTERIE_LENIENT"
    /// `bash` or `sh`: the shell of a strict job that runs on the hosts' own files, where the nodes might choose differently.
    public static let shellVariable: String = "COTERIE_SHELL"
    /// The environment variable that tells a root or leaf the niceness of its commands.
    public static let nicenessVariable: String = "COTERIE_COMMAND_NICENESS"
    /// The same for their soft resource limits, in a plain job.
    public static let limitsVariable: String = "COTERIE_COMMAND_LIMITS"
    /// Set in a root or leaf that sees only some of its host's folders. The value is the advice for a missing file.
    public static let viewAdviceVariable: String = "COTERIE_VIEW_ADVICE"
}
