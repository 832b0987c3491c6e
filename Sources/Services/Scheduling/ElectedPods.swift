// Pods with an elector (the sidecar that takes part in a leader election): which of them leads, and which followers
// count as available although they are not ready.
import Model

/// Gives the name of the pod that holds an election; nil if no pod does.
public typealias ElectionHolders = (_ election: String) -> String?

extension PodSpec {
    private var elector: [String]? {
        allContainers.lazy.map { $0.command + $0.arguments }.first {
            $0.first?.split(separator: "/").last == "coterie" && $0.dropFirst().first == "elector"
        }
    }

    /// The containers that are ready only while their pod is the leader. The annotation `ready-only-as-leader` says
    /// whether that holds for all containers with a readiness probe. Without the annotation, it holds for those whose
    /// readiness probe connects to the elector's port.
    package var containersReadyOnlyAsLeader: Set<String> {
        let declared = annotations[PodSpec.readyOnlyAsLeaderAnnotation]
        let probed = containers.filter { $0.readinessProbe != nil }
        guard declared != "false", !probed.isEmpty, let elector else { return [] }
        let port = (elector.value(of: "--listen") ?? "4040").split(separator: ":").last.flatMap { UInt16($0) }
        return Set(probed.filter { declared == "true" || $0.readinessProbe?.action.asks(port) == true }.map(\.name))
    }

    var hasElector: Bool { elector != nil }
    var election: String? { elector?.value(of: "--election").map { expandReferences($0, [:]) } }

    public func leads(_ holders: ElectionHolders) -> Bool { election.flatMap(holders) == name }
}

extension Probe.Action {
    func asks(_ wanted: UInt16?) -> Bool {
        guard let wanted else { return false }
        switch self {
        case .http(_, let port, _): return port == wanted
        case .exec(let words):
            return words.contains { $0.split { !$0.isLetter && !$0.isNumber }.contains("\(wanted)") }
        case .tcp, .grpc: return false
        }
    }
}

extension PodRecord {
    /// Whether the pod runs, and is not ready only because it is not the leader.
    public var isStandby: Bool {
        guard !shouldStop, pendingUpdate == nil, status.phase == .running, !status.isReady else { return false }
        let waiting = spec.containersReadyOnlyAsLeader
        return !waiting.isEmpty
            && status.containers.allSatisfy {
                $0.ready || $0.isDoneInit || $0.state == .running && waiting.contains($0.name)
            }
    }
}
