// ConfigMaps and Secrets on the command line.
import CommandKit
import Manifests
import Model
import Wire

enum ConfigRows {
    private static func keys(_ object: JSONValue) -> [String] {
        ["data", "binaryData"].flatMap { object[$0]?.objectValue ?? [] }.map(\.key)
    }
    private static func users(_ object: JSONValue) -> String {
        let users = (object["status"]?.list("usedBy") ?? []).compactMap(\.stringValue)
        return users.isEmpty ? "-" : users.joined(separator: ",")
    }
    private static func age(_ object: JSONValue) -> String {
        object["metadata"]?["creationTimestamp"]?.stringValue.flatMap(ago) ?? "-"
    }

    static func table(_ objects: [JSONValue]) -> String {
        var table = Table("NAME", "KEYS", "USED BY", "AGE")
        for object in objects {
            table.add(object["metadata"]?.string("name") ?? "", "\(keys(object).count)", users(object), age(object))
        }
        return table.text()
    }

    /// The description for `coterie describe`.
    static func text(_ object: JSONValue) -> String {
        var table = Table("name", object["metadata"]?.string("name") ?? "")
        table.add("keys", keys(object).isEmpty ? "-" : keys(object).joined(separator: ", "))
        table.add("used by", users(object))
        table.add("age", age(object))
        return table.text()
    }
}

extension ManifestSet {
    /// Warns about ConfigMaps and Secrets that the manifests refer to but do not contain. The cluster will refuse the
    /// manifests unless it has those objects.
    func noteMissing() {
        for object in missing {
            writeError("coterie: not in the files: \(object). Give its file with another -f, unless the cluster has it")
        }
    }
}
