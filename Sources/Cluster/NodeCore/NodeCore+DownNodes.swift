// Tells relays which of their far pods the cluster has given up. A dead host closes none of its connections.
import Membership
import Model
import Scheduling
import Wire

extension NodeCore {
    /// The addresses of the nodes that are down or out of reach, each with the pods that still wait for that node. Any
    /// other pod that ran there has been given up.
    public var downNodes: [SocketAddress: [String]] {
        let members: [GossipMember] = membership.members
        // A node that was reset returns as another member at the same address.
        let present = Set(members.filter { $0.state.isPresent && !isOutOfReach($0.id) }.map(\.address))
        var nodes: [SocketAddress: [String]] = [:]
        for member in members where !present.contains(member.address) {
            nodes[member.address, default: []] += state.scheduling.pods(on: member.id).map(\.name)
        }
        return nodes
    }

    /// Why this node cannot relay a client to the pod's node; nil if it can try.
    public func relayRefusal(toPod pod: String) -> CoterieError? {
        guard let node = podNode(pod),
            fitness.verdict.badLinks.contains(where: { $0.from == options.id && $0.to == node })
        else { return nil }
        return CoterieError(
            .unavailable, "node \(options.name) cannot connect to node \(displayName(node)), which runs the pod \(pod)",
            hint: "give --address with a node that can, and see: coterie status")
    }

    private func isOutOfReach(_ id: NodeID) -> Bool { fitness.verdict.hasBadLink(between: options.id, and: id) }

    /// Adds ``downNodes`` and the size of segments to the list of Services, which the Service proxy follows.
    package func addingNodeFaults(to list: JSONValue) -> JSONValue {
        var members: JSONMembers = list.objectValue ?? []
        let nodes = downNodes.map { (address: $0.key.description, pods: $0.value) }.sorted { $0.address < $1.address }
        members.items("downNodes", nodes.map { ["node": .string($0.address), "pods": .strings($0.pods)] })
        if !nodes.isEmpty {
            // A tunnel names its client by the pod's address, which a pod keeps when it moves.
            let places: [JSONValue] = membership.members.sorted { $0.id < $1.id }.map { member in
                let addresses: [String] = state.scheduling.pods(on: member.id).compactMap { $0.address?.description }
                return ["node": .string(member.address.description), "addresses": .strings(addresses)]
            }
            members.items("podAddresses", places)
        }
        members.flag("smallSegments", !fitness.verdict.narrowLinks.isEmpty)
        return .object(members)
    }
}
