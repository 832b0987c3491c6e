// The specification of a pod. `PodStatus.swift` describes what became of it.

/// A group of containers that share a network (localhost) and volumes. The format is a strict subset of the
/// Kubernetes v1 Pod and uses its names. `Manifests` creates specifications from YAML, `NodeCore` replicates them,
/// and `Pods` runs them.
public struct PodSpec: Hashable, Sendable {
    public var name: String
    public var labels: [String: String]
    public var annotations: [String: String]
    /// Containers that start one after another before `containers`. Containers with ``ContainerSpec/restartAlways`` are
    /// native sidecars and keep running.
    public var initContainers: [ContainerSpec]
    public var containers: [ContainerSpec]
    public var volumes: [Volume]
    public var restartPolicy: RestartPolicy
    /// Time between SIGTERM and SIGKILL.
    public var terminationGracePeriod: TimeSpan
    public var hostNetwork: Bool
    public var hostname: String?
    /// Name of the node that must run the pod, and tags that the node must have.
    public var nodeName: String?
    public var nodeSelector: [String: String]
    /// Maximum running time of the pod, after which it fails.
    public var activeDeadline: TimeSpan?
    public var affinity = Affinity()
    /// Additional entries for the pod's /etc/hosts.
    public var hostAliases: [HostAlias] = []
    public var groups = PodGroups()
    /// The names of Secrets with logins for registries (`imagePullSecrets`).
    public var pullSecrets: [String] = []
    public var here: SharedDirectory?

    public init(
        name: String, labels: [String: String] = [:], annotations: [String: String] = [:],
        initContainers: [ContainerSpec] = [], containers: [ContainerSpec], volumes: [Volume] = [],
        restartPolicy: RestartPolicy = .always, terminationGracePeriod: TimeSpan = PodSpec.defaultGracePeriod,
        hostNetwork: Bool = false,
        hostname: String? = nil, nodeName: String? = nil, nodeSelector: [String: String] = [:],
        activeDeadline: TimeSpan? = nil
    ) {
        self.name = name
        self.labels = labels
        self.annotations = annotations
        self.initContainers = initContainers
        self.containers = containers
        self.volumes = volumes
        self.restartPolicy = restartPolicy
        self.terminationGracePeriod = terminationGracePeriod
        self.hostNetwork = hostNetwork
        self.hostname = hostname
        self.nodeName = nodeName
        self.nodeSelector = nodeSelector
        self.activeDeadline = activeDeadline
    }

    public static let defaultGracePeriod = TimeSpan.seconds(30)

    /// The container ports that are published on a port of the node (`hostPort`).
    public var hostPorts: [ContainerPort] {
        hostNetwork ? [] : allContainers.flatMap(\.ports).filter { $0.hostPort != nil }
    }

    /// All containers, with the init containers first. Containers are numbered in this order everywhere.
    public var allContainers: [ContainerSpec] { initContainers + containers }

    /// Whether a running pod can be updated in place to `other`, by replacing some containers while at least one keeps
    /// running. `changingFiles`: whether the files of ConfigMaps and Secrets may differ, which needs feature level 3.
    public func canBecome(_ other: PodSpec, changingFiles: Bool) -> Bool {
        guard self != other, changingFiles || volumes == other.volumes, differsOnlyInContainers(from: other) else {
            return false
        }
        let replaced = containersReplaced(by: other)
        return lastingContainers.contains { !replaced.contains($0.name) }
    }

    /// Whether the node of a running pod can update it to `other` by replacing containers. Everything that was made for
    /// the whole pod has to be equal: volumes, network, permissions, and the resources for which its node was chosen.
    /// The one exception is the files of a ConfigMap or Secret volume. They may differ if some container mounts the
    /// volume, and no init container other than a sidecar does.
    public func differsOnlyInContainers(from other: PodSpec) -> Bool {
        var rest = other
        (rest.initContainers, rest.containers) = (initContainers, containers)
        for (i, (old, new)) in zip(volumes, other.volumes).enumerated() where old != new {
            let isMounted = other.allContainers.contains { $0.mounts.contains { $0.name == new.name } }
            if isMounted, old.withoutFiles == new.withoutFiles { rest.volumes[i] = old }
        }
        let replaced = containersReplaced(by: other)
        func isEqual(_ one: ContainerSpec, _ two: ContainerSpec) -> Bool {
            one.name == two.name && one.resources == two.resources && one.restartAlways == two.restartAlways
        }
        return rest == self && claims == other.claims && initContainers.count == other.initContainers.count
            && containers.count == other.containers.count && zip(allContainers, other.allContainers).allSatisfy(isEqual)
            && initContainers.allSatisfy { $0.restartAlways || !replaced.contains($0.name) }
    }

