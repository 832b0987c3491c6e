// Warns a user who applies Services if pods on some nodes cannot use them.
import Client
import Manifests
import Wire

extension ClusterAPI {
    /// The text of the warning. Nil if there is no Service among the objects, or every live node has nftables.
    func serviceWarning(for objects: [ManifestObject]) async -> String? {
        guard objects.contains(where: { $0.kind == "Service" }), let members = try? await client.query(.members)
        else { return nil }
        let names: [String] = (members["members"]?.arrayValue ?? [])
            .filter { $0["lacksNftables"] == true && $0["state"] == "alive" }.compactMap { $0["name"]?.stringValue }
        guard !names.isEmpty else { return nil }
        let shown: String = names.prefix(5).joined(separator: ", ") + (names.count > 5 ? ", …" : "")
        return "pods on \(shown) cannot use Services, because nftables is missing "
            + "(there: apt install nftables; then restart these pods)"
    }
}
