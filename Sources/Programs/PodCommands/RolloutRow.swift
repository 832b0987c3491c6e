// One change of a workload with the verdict on its rollout, as the cluster describes it.
import CommandKit
import Wire

struct RolloutRow {
    let document: JSONValue

    var isComplete: Bool { document["verdict"] == "complete" }
    var isStalled: Bool { document["verdict"] == "stalled" }
    var hasFailed: Bool { document["verdict"] == "failed" }
    var reason: String { document.string("reason") }
    var advice: String? { document["advice"]?.stringValue }
    /// The ConfigMaps and Secrets that have changed since the last rollout that succeeded, such as `ConfigMap site`.
    var unprovenObjects: [String] { document.list("unprovenObjects").compactMap(\.stringValue) }

    /// Whether the rollout is open, and this object has started it or differs from what has last rolled out.
    func follows(_ object: String) -> Bool {
        !isComplete && (unprovenObjects.contains(object) || document.list("objects").contains(.string(object)))
    }

    /// The change, why it does not roll out, and what the pod that it names says now.
    var trouble: String {
        "change \(document.int("number")) (\(document.cell("summary"))): \(document.cell("reason"))"
            + (document["lastError"]?.stringValue == nil ? "" : "; \(document.cell("lastError"))")
            + (document["pod"]?.stringValue == nil ? "" : "; see: coterie logs \(document.cell("pod"))")
    }

    var verdict: String { document.string("verdict") + (reason.isEmpty ? "" : ": " + document.cell("reason")) }

    static func table(_ changes: [JSONValue]) -> String {
        var table = Table("CHANGE", "TIME", "CAUSE", "REVISION", "VERDICT", "DETAILS")
        for change in changes {
            let reason: String = change.string("reason")
            let details: [String] =
                change.list("fields").compactMap(\.stringValue) + (reason.isEmpty ? [] : ["(\(reason))"])
            table.add(
                change.cell("number"), change.cell("time"), change.cell("cause"), change.cell("revision"),
                change.cell("verdict"), details.first ?? "")
            for detail in details.dropFirst() { table.add("", "", "", "", "", detail) }
        }
        return table.text()
    }
}
