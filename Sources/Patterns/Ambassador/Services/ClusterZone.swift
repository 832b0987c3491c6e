// The records of cluster.local, by the rules of Kubernetes' DNS specification, built from the JSON list of Services
// that a node provides.
import Model
import Wire

struct ClusterZone {
    private static let domain = ".cluster.local"
    /// The usual name of Kubernetes' DNS server. Applications' configuration files refer to it, so it must resolve.
    private static let server = "kube-dns.kube-system.svc.cluster.local"

    private var records: [String: [DNSRecord]] = [server: [DNSRecord(address: PodNetwork.resolver)]]
    private let podNetwork: CIDR?

    init(_ document: JSONValue) {
        podNetwork = document["podNetwork"]?.stringValue.flatMap { CIDR(text: $0) }
        for item in document["items"]?.arrayValue ?? [] {
            let name = ServiceName(address: "", object: item["metadata"]?["name"]?.stringValue ?? "").fullName
            let spec = item["spec"]
            let status = item["status"]
            let ports = spec?["ports"]?.arrayValue ?? []
            if let host = spec?["externalName"]?.stringValue {
                records[name] = [Self.address(host).map(DNSRecord.init(address:)) ?? .alias(host)]
            } else if let address = Self.address(spec?["clusterIP"]?.stringValue) {
                records[name] = []
                add(address, as: name)
                add(ports, numbers: ports.map { $0["port"] }, of: name, at: name)
            } else {
                addHeadless(name, ports, listsUnready: spec?["publishNotReadyAddresses"] == .bool(true), status)
            }
        }
    }

    private mutating func addHeadless(_ name: String, _ ports: [JSONValue], listsUnready: Bool, _ status: JSONValue?) {
        var ready: [String: [JSONValue]] = [:]
        for pod in status?["endpoints"]?.arrayValue ?? [] {
            ready[pod["pod"]?.stringValue ?? ""] = pod["ports"]?.arrayValue ?? []
        }
        for pod in status?["addresses"]?.arrayValue ?? [] {
            guard let address = Self.address(pod["address"]?.stringValue), let host = pod["hostname"]?.stringValue
            else { continue }
            let own = "\(host).\(name)"
            add(address, as: own)
            let numbers = ready[pod["pod"]?.stringValue ?? ""]
            guard numbers != nil || listsUnready && pod["ended"] != .bool(true) else { continue }
            records[name, default: []].append(DNSRecord(address: address))
            add(ports, numbers: numbers ?? ports.map { $0["targetPort"] }, of: name, at: own)
        }
    }

    private mutating func add(_ address: UInt32, as name: String) {
        records[name, default: []].append(DNSRecord(address: address))
        let reversed = CIDR(address: address.byteSwapped, prefix: 32).addressText
        records[reversed + ".in-addr.arpa", default: []].append(.pointer(name))
    }

    /// Adds the SRV records of a Service for one target.
    private mutating func add(_ ports: [JSONValue], numbers: [JSONValue?], of service: String, at target: String) {
        if ports.isEmpty { records[service, default: []].append(.service(port: 0, target: target)) }
        for (port, number) in zip(ports, numbers) {
            guard let number = number?.intValue.flatMap({ UInt16(exactly: $0) }) else { continue }
            let names = [service] + (port["name"]?.stringValue.map { ["_\($0)._tcp.\(service)"] } ?? [])
            for name in names { records[name, default: []].append(.service(port: number, target: target)) }
        }
    }

    private static func address(_ text: String?) -> UInt32? { text.flatMap { CIDR(text: $0 + "/32")?.address } }

    /// All records of a name. Empty if the name lies in the cluster's zone but does not exist. Nil if the name lies
    /// outside the zone, so that other servers must answer.
    subscript(name: String) -> [DNSRecord]? {
        let name = name.lowercased()
        if let found = records[name] { return found }
        let labels = name.split(separator: ".")
        if name.hasSuffix(".in-addr.arpa") {
            let address = Self.address(labels.dropLast(2).reversed().joined(separator: "."))
            return address.flatMap { podNetwork?.contains($0) } == true ? [] : nil
        }
        guard ("." + name).hasSuffix(Self.domain) else { return nil }
        // A name of the form 10-87-1-2.NAMESPACE.pod.cluster.local resolves to the address in its first label.
        guard labels.count == 5, labels[2] == "pod",
            let address = Self.address(labels[0].split(separator: "-").joined(separator: "."))
        else { return [] }
        return [DNSRecord(address: address)]
    }
}
