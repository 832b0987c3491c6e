// Decides whether a missing program or a failed setup is the fault of one node or of the job. At first the node is
// suspected and gets no shards. The outcome on the other nodes then decides:
//
//     suspected ──the same work succeeds elsewhere──▶ left out
//         ├──────the same shard fails elsewhere─────▶ used again
//         └──────no other node is left to try───────▶ the shard or the job fails, as it would have at once
//
// A shard that moves to another node for this reason uses no retry.
import Model
import ScatterJobs

struct NodeFitness: Sendable {
    /// The failure of a shard whose program was not found on a node. The shard's outcome on another node shows whether
    /// the first node is at fault.
    struct Witness: Sendable {
        var node: String
        var outcome: AttemptOutcome
        var standardError: String
    }

    /// A job without retries cannot try a shard elsewhere, so it suspects a node only after this many failures without
    /// a success on that node.
    static let strikesWithoutRetries: Int = 3

    var strikes: [String: Int] = [:]
    /// The nodes that are suspected or left out, in the order of their failures.
    var nodes: [UnfitNode] = []
    /// The suspected nodes on which the setup has failed.
    var failedSetups: Set<String> = []
    /// The shards that wait to be tried on another node, by shard number. Their failed attempts did not use up a retry.
    var witnesses: [Int: Witness] = [:]
    /// The nodes on which a leaf has completed its setup.
    var prepared: Set<String> = []
    /// Leaves that have connected, and are not ready yet.
    var preparing: [LeafID: String] = [:]
    var lastNews: MonotonicTime = .zero
    /// Whether the program was missing on every node that was tried. While this is true, such a failure counts against
    /// its shard at once and no node is suspected. The next successful shard resets it.
    var failsEverywhere: Bool = false

    var hasSuspects: Bool { nodes.contains { !$0.isProven } }
    func shuns(_ node: String) -> Bool { nodes.contains { $0.node == node } }
}

extension GatherMachine {
    /// The unfit nodes to report. The leader stops the job's leaves on a reported node, so a node is listed only after
    /// its shards have ended.
    public var unfitNodes: [UnfitNode] {
        (fitness.nodes + suspects).filter { unfit in
            !leaves.contains { $0.node == unfit.node && $0.running + $0.queued > 0 }
        }
    }

    /// Whether the machine needs to know which nodes could run the job. While this is true, the root polls the job's
    /// `PodPlacement` and passes its places to ``read(places:expectsLeaf:now:)``.
    public var needsPlaces: Bool { state == .running && fitness.hasSuspects }

    /// The wait reason to report if shards are pending and all leaves are on unfit nodes; otherwise nil.
    public var awaitedFitNode: String? {
        guard counts.pending > 0, leaves.allSatisfy({ shuns($0.node) }), let unfit = (fitness.nodes + suspects).first
        else {
            return nil
        }
        return "the job cannot run on node \(unfit.node) (\(unfit.reason)), and waits for a leaf on another node"
    }

    /// The leaf has connected, and has not asked for a shard yet.
    public func isPreparing(_ leaf: LeafID) -> Bool { fitness.preparing[leaf] != nil }

    // MARK: - Inputs

    public mutating func connected(_ leaf: LeafID, node: String) {
        if position(of: leaf) == nil { fitness.preparing[leaf] = node }
        reviewSoon()
    }

    /// Handles a leaf's failed setup. Returns false if the job must fail at once. Otherwise other nodes are tried, and
    /// ``GatherEffect/setupFailed`` follows if the setup succeeds on none of them.
    public mutating func failedToPrepare(_ leaf: LeafID, why: String, now: MonotonicTime) -> Bool {
        guard state == .running, let node = fitness.preparing.removeValue(forKey: leaf) else { return false }
        reviewSoon()
        return shuns(node) || !fitness.prepared.contains(node) && suspectSetup(on: node, why: why, now: now)
    }

    /// Like ``failedToPrepare(_:why:now:)``, for a node whose leaves end before they are ready. The node may have changed
    /// since a setup worked there, so other nodes are tried in any case.
    mutating func keepsEndingLeaves(_ node: String, why: String, now: MonotonicTime) -> Bool {
        fitness.prepared.remove(node)
        return suspectSetup(on: node, why: why, now: now)
    }

    private mutating func suspectSetup(on node: String, why: String, now: MonotonicTime) -> Bool {
        guard suspect(node, why: why, now: now) else { return false }
        fitness.failedSetups.insert(node)
        if !fitness.prepared.isEmpty { leaveOut(node) }
        return true
    }

