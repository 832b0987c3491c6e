// The leader's plan for the pods of scatter jobs: a running job has a root and the leaves that ``LeafAllotment``
// and ``LeafGrowth`` give it, and an ended one has no pods.
import Model
import Scheduling

/// A node as the plan sees it.
public struct ScatterNode: Equatable, Sendable {
    public var view: NodeView
    /// False once gossip has declared the node dead, or the node has left.
    public var isPresent: Bool
    /// The node's agent is known to have ended, and is not merely silent.
    public var hasEnded = false
    /// Identifies the machine. Nodes with the same value share that machine's cores.
    public var machine: String
    /// Since when container workers have had this node's image without a break.
    public var imageSince: MonotonicTime = .zero

    public init(_ view: NodeView, isPresent: Bool, machine: String) {
        self.view = view
        self.isPresent = isPresent
        self.machine = machine
    }

    /// Whether the node takes new pods.
    public var isUsable: Bool { view.isAlive && !view.isCordoned && view.ailment == nil }

    /// The node's number of slots, which is how many shards it runs at a time: its share of its machine's cores, and at
    /// least one. A node with GPUs has at least one slot for each GPU, up to the machine's number of cores.
    public func slots(among nodes: [ScatterNode]) -> Int {
        let sharing = nodes.filter { $0.machine == machine && $0.isPresent }.map(\.view.id).sorted()
        guard let rank = sharing.firstIndex(of: view.id) else { return 1 }
        let cores = Int(clamping: view.capacity.cpuMilli / 1_000)
        let part: Int = cores / sharing.count + (rank < cores % sharing.count ? 1 : 0)
        return max(1, part, min(cores, Int(clamping: view.capacity.gpus)))
    }
}

extension ScatterGatherSpec {
    /// How many slots a running shard takes.
    public var slotsPerShard: Int { max(1, Int(min(resources.cpuMilli, 1 << 20) + 999) / 1_000) }
}

public struct ScatterPods: Sendable {
    public enum Step: Sendable {
        case pods(SchedulingCommand)
        case job(ScatterJobCommand)
    }

    /// Steps that have changed nothing are proposed again after this time.
    static let repetition = TimeSpan.seconds(1)

    /// For each job: a summary of its pods at the time when steps were last proposed, and that time.
    private var proposed: [String: (pods: [UInt64], at: MonotonicTime)] = [:]
    /// The names of unbound leaves (leaves without a node) that the scheduler must not place, because it is another
    /// job's turn.
    public private(set) var heldBack: Set<String> = []
    /// Maps a job's id to its number of leaves, if these are enough for its current work and the job may get more when
    /// the work grows.
    private var served: [String: Int] = [:]
    /// When each temporarily rejected leaf was first seen, by the uid of its pod.
    private var rejectedSince: [UInt64: MonotonicTime] = [:]

    private var directories: AbsentDirectories = AbsentDirectories()
    /// By the key of the job.
    private var growth: [UInt64: LeafGrowth] = [:]
    /// The jobs that ran at the first plan. They are never refused, because after a restart gossip may not know all nodes yet.
    private var inherited: Set<String>?
    private let censuses: CensusCache = CensusCache()
    /// The inputs of the last plan, if it had no step and waited for no time. It stands until one of them changes.
    private var rest: (marks: [ChangeMark], nodes: [ScatterNode])?

    public init() {}

    /// When a job that has started with few leaves may get more, so that the next plan is due.
    public var nextDeadline: MonotonicTime? { growth.values.compactMap(\.deadline).min() }

    public static func rootName(_ id: String) -> String { "gather-\(id)-root" }
    public static func leafName(_ id: String, _ number: Int) -> String { "gather-\(id)-leaf-\(number)" }

    /// Whether the pod is named like a leaf that the leader creates for this job. False for a leaf that was applied by
    /// hand under another name.
    public static func isLeaf(_ pod: String, of id: String) -> Bool { pod.hasPrefix("gather-\(id)-leaf-") }

    public static func job(ofRoot pod: String) -> String? {
        guard pod.hasPrefix("gather-"), pod.hasSuffix("-root"), pod.count > 12 else { return nil }
        return String(pod.dropFirst(7).dropLast(5))
    }

