// The verdict in words, for `status`, pods that wait, and refused requests.
import Membership
import Model

extension NodeVerdict {
    private static let namedLinks: Int = 3
    package static let recoveringText: String =
        "its fault may return, so it must work for up to three minutes before it gets new pods"

    /// The text that follows "node NAME is unhealthy:" for a node that is unfit or marked.
    func reason(for member: GossipMember, name: (NodeID) -> String) -> String {
        switch unfit[member.id] {
        case .disk(let ailment): ailment.text
        case .link: "\(linkText(of: member.id, name: name)) (TCP port \(member.address.port))"
        case .catchingUp: "it is catching up with the log"
        case nil where recovering.contains(member.id): NodeVerdict.recoveringText
        case .stalled where lossyLinks.contains(where: { $0.touches(member.id) }):
            "its link loses too many packets for the log"
        case .stalled, nil: member.unreachedText
        }
    }

    /// Names both ends of the node's bad links.
    func linkText(of id: NodeID, name: (NodeID) -> String) -> String {
        let links: [Link] = badLinks.filter { $0.touches(id) }
        let what: String =
            links.allSatisfy { $0.kind == .noData } ? "even packets of 1,064 bytes are dropped" : "connections fail"
        return "\(what) \(NodeVerdict.ends(of: links, name: name))"
    }

    /// For example, "between a and b, from c to a".
    static func ends(of links: [Link], name: (NodeID) -> String) -> String {
        let directions: Set<[NodeID]> = Set(links.map { [$0.from, $0.to] })
        let texts: [String] = Set<String>(
            links.map { link in
                let (from, to): (String, String) = (name(link.from), name(link.to))
                return directions.contains([link.to, link.from])
                    ? "between \(min(from, to)) and \(max(from, to))" : "from \(from) to \(to)"
            }
        ).sorted()
        return texts.prefix(namedLinks).joined(separator: ", ")
            + (texts.count > namedLinks ? ", and on more links" : "")
    }
}
