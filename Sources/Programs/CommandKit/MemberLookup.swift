// Finds the member that a command names.
import Client
import Model
import Wire

extension ClusterClient {
    /// How long a node that has just started may take to hear of the other members by gossip.
    private static let joinTime: TimeSpan = .seconds(3)

    /// The entry of `coterie members` with this name or id.
    nonisolated(nonsending) package func member(_ name: String) async throws(CoterieError) -> JSONValue {
        let end: MonotonicTime = loop.now + ClusterClient.joinTime
        var hasWaited: Bool = false
        while true {
            let members: [JSONValue] = try await query(.members).list("members")
            // A host that was reset rejoins under the name of its former node, so prefer a live member.
            let named: [JSONValue] = members.filter { $0.string("name") == name || $0.string("id") == name }
            if let member = named.first(where: { $0["state"] == "alive" || $0["state"] == "suspect" }) ?? named.first {
                return member
            }
            let status: JSONValue = try await query(.status)
            let configured: [JSONValue] = status.list("voters") + status.list("learners")
            let knowsAll: Bool = configured.allSatisfy { node in members.contains { $0["name"] == node } }
            guard !knowsAll, loop.now < end else {
                throw CoterieError(.notFound, "there is no member \(name)", hint: "see: coterie members")
            }
            if !hasWaited { writeError("coterie: waiting until the node has heard of all members") }
            hasWaited = true
            await loop.sleep(.milliseconds(100))
        }
    }
}
