// The Services of the cluster, parsed from the JSON list that a node provides.
import Model
import Wire

struct ServiceTable {
    struct Pod: Hashable {
        var name: String
        /// The node on which the pod runs.
        var node: SocketAddress?
        /// The pod is in the network of its node.
        var isOnHostNetwork = false
        /// The pod's target ports, in the order of the Service's ports. An entry is nil if the pod lacks that named
        /// port.
        var ports: [UInt16?]
    }

    struct Service {
        var name: String
        /// Maps each port of the Service to its index in ``Pod/ports``.
        var ports: [UInt16: Int] = [:]
        /// The ready pods.
        var pods: [Pod] = []
    }

    /// The Services by their cluster IP addresses.
    private(set) var services: [String: Service] = [:]
    /// The ports of this node that lead to Services.
    private(set) var nodePorts: [UInt16: (address: String, port: UInt16)] = [:]

    /// The names of the pods of headless Services.
    private(set) var addressedPods: Set<String> = []

    private(set) var podNetwork: CIDR?
    /// The nodes that are down or out of reach, each with the pods that still wait for it.
    private var downNodes: [SocketAddress: Set<String>] = [:]
    /// The addresses of the pods on each host. They are known only while a node is down.
    private var podAddresses: [SocketAddress.Host: Set<UInt32>] = [:]

    init() {}

    init(_ document: JSONValue) {
        podNetwork = document["podNetwork"]?.stringValue.flatMap { CIDR(text: $0) }
        for entry in document["downNodes"]?.arrayValue ?? [] {
            guard let node = entry["node"]?.stringValue.flatMap({ SocketAddress(text: $0) }) else { continue }
            downNodes[node] = Set((entry["pods"]?.arrayValue ?? []).compactMap(\.stringValue))
        }
        for entry in document["podAddresses"]?.arrayValue ?? [] {
            guard let node = entry["node"]?.stringValue.flatMap({ SocketAddress(text: $0) }) else { continue }
            let texts: [String] = (entry["addresses"]?.arrayValue ?? []).compactMap(\.stringValue)
            podAddresses[node.host, default: []].formUnion(texts.compactMap { CIDR(text: $0)?.address })
        }
        for item in document["items"]?.arrayValue ?? [] {
            // Treat a pod's own address as a Service with only that pod. The pod is reachable while it runs, ready or
            // not.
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

    /// Whether the cluster has taken the pod from its node, which is down. A pod that ends on a living node does not
    /// count: its connections end by themselves, after their last bytes.
    func hasGivenUp(_ pod: String, on node: SocketAddress) -> Bool { downNodes[node]?.contains(pod) == false }

    /// The same for the client of a tunnel, of which only the pod's address and the node's host are known. The host
    /// alone would not do, because several nodes may share it.
    func hasGivenUp(client: CIDR, from host: SocketAddress.Host) -> Bool {
        podAddresses[host]?.contains(client.address) == false && downNodes.keys.contains { $0.host == host }
    }

    func isOutOfReach(_ pod: Pod) -> Bool { pod.node.map { downNodes[$0] != nil } ?? false }

    /// Whether a connection to this port of a Service has a pod to go to.
    func isOpen(_ address: String, _ port: UInt16) -> Bool { targets(address, port)?.isEmpty == false }

    var openAddresses: Set<SocketAddress> {
        Set(
            services.flatMap { address, service in
                service.ports.keys.filter { isOpen(address, $0) }.compactMap { SocketAddress(text: "\(address):\($0)") }
            })
    }

    /// Whether any Service leads to this port of the named pod, and the pod uses the host network.
    func hasTarget(_ name: String, onHostNetwork port: UInt16) -> Bool {
        services.values.contains { service in
            service.pods.contains { $0.name == name && $0.isOnHostNetwork && $0.ports.contains(port) }
        }
    }
}
