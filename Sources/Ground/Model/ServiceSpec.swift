/// A name under which pods reach other pods: those that have certain labels and are ready. The format is a strict subset of the
/// Kubernetes v1 Service.
public struct ServiceSpec: Hashable, Sendable {
    public struct Port: Hashable, Sendable {
        public enum Target: Hashable, Sendable {
            case number(UInt16)
            /// The name of a port of a container.
            case name(String)
        }

        public var name: String?
        public var port: UInt16
        public var target: Target
        /// The port on which every node accepts connections from clients outside pods. 0 if the cluster chooses it; nil
        /// for none.
        public var nodePort: UInt16?

        public init(name: String? = nil, port: UInt16, target: Target, nodePort: UInt16? = nil) {
            self.name = name
            self.port = port
            self.target = target
            self.nodePort = nodePort
        }
    }

    /// For which addresses the name stands.
    public enum Kind: Hashable, Sendable {
        /// One address, whose connections are spread over the ready pods.
        case balanced
        /// An address for each ready pod (`clusterIP: None`). Each pod also has a name of its own, POD.SERVICE.
        case headless(listsUnready: Bool)
        /// The address of another name (`type: ExternalName`).
        case external(String)
    }

    /// Ports that the cluster chooses for ``Port/nodePort``.
    public static let nodePorts: ClosedRange<UInt16> = 30_000...32_767

    public var name: String
    /// Labels that a pod must have.
    public var selector: [String: String]
    public var ports: [Port]
    public var kind: Kind

    public init(name: String, selector: [String: String], ports: [Port], kind: Kind = .balanced) {
        self.name = name
        self.selector = selector
        self.ports = ports
        self.kind = kind
    }

    /// A Service whose selector has this label with the value `true` routes only to a pod that has won its leader
    /// election. No pod carries the label itself.
    public static let leaderLabel: String = "coterie.internal/leader"

    public var isForLeader: Bool { selector[ServiceSpec.leaderLabel] == "true" }

    /// Whether the Service may route to this pod. A selector without a namespace label means the namespace `default`.
    /// No Service routes to a pod of a `--here` job, which runs under its submitter's account, because only that user
    /// may reach the pod.
    public func selects(_ pod: PodSpec) -> Bool {
        pod.here == nil && !selector.isEmpty
            && selector[PodSpec.namespaceLabel] ?? PodSpec.defaultNamespace == pod.namespace
            && selector.allSatisfy {
                pod.labels[$0.key] == $0.value || $0.key == ServiceSpec.leaderLabel && isForLeader
            }
    }

    public var isHeadless: Bool { if case .headless = kind { true } else { false } }
}

/// The addresses of Services, which are those of the network 127.64.0.0/10. All pods have the same ones, on their own loopback interfaces.
public enum ServiceAddress {
    /// The port in each pod to which connections to Services are redirected.
    public static let listener: UInt16 = 15_001

    /// Offsets from 127.64.0.0 that give addresses to the pods of headless Services. Services themselves use the lower
    /// offsets, from 1.
    public static let podNumbers = 1 << 16..<1 << 22

    public static func text(_ number: Int) -> String {
        "127.\(64 + (number >> 16) % 64).\(number >> 8 & 255).\(number & 255)"
    }
}

/// The name of a Service in pods: an address, and NAME.NAMESPACE. In pods of the same namespace, the name alone is enough.
public struct ServiceName: Hashable, Sendable {
    public var address: String
    public var name: String
    public var namespace: String
    /// The name of the pod, if this is the name of one pod of a headless Service.
    public var pod: String?

    /// `name` is the Service object's name: NAME, or NAME.NAMESPACE outside the default namespace.
    public init(address: String, object name: String, pod: PodSpec? = nil) {
        let parts = name.split(separator: ".", maxSplits: 1)
        self.address = address
        self.name = (pod.map { $0.ownHostname + "." } ?? "") + (parts.first.map(String.init) ?? name)
        namespace = parts.count == 2 ? String(parts[1]) : PodSpec.defaultNamespace
        self.pod = pod?.name
    }

    public var fullName: String { "\(name).\(namespace).svc.cluster.local" }

    /// All forms of the name that work in a pod of the namespace `pods`, the shortest first.
    public func forms(in pods: String) -> [String] {
        (pods == namespace ? [name] : []) + ["\(name).\(namespace)", "\(name).\(namespace).svc", fullName]
    }

    /// The line for /etc/hosts in a pod of the namespace `pods`.
    public func line(in pods: String) -> String { ([address] + forms(in: pods)).joined(separator: " ") + "\n" }
}
