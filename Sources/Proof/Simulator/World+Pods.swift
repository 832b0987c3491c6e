// Connects each node to its pods, and checks the rules that concern the pods of all nodes together.
import Model
import NodeCore
import PodCore
import Scheduling

extension World {
    /// The id of the linearizable reads by which a node renews the leases of its singleton pods (pods that must never
    /// run on two nodes at once). One id suffices, because each node has only one such read at a time.
    static let podRead: UInt64 = 1 << 61

    func startPods(of host: SimulatedHost) throws {
        let (i, life): (Int, Int) = (host.index, host.life)
        // An agent always begins with a read. Here, only worlds in which an outdated list of pods can do harm spend time on it.
        let leases = PodLeases(length: settings.podLease, showsPods: host.isCopy || settings.workloads)
        let pods = SimulatedPods(
            PodMachine(node: host.id, leases: leases), generator: SeededGenerator(seed: host.id.high &+ UInt64(life))
        ) {
            [unowned self, unowned host] in host.localTime(now)
        }
        pods.onInput = { [unowned self] in feed(i, $0) }
        pods.onDeadline = { [unowned self, unowned host] time in
            schedule(at: max(host.worldTime(time), now + .milliseconds(1)), .pods(i, life: life, due: time))
        }
        host.pods = pods
        try pods.begin(after: host.orphans.take())
    }

    func podReadReady(_ error: CoterieError?, at i: Int) throws {
        try hosts[i].pods?.input(.read(error == nil ? hosts[i].core?.ownPods : nil))
        try checkPods()
    }

    func checkPods() throws {
        var places: [RunKey: Int] = [:]
        var singles: [String: Int] = [:]
        var claims: [String: Int] = [:]
        // Skip hosts that run on a copy of another node's data. Such a host may start the original's pods a second time
        // before the cluster refuses it.
        for host in hosts where !host.isCopy {
            for pod in (host.pods ?? host.orphans)?.live ?? [] {
                if pod.mustBeSingle, let other = singles.updateValue(host.index, forKey: pod.name) {
                    throw Violation("\(pod.name) runs on \(other) and \(host.index)")
                }
                for claim in pod.spec.volumeClaims {
                    guard let other = claims.updateValue(host.index, forKey: claim.name), other != host.index else {
                        continue
                    }
                    throw Violation("claim \(claim.name) is used on \(other) and \(host.index)")
                }
                if let other = places.updateValue(host.index, forKey: RunKey(pod)) {
                    throw Violation("pod \(pod.uid) generation \(pod.generation) runs on \(other) and \(host.index)")
                }
            }
        }
    }
}
