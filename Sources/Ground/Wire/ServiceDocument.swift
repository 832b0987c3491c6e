// Converts the specification of a Service to the form of Kubernetes, for `get`, `describe` and `expand`.
import Model

extension ServiceSpec {
    /// The `spec` of a Service. `address` is the one that the cluster has given to the Service.
    public func document(address: String? = nil) -> JSONValue {
        var members = [JSONValue.Member("type", ports.contains { $0.nodePort != nil } ? "NodePort" : "ClusterIP")]
        switch kind {
        case .external(let name): return ["type": "ExternalName", "externalName": .string(name)]
        case .balanced: if let address { members.append(.init("clusterIP", .string(address))) }
        case .headless(let listsUnready):
            members.append(.init("clusterIP", "None"))
            if listsUnready { members.append(.init("publishNotReadyAddresses", true)) }
        }
        members.append(.init("selector", JSONValue(selector)))
        if !ports.isEmpty { members.append(.init("ports", .array(ports.map(\.document)))) }
        return .object(members)
    }
}

extension ServiceSpec.Port {
    fileprivate var document: JSONValue {
        var members: [JSONValue.Member] = []
        if let name { members.append(.init("name", .string(name))) }
        members.append(.init("port", JSONValue(port)))
        switch target {
        case .number(let number): members.append(.init("targetPort", JSONValue(number)))
        case .name(let name): members.append(.init("targetPort", .string(name)))
        }
        if let nodePort, nodePort > 0 { members.append(.init("nodePort", JSONValue(nodePort))) }
        return .object(members)
    }
}
