// Places in a container that the node prepares, and that a leaf must know.

extension ContainerSpec {
    /// Has the GPU driver's libraries under all their names, where NVIDIA's images look for them.
    public static let gpuLibraryDirectory: String = "/usr/local/nvidia/lib64"
    /// Tells a leaf which directory belongs to its container alone: the temporary one, or `/` with an image. What is mounted below
    /// it does not.
    public static let ownDirectoryVariable: String = "COTERIE_OWN_DIRECTORY"
}
