// Converts the specification of a Service to the form of Kubernetes, for `get`, `describe` and `expand`.
import Model

extension ServiceSpec {
    /// The `spec` of a Service. `address` is the one that the cluster has given to the Service.
    public func document(address: String? = nil) -> JSONValue {
        var members: JSONMembers = .pairs(["type": ports.contains { $0.nodePort != nil } ? "NodePort" : "ClusterIP"])
        switch kind {
        case .external(let name): return ["type": "ExternalName", "externalName": .string(name)]
        case .balanced: members.text("clusterIP", address)
        case .headless(let listsUnready):
            members.text("clusterIP", "None")
            members.flag("publishNotReadyAddresses", listsUnready)
        }
        members.value("selector", JSONValue(selector))
        members.items("ports", ports.map(\.document))
        return .object(members)
    }
}

extension ServiceSpec.Port {
    fileprivate var document: JSONValue {
        var members: JSONMembers = []
        members.text("name", name)
        members.value("port", JSONValue(port))
        switch target {
        case .number(let number): members.value("targetPort", JSONValue(number))
        case .name(let name): members.text("targetPort", name)
        }
        if let nodePort, nodePort > 0 { members.value("nodePort", JSONValue(nodePort)) }
        return .object(members)
    }
}
