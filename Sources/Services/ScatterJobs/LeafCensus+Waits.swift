// Why a job waits for other jobs. The reasons name credentials and nodes, but no jobs, which the reader may not be allowed to see.
import Model
import Scheduling

extension LeafCensus {
    /// The time that a root gets to report its first running shards, in milliseconds from the job's start. That report
    /// takes at least half a second.
    private static let startTime: UInt64 = 2_000

    /// - Parameter now: the current time on the replicated log's clock.
    public func waits(of id: String, now: UInt64) -> [String] {
        guard let job = positions[id].map({ jobs[$0] }) else { return [] }
        guard !job.record.awaitsImage else { return ImageChoice.waits(of: job.record, among: nodes) }
        guard !job.pods.isEmpty else { return podLimit(.root, on: usable, for: job, "its root") }
        var reasons: [String] = podMessages(of: job)
        if !job.sharesSlots {
            let count: Int = job.leaves.count
            guard count < job.demand else { return reasons }
            return reasons + podLimit(.furtherLeaf, on: job.selected, for: job, "more than \(count) leaves")
        }
        guard job.record.backlog > 0, job.demand > 0 else { return reasons }
        if job.working > 0 {
            reasons += busyCores(for: job, now: now)
        } else {
            let candidates: [Int] = candidates(for: job)
            reasons += takenRoom(for: job, on: candidates) + podLimit(.firstLeaf, on: candidates, for: job, "a leaf")
        }
        return reasons
    }

    /// The status messages of the job's pods that have not started. Messages of leaves are omitted if any leaf runs.
    private func podMessages(of job: Job) -> [String] {
        let root: String = ScatterPods.rootName(job.record.id)
        let hasLeaf: Bool = job.leaves.contains { $0.status.phase == .running }
        let waiting: [PodRecord] = job.pods.filter {
            !$0.deleting && ($0.name == root || !hasLeaf) && ($0.status.phase == .pending || $0.isTurnedAway)
        }
        let unenforced: [PodRecord] = waiting.filter { $0.status.reason == PodStatus.limitNotEnforceable }
        let others: [PodRecord] = waiting.filter { $0.status.reason != PodStatus.limitNotEnforceable }
        let messages: [String] = Set(others.map(\.status.message)).filter { !$0.isEmpty }.sorted()
        let isStarting: Bool = others.contains { $0.name != root && !$0.isUnbound && !$0.isTurnedAway }
        return isStarting ? messages : messages + unenforcedLimits(of: job, rejected: unenforced)
    }

    /// Messages that say which nodes cannot enforce the job's resource limits, and why no other node can run the job.
    private func unenforcedLimits(of job: Job, rejected: [PodRecord]) -> [String] {
        guard let message = rejected.map(\.status.message).min() else { return [] }
        let unable: [Int] = nodes.indices.filter { node in rejected.contains { $0.node == nodes[node].view.id } }
        let small: [Int] = job.selected.filter { !unable.contains($0) && !sharedRoom.fits(job.requests, at: $0) }
        let awaited: [Int] = awaitedNodes(for: job)
        let reasons: [String] =
            (awaited.isEmpty
                ? []
                : ["\(names(of: awaited)) might run it, but \(awaited.count == 1 ? "is" : "are") down or cordoned"])
            + ["on \(names(of: unable)), \(message)"]
        guard let first = small.first else { return reasons }
        let needed: String = sharedRoom.shortages(job.requests, at: first).joined(separator: " and ")
        return ["a leaf needs \(needed), which is not free on \(names(of: small))"] + reasons
    }

    private func podLimit(_ purpose: PodPlaces.Purpose, on list: [Int], for job: Job, _ what: String) -> [String] {
        guard let first = list.first, !list.contains(where: { places.allows(purpose, at: $0, for: job.record.owner) })
        else { return [] }
        return [
            "the pod limit of \(names(of: list)) leaves no place for \(what) until other pods end "
                + "(a node runs \(nodes[first].view.podLimit), and no credential gets all of them)"
        ]
    }

    private func takenRoom(for job: Job, on list: [Int]) -> [String] {
        guard let first = list.first, !list.contains(where: { room.fits(job.requests, at: $0) }) else { return [] }
        let holders: [Job] = jobs.filter { other in
            other.requests != ResourceAmounts() && list.contains { other.presence[$0] != nil }
        }
        guard !holders.isEmpty else { return [] }
        let needed: String = room.shortages(job.requests, at: first).joined(separator: " and ")
        return [
            "a leaf needs \(needed), which jobs of \(owners(of: holders)) hold on \(names(of: list)); "
                + "they take turns as their shards end"
        ]
    }

    private func busyCores(for job: Job, now: UInt64) -> [String] {
        guard job.record.status.running == 0, job.record.epoch > 0 else { return [] }
        let own: [Int] = job.presence.keys.sorted()
        let hasStarted: Bool = now >= job.record.startedAt + LeafCensus.startTime
        guard own.allSatisfy({ blocked(job, at: $0) > 0 || hasStarted && claimed[$0] > slots[$0] }) else { return [] }
        let nodeNames: Set<String> = Set(own.map { nodes[$0].view.name })
        let holders: [Job] = jobs.filter { other in
            other.sharesSlots && other.record.status.nodes.contains { $0.running > 0 && nodeNames.contains($0.node) }
                && other.record.key != job.record.key
        }
        guard !holders.isEmpty else { return [] }
        return [
            "jobs of \(owners(of: holders)) hold the cores of \(names(of: own)); they take turns as their shards end"
        ]
    }

    private func owners(of jobs: [Job]) -> String {
        LeafCensus.list(jobs.map { $0.record.owner.isEmpty ? "the operator" : $0.record.owner })
    }

    private func names(of list: [Int]) -> String {
        (list.count == 1 ? "node " : "nodes ") + LeafCensus.list(list.map { nodes[$0].view.name })
    }

    public static func list(_ names: [String]) -> String {
        let distinct: [String] = Set(names).sorted()
        return distinct.prefix(5).joined(separator: ", ") + (distinct.count > 5 ? ", …" : "")
    }
}
