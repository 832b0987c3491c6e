// The leaves that have not asked for a shard yet: which are slow, which keep ending, and which were lost with their pods.
//
// A slow leaf is never ended, because its setup may be a sound download of hours. While shards wait, its node is *passed
// over* instead, and the job gets other leaves. The setup may be as slow everywhere, so that happens to one node at a
// time, after pauses that grow.
//
// A closed connection proves nothing, because a link or an agent may have failed. Only the pod's status shows whether the
// leaf has ended.
import Model
import ScatterJobs

struct LeafStarts {
    struct Start {
        var node: String
        let since: MonotonicTime
        /// The leaf's connection, while it runs its setup.
        var link: LeafID?
        var connectedAt: MonotonicTime = .zero
        /// The connection that has ended unannounced, until the placement has shown why.
        var lost: ClosedRange<MonotonicTime>?
        var pod: LeafPod?
        /// The pod's exits that came before this start.
        var earlierExits: Int?

        var exits: Int { (pod?.exits ?? 0) - (earlierExits ?? 0) }
    }

    static let slowTime: TimeSpan = .seconds(20)
    /// Each pause is four times as long as the one before, so a setup of half an hour runs on at most five nodes for one shard.
    private static let firstPause: TimeSpan = .seconds(60)
    private static let longestPause: TimeSpan = .seconds(86_400)
    /// This many exits of a leaf, or losses on a node, count as a failed setup there. A pod restarts twice within 10 s.
    static let endLimit: Int = 3

    /// By the name of the leaf's pod.
    private(set) var starts: [String: Start] = [:]
    /// The pods whose exits need not belong to their present start; nil for all, under a root that follows another.
    private var seasoned: Set<String>?
    private var passedOver: Set<String> = []
    /// When the latest node was passed over, and how long the next has to wait.
    private var widening: (at: MonotonicTime, pause: TimeSpan)?
    /// By node, the leaves that were lost there since one got ready. Those that are lost together count once.
    private(set) var losses: [String: (count: Int, at: MonotonicTime)] = [:]
    /// The same for the whole job, with the losses of earlier roots.
    private(set) var lostStarts: Int
    private var lostAt: MonotonicTime?
    /// The node of the latest loss, and its cause if the pod's status gives one.
    private(set) var lastLoss: (node: String, why: String?)?

    init(isFirstRoot: Bool, lostStarts: Int) {
        seasoned = isFirstRoot ? [] : nil
        self.lostStarts = lostStarts
    }

    /// Whether a leaf has lost its connection or has ended, so that its pod's status is worth a close watch.
    var hasTrouble: Bool { starts.values.contains { $0.lost != nil || $0.link == nil && $0.exits > 0 } }

    // MARK: - Connections

    mutating func connected(_ link: RootLink, now: MonotonicTime) {
        if let earlier = starts[link.pod], earlier.node != link.node { end(link.pod, why: nil) }
        starts[link.pod, default: Start(node: link.node, since: now)].link = link.id
        starts[link.pod]?.connectedAt = now
    }

    mutating func disconnected(_ link: RootLink, now: MonotonicTime) {
        guard let start = starts[link.pod], start.link == link.id else { return }
        starts[link.pod]?.link = nil
        starts[link.pod]?.lost = start.connectedAt...max(now, start.connectedAt)
    }

    /// The leaf was told to stop, so its end is no loss. Its exits still count, because a setup may signal its own leaf.
    mutating func leaving(_ link: RootLink) { if starts[link.pod]?.link == link.id { starts[link.pod]?.link = nil } }

    mutating func ready(_ link: RootLink) {
        guard let start = starts[link.pod], start.link == link.id else { return }
        forget(link.pod)
        losses[start.node] = nil
        // The setup is quicker elsewhere, so the other slow nodes are probably stuck too.
        if let widening, start.since >= widening.at { self.widening = nil }
    }

    mutating func forget(_ pod: String) {
        starts[pod] = nil
        seasoned?.insert(pod)
    }

    /// A leaf of the job works, so the losses so far were not the job's fault.
    mutating func progressed() { lostStarts = 0 }

    // MARK: - Pods

    /// - Parameters:
    ///   - askedAt: when the read began. The placement says nothing about later connections.
    ///   - isKnown: whether the pod is past its start, although it may have no connection.
    mutating func read(
        _ placement: PodPlacement, askedAt: MonotonicTime, isKnown: (String) -> Bool, now: MonotonicTime
    ) {
        for (name, start) in starts.sorted(by: { $0.key < $1.key }) where start.since <= askedAt {
            guard let pod = placement.leafPods[name], pod.node == start.node || NodeID(text: pod.node) != nil else {
                if start.link == nil { end(name, why: placement.podEnds[name]) }
                continue
            }
            if let earlier = start.pod?.start, pod.start != earlier {
                count(lossOf: start, why: nil)
                starts[name]?.lost = nil
                starts[name]?.earlierExits = 0
            } else if start.link != nil && start.connectedAt < askedAt || pod.exits > start.pod?.exits ?? 0 {
                starts[name]?.lost = nil
            }
            note(pod, named: name)
        }
        for (name, pod) in placement.leafPods where starts[name] == nil && !isKnown(name) {
            guard NodeID(text: pod.node) == nil else { continue }
            starts[name] = Start(node: pod.node, since: now)
            note(pod, named: name)
        }
    }

    private mutating func note(_ pod: LeafPod, named name: String) {
        let earlier: Int = starts[name]?.earlierExits ?? (seasoned?.contains(name) == false ? 0 : pod.exits)
        starts[name]?.earlierExits = min(earlier, pod.exits)
        starts[name]?.pod = pod
    }

    private mutating func end(_ pod: String, why: String?) {
        if let start = starts.removeValue(forKey: pod) { count(lossOf: start, why: why) }
    }

    private mutating func count(lossOf start: Start, why: String?) {
        guard let span = start.lost else { return }
        if losses[start.node].map({ $0.at < span.lowerBound }) ?? true {
            losses[start.node] = ((losses[start.node]?.count ?? 0) + 1, span.upperBound)
        }
        if lostAt.map({ $0 < span.lowerBound }) ?? true { (lostStarts, lostAt) = (lostStarts + 1, span.upperBound) }
        lastLoss = (start.node, why)
    }

    // MARK: - Slow leaves

    /// The slow leaves, oldest first.
    func slow(now: MonotonicTime) -> [(pod: String, start: Start)] {
        starts.filter { now - $0.value.since >= LeafStarts.slowTime }.map { ($0.key, $0.value) }
            .sorted { ($0.start.since, $0.pod) < ($1.start.since, $1.pod) }
    }

    func isPassedOver(_ node: String) -> Bool { passedOver.contains(node) }

    /// Passes over the next slow node, if that is due.
    mutating func widen(ifNeeded isNeeded: Bool, now: MonotonicTime) {
        let nodes: [String] = slow(now: now).map(\.start.node)
        passedOver.formIntersection(nodes)
        if nodes.isEmpty { widening = nil }
        guard isNeeded, widening.map({ now - $0.at >= $0.pause }) ?? true,
            let next = nodes.first(where: { !passedOver.contains($0) })
        else { return }
        passedOver.insert(next)
        widening = (now, widening.map { min($0.pause * 4, LeafStarts.longestPause) } ?? LeafStarts.firstPause)
    }
}