    /// The names of the volumes that are different in another specification.
    public func volumesChanged(by other: PodSpec) -> Set<String> {
        Set(zip(volumes, other.volumes).filter { $0 != $1 }.map(\.0.name))
    }

    /// The names of the containers that differ in `other`, or that mount a volume that differs.
    public func containersReplaced(by other: PodSpec) -> Set<String> {
        let changed = volumesChanged(by: other)
        let pairs = zip(allContainers, other.allContainers)
        return Set(
            pairs.filter { old, new in old != new || new.mounts.contains { changed.contains($0.name) } }.map(\.0.name))
    }

    /// The containers that run as long as the pod does.
    private var lastingContainers: [ContainerSpec] { initContainers.filter(\.restartAlways) + containers }

    /// Gives all containers a variable, in place of one of the same name.
    public mutating func set(_ variable: EnvironmentVariable) {
        func set(_ container: inout ContainerSpec) {
            container.environment.removeAll { $0.name == variable.name }
            container.environment.append(variable)
        }
        for i in containers.indices { set(&containers[i]) }
        for i in initContainers.indices { set(&initContainers[i]) }
    }

    /// The namespace for which the manifest was written. Outside the default namespace, objects are stored under the
    /// name NAME.NAMESPACE.
    public var namespace: String { labels[PodSpec.namespaceLabel] ?? PodSpec.defaultNamespace }

    /// The name without its namespace, as the programs of the pod expect it.
    public var shortName: String { namespace == PodSpec.defaultNamespace ? name : name.removing("." + namespace) }

    /// The host name that the programs of the pod see.
    public var ownHostname: String { hostname ?? String(shortName.prefix(63)) }

    public static let defaultNamespace = "default"
    public static let namespaceLabel = "coterie.internal/namespace"

    /// Name of an annotation that, with the value `true`, keeps the pod from ever running twice at the same time.
    public static let singleAnnotation = "coterie.internal/single"

    /// Name of an annotation that says, with `true` or `false`, whether the readiness probes of a pod with an elector
    /// (the sidecar for leader election) pass only while the pod is the leader.
    public static let readyOnlyAsLeaderAnnotation: String = "coterie.internal/ready-only-as-leader"

    /// Name of an annotation that, with the value `none`, blocks the pod's egress to other hosts. Services still work.
    public static let egressAnnotation = "coterie.internal/egress"

    public var hasEgress: Bool { annotations[PodSpec.egressAnnotation] != "none" }

    /// Name of the annotation that holds `dnsPolicy`, if the policy has an effect. An annotation is used instead of a
    /// new field so that older nodes and clients can still decode the pod.
    public static let dnsPolicyAnnotation: String = "coterie.internal/dns-policy"
    public static let hostDNSPolicy: String = "ClusterFirstWithHostNet"

    public var reachesServicesFromHost: Bool {
        hostNetwork && annotations[PodSpec.dnsPolicyAnnotation] == PodSpec.hostDNSPolicy
    }

    /// Name of an annotation that lets a container in the host's network accept connections on the pod's localhost, by
    /// giving it listening sockets there: `coterie.internal/listen: "CONTAINER=6379[,CONTAINER=PORT…]"`.
    public static let listenAnnotation = "coterie.internal/listen"
    /// A node sets this on the leaves of a job that a guest's pod submits.
    public static let guestAnnotation: String = "coterie.internal/guest"
}

extension String {
    /// The text without the last occurrence of a part.
    fileprivate func removing(_ part: String) -> String {
        let all = Array(utf8)
        let part = Array(part.utf8)
        guard all.count > part.count,
            let at = (0...(all.count - part.count)).last(where: { all[$0..<$0 + part.count].elementsEqual(part) })
        else { return self }
        return String(decoding: all[..<at] + all[(at + part.count)...], as: UTF8.self)
    }
}

public struct HostAlias: Hashable, Sendable {
    public var address: String
    public var names: [String]

    public init(address: String, names: [String]) {
        self.address = address
        self.names = names
    }
}

