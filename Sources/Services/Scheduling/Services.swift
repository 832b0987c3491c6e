// Services as objects of the cluster. Each Service has an address on the loopback interface of every pod. When a pod
// connects to that address, its node forwards the connection to one of the Service's ready pods: see
// `docs/guides/networking.md`.
import Model
import Wire

extension SchedulingLimits {
    /// The maximum number of Services, and of ports of one Service.
    public static let services: Int = Limit.objects.maximum
    public static let servicePorts: Int = Limit.ports.maximum
}

/// The replicated record of one Service.
public struct ServiceRecord: Hashable, Sendable {
    public var spec: ServiceSpec
    public var uid: UInt64
    /// The offset that determines the Service's address: see ``ServiceAddress``.
    public var number: Int
    /// When a client created the Service, by the client's clock, in seconds since 1970.
    public var seconds: UInt64

    public var address: String { ServiceAddress.text(number) }
}

extension SchedulingMachine {
    /// All Services, ordered by name.
    public var services: [ServiceRecord] { serviceTable.values.sorted { $0.spec.name < $1.spec.name } }

    mutating func applyService(_ spec: ServiceSpec, seconds: UInt64, index: UInt64) -> SchedulingResult {
        let present = serviceTable[spec.name]
        guard spec.isComplete else {
            return .refused(.badInput, "a Service needs a name, labels to select pods, and ports", hint: nil)
        }
        guard present != nil || serviceTable.count < SchedulingLimits.services else {
            return .refused(
                .busy, "\(SchedulingLimits.services) Services are the most there may be",
                hint: "delete unused ones")
        }
        var wanted = spec
        if let refusal = choosePorts(&wanted, like: present?.spec) { return refusal }
        guard present?.spec != wanted else { return .unchanged }
        haveWorkloadsChanged = true
        if var record = present {
            record.spec = wanted
            serviceTable[spec.name] = record
            return .done
        }
        let numbers = Set(serviceTable.values.map(\.number))
        let number = (1...).first { !numbers.contains($0) } ?? 1
        let record = ServiceRecord(spec: wanted, uid: nextUID(index), number: number, seconds: seconds)
        serviceTable[spec.name] = record
        return .created([record.uid])
    }

    /// Assigns the node ports that the manifest leaves open. An existing Service keeps its node ports.
    private func choosePorts(_ spec: inout ServiceSpec, like present: ServiceSpec?) -> SchedulingResult? {
        var taken: [UInt16: String] = [:]
        for other in serviceTable.values where other.spec.name != spec.name {
            for port in other.spec.ports.compactMap(\.nodePort) { taken[port] = other.spec.name }
        }
        for port in spec.ports.compactMap(\.nodePort) where port > 0 {
            if let owner = taken[port] {
                return .refused(.conflict, "the Service \(owner) has the port \(port) of the nodes already", hint: nil)
            }
            taken[port] = spec.name
        }
        for i in spec.ports.indices where spec.ports[i].nodePort == 0 {
            let before = present?.ports.first { $0.port == spec.ports[i].port }?.nodePort
            guard let before, taken[before] == nil else { continue }
            spec.ports[i].nodePort = before
            taken[before] = spec.name
        }
        for i in spec.ports.indices where spec.ports[i].nodePort == 0 {
            guard let port = ServiceSpec.nodePorts.first(where: { taken[$0] == nil }) else {
                return .refused(.busy, "no port of the nodes is left for a Service", hint: nil)
            }
            spec.ports[i].nodePort = port
            taken[port] = spec.name
        }
        return nil
    }

    mutating func deleteService(_ name: String) -> SchedulingResult {
        guard serviceTable.removeValue(forKey: name) != nil else { return .notFound("Service \(name)") }
        haveWorkloadsChanged = true
        return .done
    }

    // MARK: - Documents

    /// The JSON document of a Service. `address` returns the address at which other nodes reach a node.
    public func serviceDocument(
        _ name: String, address: (NodeID) -> SocketAddress? = { _ in nil }, holders: ElectionHolders = { _ in nil }
    ) -> JSONValue? {
        serviceTable[name].map { document($0, among: servingPods, addressedPods, address, holders) }
    }

