// Tells relays which of their far pods the cluster has given up. A dead host closes none of its connections.
import Membership
import Model
import Scheduling
import Wire

extension NodeCore {
    /// The addresses of the nodes that are down or out of reach, each with the pods that still wait for that node. Any
    /// other pod that ran there has been given up.
    public var downNodes: [SocketAddress: [String]] {
        let members: [Member] = membership.members
        // A node that was reset returns as another member at the same address.
        let present = Set(members.filter { $0.state.isPresent && !isOutOfReach($0.id) }.map(\.address))
        var nodes: [SocketAddress: [String]] = [:]
        for member in members where !present.contains(member.address) {
            nodes[member.address, default: []] += state.scheduling.pods(on: member.id).map(\.name)
        }
        return nodes
    }

    private func isOutOfReach(_ id: NodeID) -> Bool { fitness.verdict.hasBadLink(between: options.id, and: id) }

    /// Adds ``downNodes`` and the size of segments to the list of Services, which the Service proxy follows.
    func addingNodeFaults(to list: JSONValue) -> JSONValue {
        var members: JSONMembers = list.objectValue ?? []
        let nodes = downNodes.map { (address: $0.key.description, pods: $0.value) }.sorted { $0.address < $1.address }
        members.items("downNodes", nodes.map { ["node": .string($0.address), "pods": .strings($0.pods)] })
        members.flag("smallSegments", !fitness.verdict.narrowLinks.isEmpty)
        return .object(members)
    }
}
