// The Services of the cluster, as a node's document lists them.
import Model
import Wire

struct ServiceTable {
    struct Pod: Hashable {
        var name: String
        /// The node on which the pod runs.
        var node: SocketAddress?
        /// The pod is in the network of its node.
        var isOnHostNetwork = false
        /// In the order of the Service's ports. Nil if the pod has no port of that name.
        var ports: [UInt16?]
    }

    struct Service {
        var name: String
        /// The place of each port in the lists of the pods.
        var ports: [UInt16: Int] = [:]
        /// The ready pods.
        var pods: [Pod] = []
    }

    /// By their addresses.
    private(set) var services: [String: Service] = [:]
    /// The ports of this node that lead to Services.
    private(set) var nodePorts: [UInt16: (address: String, port: UInt16)] = [:]

    /// The names of the pods of headless Services.
    private(set) var addressedPods: Set<String> = []

    private(set) var podNetwork: CIDR?

    init() {}

    init(_ document: JSONValue) {
        podNetwork = document["podNetwork"]?.stringValue.flatMap { CIDR(text: $0) }
        for item in document["items"]?.arrayValue ?? [] {
            // The address of one pod is like a Service with this pod alone, whether ready or not, while it runs.
            for entry in item["status"]?["addresses"]?.arrayValue ?? [] {
                let pod = ServiceTable.pod(entry)
                if item["spec"]?["clusterIP"] == "None" { addressedPods.insert(pod.name) }
                var service = Service(name: pod.name, pods: entry["running"] == .bool(false) ? [] : [pod])
                for case (let place, let port?) in pod.ports.enumerated() { service.ports[port] = place }
                services[entry["address"]?.stringValue ?? ""] = service
            }
            guard let address = item["spec"]?["clusterIP"]?.stringValue, address != "None" else { continue }
            var service = Service(name: item["metadata"]?["name"]?.stringValue ?? "")
            for (place, port) in (item["spec"]?["ports"]?.arrayValue ?? []).enumerated() {
                guard let number = ServiceTable.port(port["port"]) else { continue }
                service.ports[number] = place
                if let open = ServiceTable.port(port["nodePort"]) { nodePorts[open] = (address, number) }
            }
            service.pods = (item["status"]?["endpoints"]?.arrayValue ?? []).map(ServiceTable.pod)
            services[address] = service
        }
    }

    private static func pod(_ entry: JSONValue) -> Pod {
        Pod(
            name: entry["pod"]?.stringValue ?? "", node: entry["node"]?.stringValue.flatMap { SocketAddress(text: $0) },
            isOnHostNetwork: entry["hostNetwork"] == .bool(true), ports: (entry["ports"]?.arrayValue ?? []).map(port))
    }

    private static func port(_ value: JSONValue?) -> UInt16? { value?.intValue.flatMap { UInt16(exactly: $0) } }

    subscript(address: String) -> Service? { services[address] }

    /// The ready pods behind a port of a Service, each with its own port. Nil if there is no such port.
    func targets(_ address: String, _ port: UInt16) -> [(pod: Pod, port: UInt16)]? {
        guard let service = services[address], let place = service.ports[port] else { return nil }
        return service.pods.compactMap { pod in
            (pod.ports.indices.contains(place) ? pod.ports[place] : nil).map { (pod, $0) }
        }
    }

    /// Whether a connection to this port of a Service has a pod to go to.
    func isOpen(_ address: String, _ port: UInt16) -> Bool { targets(address, port)?.isEmpty == false }

    var openAddresses: Set<SocketAddress> {
        Set(
            services.flatMap { address, service in
                service.ports.keys.filter { isOpen(address, $0) }.compactMap { SocketAddress(text: "\(address):\($0)") }
            })
    }

    /// Whether the Services lead to this port of a pod in the network of its node.
    func hasTarget(_ name: String, onHostNetwork port: UInt16) -> Bool {
        services.values.contains { service in
            service.pods.contains { $0.name == name && $0.isOnHostNetwork && $0.ports.contains(port) }
        }
    }
}
