/// The rights that `securityContext` gives a container with an image of its own. Containers that use the host's file
/// system (the image `localhost/host`) get no privileges at all.
public struct ContainerRights: Hashable, Sendable {
    /// The user and the group instead of those that the image names.
    public var user: UInt32?
    public var group: UInt32?
    /// The container does not start if its user is root.
    public var mustNotBeRoot = false
    public var hasReadOnlyRoot = false
    /// No program of the container can gain privileges, not even through a file's setuid bit.
    public var neverGainsRights = false
    /// Names of the capabilities to drop and to add, without `CAP_`. `ALL` stands for all.
    public var dropped: [String] = []
    public var added: [String] = []

    public init() {}

    /// The capabilities of the container's root user, as a bit mask in the kernel's numbering. If none are dropped or
    /// added, they are the defaults of most container runtimes.
    public var capabilities: UInt64 {
        func bits(_ names: [String]) -> UInt64 {
            names.reduce(0) { bits, name in
                if name == "ALL" { return ContainerRights.all }
                return ContainerRights.names.firstIndex(of: name).map { bits | 1 << UInt64($0) } ?? bits
            }
        }
        return (bits(ContainerRights.usual) & ~bits(dropped)) | bits(added)
    }

    private static let usual = [
        "CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "MKNOD", "NET_RAW", "SETGID", "SETUID", "SETFCAP", "SETPCAP",
        "NET_BIND_SERVICE", "SYS_CHROOT", "KILL", "AUDIT_WRITE",
    ]
    private static let all: UInt64 = 1 << UInt64(names.count) - 1

    /// All capabilities in the order of their numbers in the kernel.
    public static let names = [
        "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP",
        "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_ADMIN", "NET_RAW", "IPC_LOCK", "IPC_OWNER",
        "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT", "SYS_NICE",
        "SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP",
        "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM", "BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF",
        "CHECKPOINT_RESTORE",
    ]
}

/// The groups that a pod's `securityContext` adds to those of each container with an image of its own.
public struct PodGroups: Hashable, Sendable {
    /// The maximum number of supplemental groups.
    public static let limit: Int = Limit.groups.maximum

    /// `fsGroup`: this group also owns the pod's emptyDir volumes and its PersistentVolumeClaims.
    public var ofVolumes: UInt32?
    public var supplemental: [UInt32] = []

    public init() {}

    /// All of the pod's groups, with `fsGroup` first.
    public var all: [UInt32] { (ofVolumes.map { [$0] } ?? []) + supplemental }
}