public enum RestartPolicy: String, Sendable, CaseIterable {
    case always = "Always"
    case onFailure = "OnFailure"
    case never = "Never"
}

/// When an image is pulled from its registry.
public enum PullPolicy: String, Sendable, CaseIterable {
    /// Only if the cluster does not have the image.
    case ifNotPresent = "IfNotPresent"
    /// Before each start of a pod, because the tag may have moved on.
    case always = "Always"
    case never = "Never"
}

public struct ContainerSpec: Hashable, Sendable {
    /// Where a log sidecar with an image of its own has a directory that outlasts its runs.
    public static let sidecarDirectory: String = "/.coterie-sidecar"

    public var name: String
    /// `localhost/host` is the file system of the host, read-only. Any other value is an ``ImageReference``.
    public var image: String
    public var pullPolicy = PullPolicy.ifNotPresent
    public var command: [String]
    public var arguments: [String]
    public var workingDirectory: String?
    public var environment: [EnvironmentVariable]
    public var mounts: [VolumeMount]
    public var ports: [ContainerPort]
    public var resources: Resources
    public var rights = ContainerRights()
    /// Marks an init container as a native sidecar (`restartPolicy: Always`).
    public var restartAlways: Bool
    public var startupProbe: Probe?
    public var livenessProbe: Probe?
    public var readinessProbe: Probe?
    /// A hook that runs as soon as the container starts. The container counts as started only when the hook has ended.
    public var postStart: LifecycleHook?
    /// Runs before the container gets its SIGTERM, within the grace period.
    public var preStop: LifecycleHook?

    public init(
        name: String, image: String, command: [String] = [], arguments: [String] = [], workingDirectory: String? = nil,
        environment: [EnvironmentVariable] = [], mounts: [VolumeMount] = [], ports: [ContainerPort] = [],
        resources: Resources = Resources(), restartAlways: Bool = false, startupProbe: Probe? = nil,
        livenessProbe: Probe? = nil,
        readinessProbe: Probe? = nil
    ) {
        self.name = name
        self.image = image
        self.command = command
        self.arguments = arguments
        self.workingDirectory = workingDirectory
        self.environment = environment
        self.mounts = mounts
        self.ports = ports
        self.resources = resources
        self.restartAlways = restartAlways
        self.startupProbe = startupProbe
        self.livenessProbe = livenessProbe
        self.readinessProbe = readinessProbe
    }
}

public struct EnvironmentVariable: Hashable, Sendable {
    public enum Source: Hashable, Sendable {
        case literal(String)
        /// A value from the pod itself (`fieldRef`): `metadata.name`, `metadata.namespace`, `spec.nodeName`,
        /// `status.podIP`, `status.hostIP`, `metadata.labels['KEY']`, `metadata.annotations['KEY']`.
        case field(String)
        /// A resource request or limit of a container (`resourceFieldRef`), such as `limits.memory`, divided by
        /// `divisor`. The divisor is in bytes for memory, and in thousandths of a core for CPU. If `container` is nil,
        /// the container that has the variable is meant.
        case resource(String, container: String?, divisor: UInt64)
        /// A key of a ConfigMap or Secret (`configMapKeyRef`, `secretKeyRef`): the key, the object, and the value when
        /// the pod was applied. Only the container may see the value.
        case key(String, ConfigReference, value: String)
    }

    public var name: String
    public var value: Source

    public init(name: String, value: Source) {
        self.name = name
        self.value = value
    }
}

public struct Volume: Hashable, Sendable {
    public enum Source: Hashable, Sendable {
        /// A directory that exists as long as the pod, on disk or in memory (tmpfs). `sizeLimit` is in bytes.
        case emptyDir(inMemory: Bool, sizeLimit: UInt64?)
        case hostPath(String, type: String?)
        /// Files from a ConfigMap or Secret: maps each relative path to its content. `from` is nil in pods that earlier
        /// builds stored.
        case files([String: [UInt8]], from: FileOrigin? = nil)
        /// The data of a PersistentVolumeClaim.
        case claim(VolumeClaimUse)
        /// Files that tell the pod about itself (`downwardAPI`): maps each relative path to a field of the pod or a
        /// resource amount.
        case fields([String: EnvironmentVariable.Source])
        /// The files of several sources, each ``files(_:from:)`` or ``fields(_:)``, in one directory.
        case projected([Source])

        /// The sources of a projected volume, or else this source alone.
        public var parts: [Source] { if case .projected(let parts) = self { parts } else { [self] } }

