// Faults of a minority that outlast all others. While they stay, the clients must finish their queue jobs, locks, pods
// and scatter jobs, leadership must settle, and each fault may cost one node. Only then are they repaired, and every
// node must return.
import Model
import NodeCore
import PodCore
import Scheduling

extension World {
    /// How long a term must last to count as settled. Longer than any pause between two handovers.
    private static let settledTerm: TimeSpan = .seconds(35)
    /// How long workloads are kept under a lasting fault, so that leases have ended and verdicts are in.
    private static let workloadTime: TimeSpan = .seconds(30)
    /// How long a client of the queue protocol waits for a faulty node.
    private static let localTimeout: TimeSpan = .seconds(5)
    private static let adaptationTime: TimeSpan = .seconds(15)

    func limits(_ from: Int, _ to: Int) -> LinkLimits { lasting.links[link(from, to)] ?? LinkLimits() }

    /// Whether a stream delivers so many bytes. Their acknowledgements must get back.
    func streams(_ bytes: Int, from: Int, to: Int, inSmallSegments: Bool) -> Bool {
        limits(from, to).carries(streamed: bytes, inSmallSegments: inSmallSegments) && limits(to, from).carriesStreams
    }

    func connects(_ from: Int, _ to: Int) -> Bool {
        reaches(from, to) && reaches(to, from) && limits(from, to).takesConnections
            && streams(0, from: from, to: to, inSmallSegments: true)
    }

    /// Whether a connection of node `from` carries the data of a job in both directions.
    func carriesData(_ from: Int, _ to: Int) -> Bool {
        guard reaches(from, to), reaches(to, from) else { return false }
        let isSmall: Bool = hosts[from].usesSmallSegments
        return streams(LinkLimits.fullPacket, from: from, to: to, inSmallSegments: isSmall)
            && streams(LinkLimits.fullPacket, from: to, to: from, inSmallSegments: isSmall)
    }

    // MARK: - The beginning

    var hasAllVoters: Bool {
        oracle.replica.level == FeatureLevel.highest
            && hosts.allSatisfy {
                $0.configuration?.voters.count == expectedVoters && $0.configuration?.isJoint == false
            }
    }

    /// Plants the faults as soon as the cluster has all its voters, because only then are the victims a minority.
    func strike() throws {
        guard hasAllVoters, let leader else {
            guard now - .zero < settings.timeout else { throw Violation("the cluster does not form") }
            lasting.isOverdue = true
            heal()
            return schedule(after: .milliseconds(200), .later { [weak self] in try self?.strike() })
        }
        let busy: Int? = scatter.roots.last?.place.host ?? hosts.first { $0.pods?.running.isEmpty == false }?.index
        var others: [Int] = hosts.indices.shuffled(using: &generator)
        let first: Int = [leader, busy ?? leader, others[0]].randomElement(using: &generator) ?? leader
        others = others.filter { $0 != first } + [first]
        for fault in settings.lastingFaults { plant(fault, at: others.removeLast(), partner: others.removeLast()) }
        lasting.since = now
        lasting.isOverdue = false
        schedule(after: settings.chaos / 2, .peace)
    }

    private func plant(_ fault: LastingFault, at victim: Int, partner: Int) {
        note(60, UInt64(victim), UInt64(partner), text: "lasting fault \(fault) at \(victim), partner \(partner)")
        let inbound: [Int] = hosts.indices.filter { $0 != victim }.map { link($0, victim) }
        let all: [Int] = inbound + hosts.indices.filter { $0 != victim }.map { link(victim, $0) }
        let pair: [Int] = [link(victim, partner), link(partner, victim)].shuffled(using: &generator)
        func limit(_ links: [Int], to limits: LinkLimits) { for at in links { lasting.links[at] = limits } }
        switch fault {
        case .cutLink: limit(pair, to: .cut)
        case .oneWayLink: limit([pair[0]], to: .cut)
        case .linkWithoutStreams: limit(pair, to: LinkLimits(carriesStreams: false))
        case .noStreams: limit(all, to: LinkLimits(carriesStreams: false))
        case .closedPort: limit(inbound, to: LinkLimits(takesConnections: false))
        case .noDatagrams:
            lasting.withoutDatagrams = victim
            limit(all, to: LinkLimits(carriesDatagrams: false))
        case .smallPackets: limit(chance(0.5) ? all : inbound, to: LinkLimits(largestPacket: 1_280))
        case .smallPacketsEverywhere:
            limit(links.indices.filter { $0 % (hosts.count + 1) != 0 }, to: LinkLimits(largestPacket: 1_280))
        case .tinyPackets: limit(all, to: LinkLimits(largestPacket: 900))
        case .slowLinks: limit(all, to: LinkLimits(bytesPerSecond: 125_000))
        case .hungDisk: lasting.hungDisks.insert(victim)
        case .failedDisk: lasting.failedDisks.insert(victim)
        case .deafNode: limit(inbound, to: .cut)
        }
        let isOfLink: Bool = [.cutLink, .oneWayLink, .linkWithoutStreams].contains(fault)
        if fault.costsNode { lasting.suspects.append(isOfLink ? [victim, partner] : [victim]) }
    }

    // MARK: - Meanwhile

    /// Whether a put through a sound node must succeed at the first attempt by now.
    var hasHadTimeToAdapt: Bool { lasting.since == nil || now - peaceSince >= World.adaptationTime }

    func endCallsAtFaultyNodes() throws {
        guard now - peaceSince >= World.localTimeout else { return }
        for (id, call) in localCalls.sorted(by: { $0.key < $1.key }) where !lasting.isSound(call.host) {
            try cancelLocal(id)
        }
    }

    /// Whether each pod of the workload really has a process, well after the lasting faults began.
    func hasEndured(_ id: WorkloadID) -> Bool {
        guard let since = lasting.since else { return true }
        return now - since >= World.workloadTime
            && oracle.replica.pods.filter { $0.owner == id.owner }.allSatisfy { pod in
                guard let i = pod.node.flatMap(index(of:)) else { return false }
                return hosts[i].pods?.running.contains { $0.uid == pod.uid } == true
            }
    }

    /// The first condition that is not met yet, or nil if the cluster has come to terms with its lasting faults.
    func missingUnderLastingFaults() -> String? {

        guard let leader, let term = hosts[leader].core?.outline().term else { return "there is no leader" }
        if lasting.leadership?.term != term { lasting.leadership = (term, now) }
        guard now - (lasting.leadership?.since ?? now) >= World.settledTerm else { return "leadership does not settle" }
        guard !lasting.suspects.joined().contains(leader) || lasting.suspects.count > 1 else {
            return "the faulty node \(leader) leads"
        }
        let givenUp: Set<Int> = Set(hosts.indices.filter { isGivenUp($0, by: leader) })
        guard !givenUp.contains(where: lasting.isSound),
            lasting.suspects.allSatisfy({ $0.intersection(givenUp).count == 1 })
        else {
            return "nodes \(givenUp.sorted()) are given up for the faults of \(lasting.suspects.map { $0.sorted() })"
        }
        statistics.givenUpNodes += givenUp.count
        return nil
    }

    func isGivenUp(_ i: Int, by leader: Int) -> Bool {
        guard let core = hosts[leader].core else { return false }
        return core.isUnreached(hosts[i].id) || core.membership.member(hosts[i].id)?.state != .alive
    }

    // MARK: - The end

    func repairLastingFaults() {

        let failed: [Int] = lasting.failedDisks.sorted()
        lasting = LastingFaults()
        for i in failed { restart(i) }
        networkChanged()
    }
}
