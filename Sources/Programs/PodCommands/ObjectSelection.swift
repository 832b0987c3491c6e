// The objects that `delete` and `wait` are given: by name, or by kind and labels.
import API
import Client
import CommandKit
import Manifests
import Model
import Wire

struct ObjectSelection: Sendable {
    private var named: [ObjectName] = []
    private var labelled: (kind: String, selector: LabelSelector)?
    private let namespace: Namespace?

    /// - Parameter words: `KIND NAME…` or `KIND/NAME…`; with a selector, `KIND`.
    init(_ words: [String], selector: String?, namespace: Namespace?, among kinds: [String], for command: String)
        throws(CoterieError)
    {
        self.namespace = namespace
        if let selector {
            guard words.count == 1, !words[0].contains("/") else {
                throw CoterieError(.badInput, "\(command) -l: one KIND is needed, without names", hint: "such as pods")
            }
            labelled = (try KindName.parse(words[0], among: ["Pod"] + KindName.workloads), try LabelSelector(selector))
            return
        }
        let isPaired: Bool = words.count == 1 || words.first?.contains("/") == true
        for object in words.isEmpty ? [[]] : isPaired ? words.map({ [$0] }) : words.dropFirst().map({ [words[0], $0] })
        {
            let (kind, name) = try KindName.object(object, among: kinds, for: command)
            named.append(ObjectName(kind: kind, name: namespace.qualified(name, kind: kind)))
        }
    }

    /// Labels select within one namespace, as in kubectl: without `-n`, the default one.
    func objects(_ client: ClusterClient) async throws(CoterieError) -> [ObjectName] {
        guard let (kind, selector) = labelled else { return named }
        return try await client.query(kind == "Pod" ? .pods : .workloads(kind: kind)).list("items").filter { object in
            let labels: JSONValue? = GetCommand.labels(object)
            return selector.selects(labels)
                && (namespace?.contains(object, kind: kind) ?? (labels?[PodSpec.namespaceLabel] == nil))
        }.map { ObjectName(kind: kind, name: $0["metadata"]?.string("name") ?? "") }
    }
}
