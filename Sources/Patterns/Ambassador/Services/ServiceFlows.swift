// Counts the connections to each port of each Service that begin on this node, and reports the counts regularly.
import EventLoop
import Model
import PatternKit
import Protocol
import Wire

final class ServiceFlows {
    private let timer: LoopTimer
    /// The Service of each cluster IP, and of each pod address of a headless Service.
    private var names: [String: String] = [:]
    private var counters: [String: [UInt16: FlowCounter]] = [:]

    init(loop: EventLoop, report: @escaping (_ service: String, FlowAccount) -> Void) {
        timer = LoopTimer(loop: loop)
        timer.start(every: FlowAccount.interval) { [weak self] in
            for (service, ports) in self?.counters ?? [:] {
                for counter in ports.values { report(service, counter.account) }
            }
        }
    }

    /// Takes the list of Services, and forgets those that are gone.
    func follow(_ document: JSONValue) {
        names = [:]
        var all: Set<String> = []
        for item in document["items"]?.arrayValue ?? [] {
            guard let name = item["metadata"]?["name"]?.stringValue, let own = item["spec"]?["clusterIP"]?.stringValue
            else { continue }
            let pods: [JSONValue] = item["status"]?["addresses"]?.arrayValue ?? []
            for address in own == "None" ? pods.compactMap({ $0["address"]?.stringValue }) : [own] {
                names[address] = name
            }
            all.insert(name)
        }
        counters = counters.filter { all.contains($0.key) }
    }

    func counter(of address: String, _ port: UInt16) -> FlowCounter? {
        guard let name = names[address] else { return nil }
        if let known = counters[name]?[port] { return known }
        let counter = FlowCounter("port \(port)", unit: "connections")
        counters[name, default: [:]][port] = counter
        return counter
    }

    func close() { timer.close() }
}