    /// Why a job cannot have this id, which becomes part of pod names; nil if it can.
    public static func violation(id: String) -> String? {
        let isPlain = id.allSatisfy { $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "-" || $0 == ".") }
        guard !isPlain || !(1...63).contains(id.count) || id.hasPrefix("-") else { return nil }
        return "the name of a scatter job has 1 to 63 lower-case letters, digits, dots and hyphens"
    }

    public mutating func steps(
        _ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine, nodes: () -> [ScatterNode], now: MonotonicTime
    ) -> [Step] {
        let marks: [ChangeMark] = [jobs.table.mark, scheduling.changeMark]
        if let rest, rest.marks == marks, rest.nodes == nodes() { return [] }
        rest = nil
        inherited = inherited ?? Set(jobs.running)
        var owned = Dictionary(uniqueKeysWithValues: jobs.running.map { ($0, [PodRecord]()) })
        for id in scheduling.gathersWithPods where scheduling.gather(id) == nil {
            owned[id] = scheduling.pods(ownedBy: .gather(id))
        }
        proposed = proposed.filter { owned[$0.key] != nil && now - $0.value.at < ScatterPods.repetition }
        heldBack = []
        served = [:]
        directories.forget(allBut: jobs.running)
        let earlierGrowth: [UInt64: LeafGrowth] = growth
        growth = [:]
        guard !owned.isEmpty else { return [] }
        let allotment = censuses.allotment(jobs, scheduling, nodes: nodes())
        let expired: Set<UInt64> = expiredRejections(owned.values.joined(), now: now)
        var steps: [Step] = []
        for (id, pods) in owned.sorted(by: { $0.key < $1.key }) {
            let isRunning = jobs.running.contains(id) && jobs[id]?.awaitsSources == false
            var planned: [Step] = isRunning ? [] : ScatterPods.delete(pods)
            let awaitsImage: Bool = jobs[id]?.awaitsImage ?? false
            if isRunning, let job = jobs[id], let action = ImageChoice.action(for: job, among: allotment.census.nodes) {
                planned = [.job(ScatterJobCommand(id, key: job.key, action))]
            } else if isRunning, inherited?.contains(id) == false, let job = jobs[id], job.mayBeRefused(with: pods),
                let end = job.refusal(byIsolationOf: allotment.census.nodes)
            {
                planned = [.job(ScatterJobCommand(id, key: job.key, .finish(epoch: job.epoch, end)))]
            } else if !awaitsImage, let position = allotment.census.positions[id],
                allotment.shares[position].isAdmitted,
                case let job = allotment.census.jobs[position], job.record.awaitsDirectoryProof
            {
                planned = DirectoryProof(for: job.record, among: jobs).steps(
                    pods, allotment.census.nodes, awaitsNode: !allotment.census.awaitedNodes(for: job).isEmpty)
            } else if !awaitsImage, let position = allotment.census.positions[id], allotment.shares[position].isAdmitted
            {
                let job: LeafCensus.Job = allotment.census.jobs[position]
                var start: LeafGrowth = earlierGrowth[job.record.key] ?? LeafGrowth(job.record, now: now)
                start.review(job, now: now)
                growth[job.record.key] = start
                let new: [String?] = start.admitting(allotment.shares[position].new, to: job)
                let absent: (isAwaited: Bool, due: [UInt64]) = directories.review(job, allotment.census.nodes, now: now)
                let unwanted: Set<UInt64> = expired.union(
                    review(job, adding: new, allotment.census) + allotment.census.unfitLeaves(of: job) + absent.due)
                planned = ScatterPods.keep(
                    job.record, pods, allotment.census.nodes, adding: new, deleting: unwanted,
                    awaitsNode: !allotment.census.awaitedNodes(for: job).isEmpty, awaitsDirectory: absent.isAwaited)
                if job.sharesSlots, new == [nil] { holdBackPlaceholder(in: planned, of: id) }
            }
            let state: [UInt64] =
                [isRunning && !awaitsImage ? 1 : 0] + pods.flatMap { [$0.uid, $0.deleting ? 0 : $0.generation] }
            guard proposed[id]?.pods != state else { continue }
            if !planned.isEmpty { proposed[id] = (state, now) }
            steps += planned
        }
        // Each planned step, proposed now or a moment ago, has an entry in `proposed`.
        if proposed.isEmpty, rejectedSince.isEmpty, directories.isEmpty, growth.values.allSatisfy({ $0.limit == nil }) {
            rest = (marks, allotment.census.nodes)
        }
        return steps
    }

    /// Stops the program if a plan that would be skipped has a step, even an hour later.
    package func checkInvariants(_ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine, now: MonotonicTime) {
        guard let rest, rest.marks == [jobs.table.mark, scheduling.changeMark] else { return }
        var fresh: ScatterPods = self
        fresh.rest = nil
        let steps: [Step] = fresh.steps(jobs, scheduling, nodes: { rest.nodes }, now: now + .seconds(3_600))
        precondition(steps.isEmpty && fresh.heldBack == heldBack, "jobs at rest have no step")
    }

    /// Whether the job has got more work than its leaves were planned for, so that the next plan is due at once.
    public func isOutgrown(by job: ScatterJob) -> Bool {
        (growth[job.key]?.limit ?? served[job.id]).map { min(job.backlog, job.leafCap ?? .max) > $0 } ?? false
    }

    /// Keeps a new placeholder from being bound as it is created. The next plan decides whether it may be placed.
    private mutating func holdBackPlaceholder(in steps: [Step], of id: String) {
        for case .pods(.createPods(let pods, _)) in steps {
            heldBack.formUnion(pods.map(\.name).filter { ScatterPods.isLeaf($0, of: id) })
        }
    }

    /// Updates ``heldBack`` and ``served``. Returns the uids of the job's unbound leaves that are not needed.
    private mutating func review(_ job: LeafCensus.Job, adding new: [String?], _ census: LeafCensus) -> [UInt64] {
        let count: Int = job.sharesSlots ? job.working + new.count { $0 != nil } : job.leaves.count + new.count
        if count >= job.demand, job.sharesSlots || count < job.record.spec.parallel { served[job.record.id] = count }
        let unwanted: [PodRecord] = job.displaced + (count > 0 ? job.placeholder.map { [$0] } ?? [] : [])
        heldBack.formUnion(unwanted.map(\.name))
        // The placeholder is an unbound leaf that keeps the job's place in the queue. Hold it back only if some node
        // could take it. Otherwise let the scheduler try, so that it reports why the leaf cannot be placed.
        if let placeholder = job.placeholder, !census.candidates(for: job).isEmpty { heldBack.insert(placeholder.name) }
        return unwanted.map(\.uid)
    }

    /// The uids of the temporarily rejected leaves whose delay is over, so that their nodes may be tried again.
    private mutating func expiredRejections(_ pods: some Sequence<PodRecord>, now: MonotonicTime) -> Set<UInt64> {
        let rejected: [UInt64] = pods.filter { UnenforcedLimits.passing.reasons.contains($0.status.reason) }.map(\.uid)
        rejectedSince = Dictionary(rejected.map { ($0, rejectedSince[$0] ?? now) }) { $1 }
        return Set(rejectedSince.filter { now - $0.value >= UnenforcedLimits.passing.delay }.keys)
    }

    private static func delete(_ pods: [PodRecord]) -> [Step] {
        let names = pods.filter { !$0.deleting }.map(\.name)
        return names.isEmpty ? [] : [.pods(.deletePods(names))]
    }

    /// The reports that say why running pods are deleted, if the cause is a lost connection between root and leaves.
    private static func evictions(of pods: [PodRecord], _ job: ScatterJob, _ nodes: [ScatterNode]) -> [Step] {
        let losing: [UnfitNode] = job.status.unfitNodes.filter(\.isLosingRoot)
        let reports: [PodReport] = pods.filter(\.canBeSpared).compactMap { pod in
            guard let node = nodes.first(where: { $0.view.id == pod.node })?.view,
                let unfit = losing.first(where: { $0.node == node.name || pod.name == rootName(job.id) })
            else { return nil }
            return pod.eviction(from: node.id, because: "on node \(unfit.node), \(unfit.reason)", gone: false)
        }
        return reports.isEmpty ? [] : [.pods(.report(reports))]
    }

    private static func keep(
        _ job: ScatterJob, _ pods: [PodRecord], _ nodes: [ScatterNode], adding leaves: [String?],
        deleting unwanted: Set<UInt64>, awaitsNode: Bool, awaitsDirectory: Bool
    ) -> [Step] {
        guard var root = job.rootPod, let leaf = job.leafPod else { return [] }
        (root.name, root.nodeName) = (rootName(job.id), job.nodeForRoot(pods, nodes))
        let refusedRoot: UInt64? = pods.first {
            $0.name == root.name && $0.status.reason == PodStatus.directoryNotShared
        }?.uid
        let hasLeaf: Bool = pods.contains { $0.status.phase == .running }
        let waitingRoot: UInt64? = awaitsDirectory && !hasLeaf ? refusedRoot : job.rootAwaitingNode(pods)
        func isUsable(_ name: String?) -> Bool {
            name == nil
                || nodes.contains {
                    $0.view.name == name && $0.isPresent && !$0.view.isCordoned && $0.view.ailment == nil
                        && $0.view.isolation.admits(leaf)
                }
        }
        // After a retry with other resource limits, node selector or login, leaves with the old settings may still
        // exist. A probe has done its work.
        let outdated: [PodRecord] = pods.filter {
            $0.isDirectoryProbe && !$0.isTurnedAway
                || job.image.isNeeded && $0.spec.workerImage != leaf.workerImage
                || leaf.isOfPlainJob && $0.spec.loginMark != leaf.loginMark
                || $0.name != root.name
                    && (job.hasOutdatedResources($0) || $0.spec.nodeSelector != leaf.nodeSelector)
        }
        let better: [NodeID] = job.nodesNearLeaves(nodes).map(\.id)
        let misplaced: [PodRecord] = pods.filter {
            !better.isEmpty && $0.name == root.name && $0.node.map(better.contains) == false
        }
        let unwanted: Set<UInt64> = unwanted.union(
            (outdated + misplaced + job.unkillableLeaves(among: pods)).map(\.uid))
        if outdated.isEmpty, !awaitsNode, !awaitsDirectory, let end = UnenforcedLimits(pods, leaf: leaf, nodes).end {
            return [.job(ScatterJobCommand(job.id, key: job.key, .finish(epoch: job.epoch, end)))]
        }
        // Delete the pods that need a replacement: those that have ended, which failed or belong to an earlier run, and
        // those that wait for a specific node that is no longer usable. A leaf that its node has refused stays, so that
        // it is not recreated endlessly and the job can show the reason.
        let replaceable = pods.filter {
            !$0.isTurnedAway || $0.name == root.name && $0.uid != waitingRoot || unwanted.contains($0.uid)
        }
        var steps: [Step] = evictions(of: pods.filter { unwanted.contains($0.uid) }, job, nodes)
        steps += delete(
            replaceable.filter {
                $0.status.phase.isTerminal || unwanted.contains($0.uid)
                    || $0.node == nil && !isUsable($0.spec.nodeName)
                        && $0.spec.nodeName != ($0.name == root.name ? job.rootPod : leaf)?.nodeName
            })
        var new: [PodSpec] = []
        if let pod = pods.first(where: { $0.name == root.name }) {
            if pod.status.phase == .failed, !pod.deleting, pod.uid != waitingRoot {
                steps.append(.job(ScatterJobCommand(job.id, key: job.key, .rootFailed(reason(pod.status)))))
            }
            // A root on a lost node is replaced at once, unlike other pods, because the old root can no longer commit
            // once the new root has taken over. It stays if it may still run, and no other node can take it.
            if let node = pod.node, case let lost = nodes.first(where: { $0.view.id == node }), lost?.isPresent != true,
                lost?.hasEnded == true || pod.deleting
                    || nodes.contains(where: { $0.isUsable && $0.view.selects(root) })
            {
                let fault: String = lost?.view.ailment.map { "unhealthy: \($0)" } ?? "down"
                let why: String = "a new root takes over, because node \(lost?.view.name ?? "\(node)") is \(fault)"
                let gone: PodReport = pod.eviction(from: node, because: why, gone: true)
                // If the node's agent has ended, drop its shards from the list of running shards, so that the next root
                // does not wait for them. A job with `here` (a shared directory) keeps the list, so that the next root
                // can report that those shards were stopped.
                if job.spec.here == nil, let ended = nodes.first(where: { $0.view.id == node && $0.hasEnded }) {
                    steps.append(.job(ScatterJobCommand(job.id, key: job.key, .nodeEnded(ended.view.name))))
                }
                steps.append(.pods(.report([gone])))
            } else if let gone = job.replacement(ofUnkillableRoot: pod) {
                steps.append(.pods(.report([gone])))
            }
        } else {
            new.append(root)
        }
        let taken = Set(pods.map(\.name))
        var number = 0
        for node in leaves {
            while taken.contains(leafName(job.id, number)) { number += 1 }
            var pod = leaf
            (pod.name, pod.nodeName) = (leafName(job.id, number), node ?? leaf.nodeName)
            new.append(pod)
            number += 1
        }
        return steps + (new.isEmpty ? [] : [.pods(.createPods(new, owner: .gather(job.id)))])
    }

    static func reason(_ status: PodStatus) -> String {
        let codes: [String] = status.containers.compactMap {
            if case .terminated(let code, let reason) = $0.state { "\(reason), exit code \(code)" } else { nil }
        }
        return ([status.reason, status.message] + codes).filter { !$0.isEmpty }.joined(separator: "; ")
    }
}
