// What a lost connection and the messages on the next one mean for ``LeafOutages`` and ``UnsteadyNodes``.
import Model
import ScatterJobs

extension RootMachine {
    /// A leaf sends a finished result as soon as it is adopted, ahead of later heartbeats. This is ample time for that.
    private var resultDelay: TimeSpan { settings.leafSilence / 6 }

    /// Whether the leaf was given up, so that the root closes its connections.
    package func refuses(_ pod: String, on node: String) -> Bool { unsteady.refuses(pod, on: node) }

    mutating func beginOutage(of link: RootLink, isSilent: Bool, now: MonotonicTime) {
        // A leaf whose connection was reset may return too, and must then be known as evicted or not.
        let mayReturn: Bool =
            settings.isPlacedByLeader && attempts.values.contains { $0.leaf == link.id && $0.stage == .running }
        guard link.phase == .welcomed, isSilent || mayReturn || silent[link.id] != nil else { return }
        outages.lostConnection(pod: link.pod, node: link.node, resultBytes: resultBytes(from: link.id), now: now)
        // A root without its lease may be the one that is cut off.
        guard isSilent, settings.isPlacedByLeader, link.node != settings.node, phase != .unconfirmed else { return }
        unsteady.fellSilent(pod: link.pod, node: link.node, isGivenUp: outages.isOverdue(link.pod), now: now)
    }

    /// A heartbeat is progress unless the leaf has a result or its next input under way. So a long shard needs no result.
    mutating func heardHeartbeat(at: Int, now: MonotonicTime) {
        guard outages.contains(links[at].pod), let ready = links[at].readyAt, now - ready >= resultDelay,
            resultBytes(from: links[at].id) == 0, links[at].isBlocked || plan.nextQueued(at: links[at].id) == nil
        else { return }
        endOutage(at: at, now: now)
    }

    mutating func endOutage(at: Int, now: MonotonicTime) {
        guard outages.contains(links[at].pod) else { return }
        outages.progressed(pod: links[at].pod)
        stopAwaiting(pod: links[at].pod, now: now)
    }

    mutating func reviewOutages(_ placement: PodPlacement?, now: MonotonicTime) {
        outages.read(placement, connected: links.filter { $0.phase == .welcomed }.map(\.pod), now: now)
        guard let placement else { return }
        unsteady.read(placement, now: now)
        for at in links.indices where !unsteady.avoids(links[at].node) {
            for _ in 0..<exchange(&links[at].withheldAsks, with: 0) { ask(at, now: now) }
        }
    }

    /// Decides between an offered attempt and those that other connected leaves run of its shard. The earlier attempt is
    /// ahead, and wins. Both continue if one is a hedge, or if the earlier one's leaf is about to be stopped. With
    /// checkpoints only one can continue, and an attempt is over once a later one has stored.
    /// - Returns: the leaves that keep their attempts; nil if the offered attempt must end.
    func sparedLeaves(byOfferOf shard: Int, number: Int, from link: RootLink) -> [LeafID]? {
        guard number >= checkpointWriters[shard] ?? 0 else { return nil }
        guard !plan.options.isExclusive, plan.shards.indices.contains(shard), plan.shards[shard].copies > 0 else {
            return []
        }
        var spared: [LeafID] = []
        for copy in plan.attempts where copy.shard == shard {
            guard let rival = position(of: copy.leaf).map({ links[$0] }),
                (rival.pod, rival.node) != (link.pod, link.node)
            else { continue }
            let isRivalAhead: Bool = attempts[copy.id].map { $0.number < number } ?? false
            if outages.isEvicted(isRivalAhead ? rival : link) || (isRivalAhead ? spec.hedge != .off : copy.isHedge) {
                guard spec.checkpoint != nil else {
                    spared.append(rival.id)
                    continue
                }
                if !isRivalAhead { return nil }
            } else if isRivalAhead {
                return nil
            }
        }
        return spared
    }

    private func resultBytes(from leaf: LeafID) -> Int {
        attempts.values.reduce(0) { $0 + ($1.leaf == leaf && $1.stage == .running ? $1.bodyBytes : 0) }
    }
}