    public func serviceListDocument(address: (NodeID) -> SocketAddress?, holders: ElectionHolders) -> JSONValue {
        let pods = servingPods
        let addressed = addressedPods
        return [
            "apiVersion": "v1", "kind": "ServiceList", "podNetwork": JSONValue(podNetwork?.description),
            "items": .array(services.map { document($0, among: pods, addressed, address, holders) }),
        ]
    }

    /// All pods to which a Service may lead, ordered by name. Empty if there are no Services.
    private var servingPods: [PodRecord] {
        serviceTable.isEmpty ? [] : unparkedPods.filter(\.mayServe)
    }

    private func document(
        _ record: ServiceRecord, among pods: [PodRecord], _ addressed: [AddressedPod],
        _ address: (NodeID) -> SocketAddress?, _ holders: ElectionHolders
    ) -> JSONValue {
        let pods =
            record.spec.isForLeader ? pods.filter { record.spec.selects($0.spec) && $0.spec.leads(holders) } : pods
        var status: JSONMembers = .pairs(["endpoints": .array(endpoints(of: record.spec, among: pods, address))])
        if record.spec.isHeadless || podNetwork != nil {
            let own = addressed.filter { record.spec.selects($0.record.spec) }.map { pod in
                JSONValue.object(
                    endpoint(pod.record, pod.ports.map { JSONValue($0) }, address)
                        + JSONMembers.pairs([
                            "address": .string(pod.address), "hostname": .string(pod.record.spec.ownHostname),
                            "ended": .bool(pod.record.status.phase.isTerminal),
                            "running": .bool(pod.record.status.containers.contains { $0.state == .running }),
                        ]))
            }
            status.value("addresses", .array(own))
        }
        let created = LogTime.seconds(milliseconds: min(record.seconds, UInt64(UInt32.max)) * 1_000)
        return [
            "apiVersion": "v1", "kind": "Service",
            "metadata": [
                "name": .string(record.spec.name), "uid": .string(String(record.uid)),
                "creationTimestamp": .string(created),
            ],
            "spec": record.spec.document(address: record.address), "status": .object(status),
        ]
    }

    /// The ready pods of a Service. Each entry has a list `ports` with the pod's target port for each port of the
    /// Service, in the same order. An item of that list is null if the Service names a target port that the pod does
    /// not have.
    private func endpoints(
        of service: ServiceSpec, among pods: [PodRecord], _ address: (NodeID) -> SocketAddress?
    ) -> [JSONValue] {
        let all: [PodRecord] = pods.filter { pod in
            service.selects(pod.spec)
                && (pod.serves || !service.ports.compactMap { pod.spec.port($0.target) }.contains(where: pod.isUnready))
        }
        // A node that is given up gets traffic only as a last resort. The pods of a headless Service are not
        // interchangeable, so all of them stay listed.
        let sound: [PodRecord] = all.filter { $0.node.map { has(.unreached, $0) } != true }
        let selected: [PodRecord] = sound.isEmpty || service.isHeadless ? all : sound
        let serving: [PodRecord] = selected.filter(\.serves)
        return (serving.isEmpty ? selected : serving).map { pod in
            let ports = service.ports.map { port -> JSONValue in
                pod.spec.port(port.target).map { JSONValue($0) } ?? .null
            }
            return .object(endpoint(pod, ports, address))
        }
    }

    /// The pod's ports for which each of its Services has another pod that serves.
    public func replaceablePorts(of name: String, holders: ElectionHolders) -> Set<UInt16> {
        guard let pod = pod(named: name) else { return [] }
        let others: [PodRecord] = servingPods.filter { $0.name != name && $0.serves }
        var (replaceable, needed): (Set<UInt16>, Set<UInt16>) = ([], [])
        for service in services.map(\.spec) where !service.isHeadless && service.selects(pod.spec) {
            let ports: [UInt16] = service.ports.compactMap { pod.spec.port($0.target) }
            if others.contains(where: { service.selects($0.spec) && (!service.isForLeader || $0.spec.leads(holders)) })
            {
                replaceable.formUnion(ports)
            } else {
                needed.formUnion(ports)
            }
        }
        return replaceable.subtracting(needed)
    }