    /// - Parameter expectsLeaf: whether a leaf is starting at one of the places, although it may have no connection.
    public mutating func read(places: [String], expectsLeaf: Bool = false, now: MonotonicTime) {
        guard needsPlaces else { return }
        let isTrying: Bool =
            expectsLeaf || leaves.contains { $0.running + $0.queued > 0 && !shuns($0.node) && !isBlocked($0) }
            || fitness.preparing.values.contains { !fitness.shuns($0) }
        if isTrying { fitness.lastNews = now }
        let others: [String] = places.filter { !shuns($0) }
        // Wait without a time limit for a node on which the job has already succeeded, however busy that node is.
        let mayCome: Bool =
            others.contains(where: hasSucceeded) && !fitness.witnesses.isEmpty
            || !others.isEmpty && now - fitness.lastNews < options.strictNodeTimeout
        guard !mayCome, !isTrying || others.isEmpty else { return }
        blameJob(now: now)
    }

    // MARK: - For the rest of the machine

    /// Decides whether a failed attempt is blamed on its node. If so, returns true: the shard runs on another node, and
    /// the attempt does not count as a failure.
    mutating func spares(
        _ shard: Int, on node: String, _ outcome: AttemptOutcome, standardError: String, now: MonotonicTime
    )
        -> Bool
    {
        guard outcome.isMissingProgram, !hasSucceeded(node), !fitness.failsEverywhere else { return false }
        fitness.strikes[node, default: 0] += 1
        guard options.retries > 0 || fitness.strikes[node, default: 0] >= NodeFitness.strikesWithoutRetries,
            fitness.shuns(node) || suspect(node, why: outcome.text(given: standardError), now: now)
        else { return false }
        guard options.retries > 0 else {
            if counts.successful > 0 { leaveOut(node) }
            return false
        }
        if fitness.witnesses[shard] == nil {
            fitness.witnesses[shard] = .init(node: node, outcome: outcome, standardError: standardError)
        }
        return true
    }

    mutating func noteReady(_ leaf: LeafID, node: String) {
        fitness.preparing[leaf] = nil
        reviewSoon()
        guard !fitness.shuns(node), fitness.prepared.insert(node).inserted else { return }
        for other in fitness.failedSetups.sorted() { leaveOut(other) }
    }

    /// - Parameter node: the node on which the shard has succeeded; nil if the shard did not succeed.
    mutating func noteEnd(of shard: Int, doneOn node: String?) {
        if node != nil { fitness.failsEverywhere = false }
        let witness: NodeFitness.Witness? = fitness.witnesses.removeValue(forKey: shard)
        guard fitness.hasSuspects else { return }
        for suspect in fitness.nodes where !suspect.isProven && !fitness.failedSetups.contains(suspect.node) {
            let isAbout: Bool = witness != nil || options.retries == 0
            if suspect.node == node {
                clear(suspect.node)
            } else if node != nil, isAbout {
                leaveOut(suspect.node)
            } else if witness != nil, fitness.witnesses.isEmpty {
                clear(suspect.node)
            }
        }
    }

    // MARK: - Verdicts

    func hasSucceeded(_ node: String) -> Bool { doneByNode[node] ?? 0 > 0 }
    private func isBlocked(_ leaf: Leaf) -> Bool { leaf.isBlocked && leaf.running == 0 }

    private mutating func suspect(_ node: String, why: String, now: MonotonicTime) -> Bool {
        guard options.observesFitness, fitness.nodes.count < UnfitNode.limit else { return false }
        fitness.nodes.append(UnfitNode(node: node, reason: why, isProven: false))
        fitness.lastNews = now
        withhold(from: node)
        return true
    }

    /// Stops serving the leaves of a node that has just become shunned, and recalls the shards that they have not started.
    mutating func withhold(from node: String) {
        reviewSoon()
        for leaf in leaves where leaf.node == node {
            waiting.removeAll { $0 == leaf.id }
            if leaf.queued > 0 { effects.append(.recall(leaf.id)) }
        }
    }

    /// Serves the node's leaves again after one reason to shun it has ended, unless there is another.
    mutating func readmit(_ node: String) {
        reviewSoon()
        if !shuns(node) { waiting += leaves.filter { $0.node == node && $0.asks > 0 }.map(\.id) }
    }

    private mutating func leaveOut(_ node: String) {
        fitness.failedSetups.remove(node)
        for at in fitness.nodes.indices where fitness.nodes[at].node == node { fitness.nodes[at].isProven = true }
    }

    private mutating func clear(_ node: String) {
        fitness.nodes.removeAll { $0.node == node }
        readmit(node)
    }

    private mutating func blameJob(now: MonotonicTime) {
        guard fitness.failedSetups.isEmpty else { return effects.append(.setupFailed) }
        fitness.failsEverywhere = true
        for suspect in fitness.nodes where !suspect.isProven { clear(suspect.node) }
        for (shard, witness) in fitness.witnesses.sorted(by: { $0.key < $1.key })
        where state == .running && shards[shard].state == .pending {
            retries.removeAll { $0.shard == shard }
            counts.pending -= 1
            giveUp(shard, node: witness.node, witness.outcome, standardError: witness.standardError)
        }
        finishIfDone()
        assign(now)
    }
}
