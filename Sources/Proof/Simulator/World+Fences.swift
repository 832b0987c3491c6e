// Simulates fenced nodes (`NodeCore/HistoryFence.swift`). When a real node finds that its committed entries conflict
// with the cluster's, it writes a marker file, the fence, and stops taking part in the cluster. Simulated disks never
// lose synced data undetectably, so no such conflict arises here. Instead, the simulation kills a node and puts a fence
// on its disk. After its restart the node must be silent, and the other nodes must continue without it. Later an
// operator empties its data directory.
import Model
import NodeCore
import NodeDocuments
import Protocol
import Wire

extension World {
    func planFences() {
        guard settings.fences > 0 else { return }
        schedule(after: .seconds(1) + random(0..<500_000), .later { [weak self] in self?.fenceOne() })
    }

    private func fenceOne() {
        guard !isPeaceful, statistics.fences < settings.fences else { return }
        schedule(after: random(200_000..<1_000_000), .later { [weak self] in self?.fenceOne() })
        let possible = hosts.indices.filter { hosts[$0].isUp && !hosts[$0].isFenced && budget(for: $0).mayWipe }
        guard let i = possible.randomElement(using: &generator) else { return }
        note(32, UInt64(i), text: "fence \(i)")
        statistics.fences += 1
        crash(i, powered: chance(0.5))
        hosts[i].disks.promises.place(SimulatedStorage.fenceName, [1])
        hosts[i].isFenced = true
        schedule(after: random(5_000..<50_000), .start(i))
        schedule(after: random(300_000..<3_000_000), .later { [weak self] in self?.empty(i) })
    }

    private func empty(_ i: Int) {
        guard hosts[i].isFenced else { return }
        crash(i, powered: true)
        wipe(i)
        schedule(after: .milliseconds(50), .start(i))
    }
}

extension ClusterOracle {
    /// A fenced node tells clients nothing but its own status, other nodes nothing at all, and runs no pods.
    func checkSilence(_ effects: [NodeEffect], of host: SimulatedHost) throws {
        for effect in effects {
            switch effect {
            case .respondFromState(_, let query, let viewer):
                let document: JSONValue? = try? host.core?.document(query, for: viewer).get()
                if document?["node"]?["role"] == "fenced" { continue }
            case .assignments(let pods) where pods.isEmpty: continue
            case .respond(_, .failure), .localResult(_, .failure), .localReadReady(_, .some): continue
            case .log, .event, .changed, .withdraw, .stopped: continue
            default: break
            }
            throw Violation("node \(host.index) is fenced, and does this: \(effect)")
        }
    }
}
