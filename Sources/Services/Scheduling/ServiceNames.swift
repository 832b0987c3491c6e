// The names and addresses under which pods find Services, and the individual pods of headless Services. Every node
// derives the same names and addresses from the records of Services and pods, so they need not be replicated.
import Model
import Wire

/// A pod that other pods can connect to directly, by its address. That is a pod of a headless Service, or a pod that
/// has an address in the pod network and is selected by any Service.
struct AddressedPod {
    var record: PodRecord
    var address: String
    /// The pod's ports that other pods can reach: the target ports of its Services, and with a headless Service also
    /// the ports that its containers declare. All other ports of the pod's localhost stay private.
    var ports: [UInt16]
}

/// The Services as the pods of a node see them.
public struct ServiceNames: Sendable {
    public var services: [ServiceSpec] = []
    /// The names whose addresses the cluster knows. Names that seldom change come first.
    public var known: [ServiceName] = []
    /// The Services that stand for hosts outside the cluster, whose addresses each node has to look up.
    public var external: [(service: String, host: String)] = []

    public init() {}
}

extension SchedulingMachine {
    /// All pods that are reachable by address, oldest first. A pod without an address of its own gets one from the
    /// range of the Services. That address is derived from the pod's name, so that the next pod of that name has it
    /// too. If two names give the same address, the younger pod takes the next free one.
    var addressedPods: [AddressedPod] {
        let all = serviceTable.values.map(\.spec).filter { $0.isHeadless || podNetwork != nil }
        guard !all.isEmpty else { return [] }
        let numbers = ServiceAddress.podNumbers
        var taken: Set<Int> = []
        let pods = podTable.values.lazy.map(\.record).compactMap { pod -> (pod: PodRecord, services: [ServiceSpec])? in
            let services = all.filter { ($0.isHeadless || pod.address != nil) && $0.selects(pod.spec) }
            return services.isEmpty ? nil : (pod, services)
        }
        return pods.sorted { $0.pod.uid < $1.pod.uid }.map { pod, services in
            var ports = Set(services.flatMap(\.ports).compactMap { pod.spec.port($0.target) })
            if services.contains(where: \.isHeadless) {
                ports.formUnion(pod.spec.allContainers.flatMap(\.ports).map(\.port))
            }
            if let own = pod.address {
                return AddressedPod(record: pod, address: own.addressText, ports: ports.sorted())
            }
            var place = Int(CRC32C.checksum(pod.name.utf8)) % numbers.count
            while !taken.insert(place).inserted { place = (place + 1) % numbers.count }
            return AddressedPod(
                record: pod, address: ServiceAddress.text(numbers.lowerBound + place), ports: ports.sorted())
        }
    }

    public var serviceNames: ServiceNames {
        var names = ServiceNames()
        let records = services
        let pods = records.contains(where: \.spec.isHeadless) ? addressedPods : []
        var ofPods: [ServiceName] = []
        var ofReadyPods: [ServiceName] = []
        var aliases: [(service: String, host: String)] = []
        for record in records {
            let service = record.spec
            names.services.append(service)
            switch service.kind {
            case .balanced: names.known.append(ServiceName(address: record.address, object: service.name))
            case .external(let host): aliases.append((service.name, host))
            case .headless(let listsUnready):
                for pod in pods where service.selects(pod.record.spec) {
                    ofPods.append(ServiceName(address: pod.address, object: service.name, pod: pod.record.spec))
                    if pod.record.serves || listsUnready && !pod.record.status.phase.isTerminal {
                        ofReadyPods.append(ServiceName(address: pod.address, object: service.name))
                    }
                }
            }
        }
        names.known += ofPods + ofReadyPods
        for alias in aliases {
            if alias.host.hasSuffix(".svc.cluster.local") {
                let targets = names.known.filter { $0.fullName == alias.host }
                names.known += targets.map { ServiceName(address: $0.address, object: alias.service) }
            } else {
                names.external.append(alias)
            }
        }
        return names
    }
}

extension PodSpec {
    /// The number of a Service's target port in this pod. Nil if the pod has no port of that name.
    func port(_ target: ServiceSpec.Port.Target) -> UInt16? {
        switch target {
        case .number(let number): number
        case .name(let name): allContainers.lazy.flatMap(\.ports).first { $0.name == name }?.port
        }
    }
}
