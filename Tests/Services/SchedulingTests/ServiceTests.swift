import Model
import Testing
import Wire

@testable import Scheduling

struct ServiceTests {
    private var machine = SchedulingMachine()
    private var index: UInt64 = 0

    private mutating func apply(_ command: SchedulingCommand) -> SchedulingResult {
        index += 1
        return machine.apply(command, index: index, now: index)
    }

    private func service(_ name: String, nodePort: UInt16? = nil) -> ServiceSpec {
        ServiceSpec(
            name: name, selector: ["app": name], ports: [.init(port: 80, target: .name("http"), nodePort: nodePort)])
    }

    @Test mutating func eachServiceHasAnAddressThatItKeeps() {
        for name in ["a", "b", "c"] {
            guard case .created = apply(.applyService(service(name), seconds: 0)) else {
                return #expect(Bool(false), "\(name) was not created")
            }
        }
        #expect(machine.services.map(\.address) == ["127.64.0.1", "127.64.0.2", "127.64.0.3"])
        #expect(apply(.deleteService("a")) == .done)
        #expect(apply(.deleteService("a")) == .notFound("Service a"))
        _ = apply(.applyService(service("d"), seconds: 0))
        #expect(machine.services.map(\.address) == ["127.64.0.2", "127.64.0.3", "127.64.0.1"])
        #expect(apply(.applyService(service("b"), seconds: 9)) == .unchanged)
        #expect(ServiceAddress.text(256) == "127.64.1.0")
        #expect(ServiceAddress.text(65_536) == "127.65.0.0")
    }

    @Test mutating func portsOfNodesAreChosenOnceAndBelongToOneService() {
        _ = apply(.applyService(service("a", nodePort: 0), seconds: 0))
        _ = apply(.applyService(service("b", nodePort: 0), seconds: 0))
        #expect(machine.services.map { $0.spec.ports[0].nodePort } == [30_000, 30_001])
        #expect(apply(.applyService(service("a", nodePort: 0), seconds: 0)) == .unchanged)
        #expect(apply(.applyService(service("c", nodePort: 30_001), seconds: 0)).error?.code == .conflict)
    }

    @Test mutating func readyPodsWithTheLabelsAreItsEndpoints() throws {
        _ = apply(.applyService(service("web"), seconds: 0))
        let container = ContainerSpec(name: "c", image: "x", ports: [ContainerPort(name: "http", port: 8_080)])
        let pods = ["one", "two", "other"].map { name in
            PodSpec(name: name, labels: ["app": name == "other" ? "db" : "web"], containers: [container])
        }
        guard case .created(let uids) = apply(.createPods(pods, owner: nil)) else {
            Issue.record("the pods were not created")
            return
        }
        let node = NodeID(high: 1, low: 1)
        _ = apply(
            .bind(zip(pods, uids).map { PodBinding(name: $0.name, uid: $1, node: node, generation: 1) }))
        var status = PodStatus(phase: .running)
        status.containers = [ContainerStatus(name: "c", state: .running, ready: true)]
        for (pod, uid) in zip(pods, uids) where pod.name != "two" {
            _ = apply(.report([PodReport(name: pod.name, uid: uid, generation: 1, node: node, status: status)]))
        }
        let document = try #require(machine.serviceDocument("web"))
        #expect(document["status"]?["endpoints"] == [["pod": "one", "ports": [8_080]]])
    }

    @Test mutating func aNodeThatIsGivenUpGetsTrafficOnlyAsALastResort() {
        addHeadless(["a", "b"], listsUnready: false)
        _ = apply(
            .applyService(ServiceSpec(name: "any", selector: ["app": "db"], ports: service("").ports), seconds: 0))
        let nodes = [NodeID(high: 1, low: 1), NodeID(high: 2, low: 1)]
        let status = PodStatus(phase: .running, containers: [ContainerStatus(name: "c", state: .running, ready: true)])
        for (pod, node) in zip(machine.pods, nodes) {
            _ = apply(.bind([PodBinding(name: pod.name, uid: pod.uid, node: node, generation: 1)]))
            _ = apply(.report([pod.report(by: node, status: status, gone: false)]))
        }
        for (node, expected) in zip(nodes, [["b"], ["a", "b"]]) {
            _ = apply(.mark(node, .unreached, true))
            let endpoints = ["any", "db"].map { machine.serviceDocument($0)?["status"]?["endpoints"]?.arrayValue ?? [] }
            #expect(endpoints[0].compactMap { $0["pod"]?.stringValue } == expected && endpoints[1].count == 2)
        }
    }