    private func endpoint(_ pod: PodRecord, _ ports: [JSONValue], _ address: (NodeID) -> SocketAddress?) -> JSONMembers
    {
        var members: JSONMembers = .pairs(["pod": .string(pod.name), "ports": .array(ports)])
        if let node = pod.node.flatMap(address) { members.text("node", node.description) }
        members.flag("hostNetwork", pod.spec.hostNetwork)
        return members
    }

    // MARK: - Codec

    func encodeServices(into writer: inout ByteWriter) {
        writer.count(serviceTable.count)
        for record in services {
            record.spec.encode(into: &writer)
            writer.varint(record.uid)
            writer.natural(record.number)
            writer.varint(record.seconds)
        }
    }

    mutating func decodeServices(from reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SchedulingLimits.services, itemBytes: 6)) {
            let record = ServiceRecord(
                spec: try ServiceSpec(decoding: &reader), uid: try reader.varint(),
                number: try reader.natural(max: 1 << 22), seconds: try reader.varint())
            serviceTable[record.spec.name] = record
        }
    }
}

extension ServiceSpec {
    fileprivate var isComplete: Bool {
        guard (1...Limits.nameBytes).contains(name.utf8.count), ports.count <= SchedulingLimits.servicePorts else {
            return false
        }
        return switch kind {
        case .balanced: !selector.isEmpty && !ports.isEmpty
        case .headless: !selector.isEmpty && ports.allSatisfy { $0.nodePort == nil }
        case .external(let name): !name.isEmpty && selector.isEmpty && ports.isEmpty
        }
    }

    func encode(into writer: inout ByteWriter) {
        writer.string(name)
        writer.stringMap(selector)
        // The first format had no kind, because all Services were balanced and had at least one port. So a port count
        // of 0 is free to mean that the kind and the real port count follow.
        if kind != .balanced || ports.isEmpty {
            writer.count(0)
            kind.encode(into: &writer)
        }
        writer.count(ports.count)
        for port in ports {
            writer.optionalString(port.name)
            writer.u16(port.port)
            switch port.target {
            case .number(let number):
                writer.u8(0)
                writer.u16(number)
            case .name(let name):
                writer.u8(1)
                writer.string(name)
            }
            writer.optional(port.nodePort) { $0.u16($1) }
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            name: try reader.string(max: .nameBytes),
            selector: try reader.stringMap(maxCount: .labels, keyBytes: .keyBytes, valueBytes: .keyBytes), ports: [])
        var count = try reader.count(max: .ports, itemBytes: 6)
        if count == 0 {
            kind = try Kind(decoding: &reader)
            count = try reader.count(max: .ports, itemBytes: 6)
        }
        for _ in 0..<count {
            let name = try reader.optionalString(max: .nameBytes)
            let port = try reader.u16()
            let at = reader.position
            let target: Port.Target
            switch try reader.u8() {
            case 0: target = .number(try reader.u16())
            case 1: target = .name(try reader.string(max: .nameBytes))
            default: throw .invalid(at: at, what: "port of a Service")
            }
            let nodePort = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.u16() }
            ports.append(Port(name: name, port: port, target: target, nodePort: nodePort))
        }
    }
}

extension ServiceSpec.Kind {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .balanced: writer.u8(0)
        case .headless(let listsUnready):
            writer.u8(1)
            writer.bool(listsUnready)
        case .external(let name):
            writer.u8(2)
            writer.string(name)
        }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .balanced
        case 1: self = .headless(listsUnready: try reader.bool())
        case 2: self = .external(try reader.string(max: .nameBytes))
        default: throw .invalid(at: at, what: "kind of a Service")
        }
    }
}
