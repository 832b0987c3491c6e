// The flows of pods and Services in `coterie describe`.
import Client
import CommandKit
import Model
import Wire

struct FlowRows {
    private let document: JSONValue

    /// Asks all nodes. A description that cannot get the flows goes without them.
    nonisolated(nonsending) static func ask(_ client: ClusterClient) async -> FlowRows {
        FlowRows(document: (try? await client.query(.flows(.cluster), deadline: .seconds(4))) ?? .null)
    }

    /// Adds `flows` to the document of a pod or Service. It is null if the counts are unknown.
    func adding(to object: JSONValue, kind: String, name: String) -> JSONValue {
        let node: JSONValue = object["spec"]?["nodeName"] ?? .null
        guard !document.isNull, !document.list("unknown").contains(node) else { return object.adding("flows", .null) }
        let own: [JSONValue] = document.list("items").filter {
            $0["object"]?["kind"]?.stringValue == kind && $0["object"]?["name"]?.stringValue == name
        }
        return object.adding("flows", .array(own))
    }

    /// Empty if the object has no flows.
    static func text(of object: JSONValue) -> String {
        let flows: [JSONValue] = object.list("flows")
        guard let first = flows.first else { return "" }
        let place: String = first["object"]?["kind"] == "Service" ? "node" : "container"
        var table = Table(
            "FLOW", place.uppercased(), "UNIT", "TAKEN", "DELIVERED", "FILTERED", "FAILED", "WAITING", "LAST ERROR")
        for flow in flows {
            let unread: String = flow.int("unreadBytes") > 0 ? " + \(flow.int("unreadBytes")) bytes" : ""
            table.add(
                ["name", place, "unit", "taken", "delivered", "filtered", "failed"].map { flow.cell($0) }
                    + [flow.cell("waiting") + unread, flow["blocker"]?.stringValue ?? flow.cell("lastError")])
        }
        return "\n" + table.text()
    }
}