    @Test func aServiceLeadsToPodsOfItsOwnNamespaceOnly() {
        var pod = PodSpec(name: "web", labels: ["app": "web"], containers: [])
        #expect(service("web").selects(pod))
        pod.labels[PodSpec.namespaceLabel] = "staging"
        #expect(!service("web").selects(pod))
    }

    private mutating func addHeadless(_ names: [String], listsUnready: Bool) {
        let spec = ServiceSpec(
            name: "db", selector: ["app": "db"], ports: [], kind: .headless(listsUnready: listsUnready))
        _ = apply(.applyService(spec, seconds: 0))
        let pods = names.map {
            PodSpec(name: $0, labels: spec.selector, containers: [ContainerSpec(name: "c", image: "x")])
        }
        _ = apply(.createPods(pods, owner: nil))
    }

    @Test(arguments: [false, true]) mutating func aPodThatIsNotReadyHasItsNameButIsListedOnDemandOnly(
        listsUnready: Bool
    ) {
        addHeadless(["one"], listsUnready: listsUnready)
        #expect(machine.serviceNames.known.map(\.name) == (listsUnready ? ["one.db", "db"] : ["one.db"]))
    }

    @Test mutating func ofTwoPodsWhoseNamesGiveOneAddressTheOlderKeepsIt() throws {
        var seen: [Int: String] = [:]
        var pair: [String] = []
        for name in (0...).lazy.map({ "db-\($0)" }) {
            guard
                let other = seen.updateValue(
                    name, forKey: Int(CRC32C.checksum(name.utf8)) % ServiceAddress.podNumbers.count)
            else { continue }
            pair = [name, other]
            break
        }
        addHeadless([pair[0]], listsUnready: false)
        let older = try #require(machine.serviceNames.known.first)
        addHeadless([pair[1]], listsUnready: false)
        #expect(machine.serviceNames.known.contains(older))
        #expect(Set(machine.serviceNames.known.map(\.address)).count == 2)
    }

    @Test mutating func anExternalNameIsAnotherServiceOrAHostToLookUp() {
        _ = apply(.applyService(service("web.shop"), seconds: 0))
        for (name, host) in [("near", "web.shop.svc.cluster.local"), ("far", "example.com")] {
            _ = apply(
                .applyService(ServiceSpec(name: name, selector: [:], ports: [], kind: .external(host)), seconds: 0))
        }
        #expect(machine.serviceNames.known.last == ServiceName(address: "127.64.0.1", object: "near"))
        #expect(machine.serviceNames.external.map { [$0.service, $0.host] } == [["far", "example.com"]])
    }

    @Test mutating func aSnapshotKeepsServicesAndImages() throws {
        _ = apply(.applyService(service("a", nodePort: 0), seconds: 5))
        addHeadless(["one"], listsUnready: true)
        _ = apply(
            .applyService(ServiceSpec(name: "far", selector: [:], ports: [], kind: .external("x.org")), seconds: 0))
        #expect(machine.services.count == 3)
        let digest = try #require(ContentDigest("sha256:" + String(repeating: "ab", count: 32)))
        let image = ImageRecord(name: "docker.io/library/x:1", manifest: digest, bytes: 7, seconds: 8)
        #expect(apply(.nameImage(image)) == .done)
        #expect(apply(.nameImage(image)) == .unchanged)
        var writer = ByteWriter()
        machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        let copy = try SchedulingMachine(decoding: &reader)
        #expect(copy.services == machine.services && copy.images == [image])
        #expect(apply(.removeImage(image.name)) == .done)
        #expect(machine.image(named: image.name) == nil)
    }
}
