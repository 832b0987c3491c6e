// PersistentVolumeClaims on the command line.
import Client
import CommandKit
import Manifests
import Model
import Wire

enum VolumeClaimRows {
    private static func place(_ claim: JSONValue) -> String { claim["status"]?["nodeName"]?.stringValue ?? "-" }
    private static func size(_ claim: JSONValue) -> String { claim["status"]?["capacity"]?.string("storage") ?? "" }
    private static func access(_ claim: JSONValue) -> String {
        (claim["spec"]?.list("accessModes") ?? []).compactMap(\.stringValue).joined(separator: ",")
    }
    private static func users(_ claim: JSONValue) -> String {
        let pods = (claim["status"]?.list("usedBy") ?? []).compactMap(\.stringValue)
        return pods.isEmpty ? "-" : pods.joined(separator: ",")
    }
    private static func age(_ claim: JSONValue) -> String {
        claim["metadata"]?["creationTimestamp"]?.stringValue.flatMap(ago) ?? "-"
    }

    static func table(_ claims: [JSONValue]) -> String {
        var table = Table("NAME", "STATUS", "NODE", "SIZE", "ACCESS", "USED BY", "AGE")
        for claim in claims {
            table.add(
                claim["metadata"]?.string("name") ?? "", claim["status"]?.string("phase") ?? "", place(claim),
                size(claim), access(claim), users(claim), age(claim))
        }
        return table.text()
    }

    /// The description for `coterie describe`.
    static func text(_ claim: JSONValue) -> String {
        let phase = claim["status"]?.string("phase") ?? ""
        var table = Table("name", claim["metadata"]?.string("name") ?? "")
        table.add("status", phase)
        switch phase {
        case "Pending":
            let message: String? = claim["status"]?["message"]?.stringValue
            table.add("why", message ?? "no pod has used the claim yet: the first one decides on the node")
        case "Lost": table.add("why", "the node that has the data was removed from the cluster")
        default: break
        }
        table.add("node", place(claim))
        table.add("size", size(claim))
        table.add("access", access(claim))
        table.add("used by", users(claim))
        table.add("age", age(claim))
        return table.text()
    }
}

extension [ManifestObject] {
    var volumeClaims: [VolumeClaimSpec] {
        compactMap { if case .volumeClaim(let spec) = $0 { spec } else { nil } }
    }
}
