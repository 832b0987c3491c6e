// Remembers which pods with a log sidecar each node ran when it was last alive. If the node crashes, the replicated
// state soon has only their replacements, but the lines that they had not shipped are still on that node's disk.
import Membership
import Model
import NodeCore
import Scheduling

extension PodSpec {
    public var hasLogSidecar: Bool {
        allContainers.contains { container in
            let words: [String] = container.command + container.arguments
            return words.dropFirst().first == "sidecar" && words[0].split(separator: "/").last == "coterie"
        }
    }
}

public struct LogShippers: Sendable {
    private(set) var pods: [NodeID: [PodRecord]] = [:]

    public init() {}

    public mutating func follow(_ core: NodeCore) {
        var next: [NodeID: [PodRecord]] = [:]
        for member in core.membership.members where member.state != .left {
            next[member.id] =
                member.state == .alive
                ? core.state.scheduling.pods(on: member.id).filter {
                    $0.status.phase == .running && $0.spec.hasLogSidecar
                } : pods[member.id]
        }
        pods = next
    }
}