        /// The same source with other contents for the files that come from ConfigMaps and Secrets.
        public func changingFiles<Failure>(
            _ change: ([String: [UInt8]], FileOrigin) throws(Failure) -> [String: [UInt8]]
        ) throws(Failure) -> Source {
            var parts = parts
            for case (let i, .files(let files, let origin?)) in parts.enumerated() {
                parts[i] = .files(try change(files, origin), from: origin)
            }
            return if case .projected = self { .projected(parts) } else { parts[0] }
        }
    }

    public var name: String
    public var source: Source
    public var modes = FileModes()

    public init(name: String, source: Source) {
        self.name = name
        self.source = source
    }

    /// The same volume without the files that come from ConfigMaps and Secrets.
    public var withoutFiles: Volume {
        var volume = self
        volume.source = source.changingFiles { _, _ in [:] }
        return volume
    }
}

/// The permissions that a manifest gives the files of a volume.
public struct FileModes: Hashable, Sendable {
    /// `defaultMode`.
    public var standard: UInt16?
    /// The `mode` of single items, by relative path.
    public var byPath: [String: UInt16] = [:]

    public init() {}

    public subscript(path: String) -> UInt16? { byPath[path] ?? standard }
}

public struct VolumeMount: Hashable, Sendable {
    public var name: String
    public var mountPath: String
    public var readOnly: Bool
    public var subPath: String?

    public init(name: String, mountPath: String, readOnly: Bool = false, subPath: String? = nil) {
        self.name = name
        self.mountPath = mountPath
        self.readOnly = readOnly
        self.subPath = subPath
    }
}

public struct ContainerPort: Hashable, Sendable {
    public var name: String?
    public var port: UInt16
    /// A port of the node that is forwarded to this container port.
    public var hostPort: UInt16?

    public init(name: String? = nil, port: UInt16, hostPort: UInt16? = nil) {
        self.name = name
        self.port = port
        self.hostPort = hostPort
    }
}

/// Limits that the cgroup enforces, and what must be free on the node.
public struct Resources: Hashable, Sendable {
    /// The limits. Nil means unlimited.
    public var memoryBytes: UInt64?
    /// Thousandths of a CPU core.
    public var cpuMilli: UInt64?
    /// The maximum number of bytes that the container may write outside of volumes. Nil means ``defaultStorageBytes``
    /// for a container with its own image, and no limit for one that uses the host's file system.
    public var storageBytes: UInt64?
    public static let defaultStorageBytes: UInt64 = 10 << 30
    /// The resource requests, which the scheduler reserves on the node. Nil means the same as the limit.
    public var requestedMemoryBytes: UInt64?
    public var requestedCPUMilli: UInt64?
    /// Whole GPUs that the container has to itself, and their vendor if it matters.
    public var gpus: UInt64 = 0
    public var gpuVendor: GPUVendor?

    public init(memoryBytes: UInt64? = nil, cpuMilli: UInt64? = nil) {
        self.memoryBytes = memoryBytes
        self.cpuMilli = cpuMilli
    }
}

/// An action after the start or before the end of a container.
public enum LifecycleHook: Hashable, Sendable {
    case run(Probe.Action)
    case sleep(TimeSpan)
}

public struct Probe: Hashable, Sendable {
    public enum Action: Hashable, Sendable {
        case exec([String])
        case tcp(port: UInt16)
        case http(path: String, port: UInt16, headers: [Header] = [])
        /// The standard health check of gRPC. An empty service stands for the whole server.
        case grpc(port: UInt16, service: String)
    }

    public struct Header: Hashable, Sendable {
        public var name: String
        public var value: String

        public init(name: String, value: String) {
            self.name = name
            self.value = value
        }
    }

    public var action: Action
    public var initialDelay: TimeSpan
    public var period: TimeSpan
    public var timeout: TimeSpan
    public var successThreshold: Int
    public var failureThreshold: Int

    public init(
        action: Action, initialDelay: TimeSpan = .zero, period: TimeSpan = .seconds(10),
        timeout: TimeSpan = .seconds(1),
        successThreshold: Int = 1, failureThreshold: Int = 3
    ) {
        self.action = action
        self.initialDelay = initialDelay
        self.period = period
        self.timeout = timeout
        self.successThreshold = successThreshold
        self.failureThreshold = failureThreshold
    }
}
