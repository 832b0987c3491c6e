// The names and addresses under which pods find Services, and the single pods of headless Services. All of this follows from the records
// of Services and pods, so every node computes the same, and nothing of it is in the log.
import Model
import Wire

/// A pod of at least one headless Service.
struct AddressedPod {
    var record: PodRecord
    var address: String
    /// The ports that the pod or its headless Services name. All other ports of the pod's localhost stay its own.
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
    /// The oldest pod comes first. An address follows from the name of its pod, so that the next pod of that name has it too. If two names
    /// give the same address, the younger pod takes the next free one.
    var addressedPods: [AddressedPod] {
        let headless = serviceTable.values.map(\.spec).filter(\.isHeadless)
        guard !headless.isEmpty else { return [] }
        let numbers = ServiceAddress.podNumbers
        var taken: Set<Int> = []
        let pods = podTable.values.lazy.map(\.record).filter { pod in headless.contains { $0.selects(pod.spec) } }
        return pods.sorted { $0.uid < $1.uid }.map { pod in
            var place = Int(CRC32C.checksum(pod.name.utf8)) % numbers.count
            while !taken.insert(place).inserted { place = (place + 1) % numbers.count }
            var ports = Set(pod.spec.allContainers.flatMap(\.ports).map(\.port))
            for service in headless where service.selects(pod.spec) {
                for case .number(let port) in service.ports.map(\.target) { ports.insert(port) }
            }
            return AddressedPod(
                record: pod, address: ServiceAddress.text(numbers.lowerBound + place), ports: ports.sorted())
        }
    }

    public var serviceNames: ServiceNames {
        var names = ServiceNames()
        let (records, pods) = (services, addressedPods)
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
                    if pod.record.isReady || listsUnready && !pod.record.status.phase.isTerminal {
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
