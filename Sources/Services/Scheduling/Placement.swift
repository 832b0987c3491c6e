// Decides on which node each pod runs. As in Kubernetes, there are two steps. The filter keeps the nodes that can take
// the pod: they match its node name, selector and affinity, have the data of its PersistentVolumeClaims, are alive and
// not cordoned, and have enough free resources. The score then prefers nodes with few pods of the same owner, then
// nodes with few pods, and chooses at random between equals. In a rollout, the owner's pods that will stay count first.
// A scatter job's root does little work, so it is not among the pods of its owner: its node gets a leaf like any other.
import Model

/// The facts about a node that placement uses.
public struct NodeView: Hashable, Sendable {
    public var id: NodeID
    public var name: String
    public var tags: [String: String]
    /// `amd64` or `arm64`; empty if unknown.
    public var architecture: String
    public var isCordoned: Bool
    public var isAlive: Bool
    /// The number of pods that are bound to the node and have not ended.
    public var podCount: Int
    /// The maximum number of pods on the node.
    public var podLimit: Int
    /// The memory and CPU of the node. Zero if the node does not say: then there is no limit.
    public var capacity = ResourceAmounts()
    /// Why the node gets no pods although it is alive, such as "the disk is full".
    public var ailment: String?
    /// Whether this is a worker node, which may disappear at any time. A pod with a new PersistentVolumeClaim goes
    /// there only if the pod names the node. A scatter job's root goes there only if no other node can take it.
    public var isWorker: Bool = false
    public var isolation: NodeIsolation = []

    public init(
        id: NodeID, name: String, tags: [String: String] = [:], architecture: String = "", isCordoned: Bool = false,
        podCount: Int = 0, isAlive: Bool = true,
        podLimit: Int = Limits.podsPerNode
    ) {
        self.id = id
        self.name = name
        self.tags = tags
        self.architecture = architecture
        self.isCordoned = isCordoned
        self.isAlive = isAlive
        self.podCount = podCount
        self.podLimit = podLimit
    }

    /// Whether the node has the GPUs that a pod asks for, free or not.
    func hasGPUs(for spec: PodSpec) -> Bool {
        spec.requests.gpus <= capacity.gpus && spec.gpuVendor ?? capacity.gpuVendor == capacity.gpuVendor
    }

    /// Whether the pod asks for this specific node, rather than for any node with certain labels.
    func isNamed(by spec: PodSpec) -> Bool {
        let key: String = "kubernetes.io/hostname"
        var other: NodeView = self
        other.name = ""
        other.tags[key] = nil
        return spec.nodeName == name || spec.nodeSelector[key] != nil || !spec.affinity.accepts(other)
    }

    /// The node's value for a label: a tag, or one of the labels that Kubernetes gives every node.
    func label(_ key: String) -> String? {
        if let tag = tags[key] { return tag }
        switch key {
        case "kubernetes.io/hostname": return name
        case "kubernetes.io/os": return "linux"
        case "kubernetes.io/arch": return architecture.isEmpty ? nil : architecture
        default: return nil
        }
    }
}

/// The scheduler. A pure function that the leader runs.
public enum Placement {
    public struct Outcome: Hashable, Sendable {
        public var bindings: [PodBinding]
        /// For each pod that fits on no node: the reasons, each with the nodes that it excludes.
        public var reasons: [String: [String]]
        /// The machine-readable cause of each entry in `reasons`.
        var causes: [String: [Cause]] = [:]

        /// The reasons that differ from those in the pods' records, for ``SchedulingCommand/explain(_:)``.
        public func explanations(for pending: [PodRecord]) -> [PodExplanation] {
            pending.compactMap { record in
                guard let reasons = reasons[record.name], reasons != record.pendingReasons else { return nil }
                return PodExplanation(
                    name: record.name, uid: record.uid, reasons: reasons, causes: causes[record.name] ?? [])
            }
        }
    }

    /// Places the pending pods in the given order. `existing` holds all pods; the bound ones among them count for
    /// spreading. Skips pods in `pending` that are bound already. `generator` chooses between equally good nodes.
    /// `transient` has the uids of the pods that a rollout will delete.
    public static func place(
        pending: [PodRecord], nodes: [NodeView], existing: [PodRecord], claims: VolumeClaims = VolumeClaims(),
        transient: Set<UInt64> = [], generator: inout SeededGenerator
    ) -> Outcome {
        var outcome = Outcome(bindings: [], reasons: [:])
        var round = PlacementRound(nodes.sorted { $0.id < $1.id }, existing, claims, transient)
        for record in pending where record.isUnbound {
            switch round.choose(for: record, &generator) {
            case .node(let chosen):
                outcome.bindings.append(
                    PodBinding(
                        name: record.name, uid: record.uid, node: round.nodes[chosen].id, generation: record.generation)
                )
                round.bind(record, to: chosen)
            case .none(let reasons):
                outcome.reasons[record.name] = reasons.map(\.text)
                outcome.causes[record.name] = reasons.map(\.cause)
            }
        }
        return outcome
    }

    /// Whether the node satisfies the pod's node name, selector, affinity and GPU requirements, whatever its current
    /// state and load.
    static func selects(_ spec: PodSpec, _ node: NodeView) -> Bool {
        (spec.nodeName ?? node.name) == node.name && spec.nodeSelector.allSatisfy { node.label($0) == $1 }
            && spec.affinity.accepts(node) && node.hasGPUs(for: spec) && node.isolation.admits(spec)
    }
}

/// The nodes while pods are being placed one after another.
private struct PlacementRound {
    enum Choice {
        case node(Int)
        /// No node can take the pod, for these reasons.
        case none([WaitReason])
    }

    let nodes: [NodeView]
    private let position: [NodeID: Int]
    /// The number of pods on each node.
    private var load: [Int]
    private var ofOwner: [PodOwner: [Int]] = [:]
    /// The part of ``ofOwner`` that is not `transient`.
    private var stayingOfOwner: [PodOwner: [Int]] = [:]
    private let transient: Set<UInt64>
    private var room: NodeRoom
    private var neighbours: Neighbourhoods
    private var claims: VolumeClaims
    /// For each claim in use, the name of one bound pod that uses it.
    private var claimUsers: [String: String] = [:]

    init(_ nodes: [NodeView], _ existing: [PodRecord], _ claims: VolumeClaims, _ transient: Set<UInt64>) {
        self.nodes = nodes
        self.transient = transient
        self.claims = claims
        position = Dictionary(nodes.enumerated().map { ($1.id, $0) }, uniquingKeysWith: { first, _ in first })
        load = [Int](repeating: 0, count: nodes.count)
        room = NodeRoom(nodes)
        neighbours = Neighbourhoods(nodes)
        for record in existing where !record.status.phase.isTerminal {
            if let node = record.node { count(record, at: position[node]) }
        }
        load = nodes.indices.map { max(load[$0], nodes[$0].podCount) }
    }

    private mutating func count(_ record: PodRecord, at i: Int?) {
        for (claim, _) in record.spec.volumeClaims { claimUsers[claim] = record.name }
        guard let i else { return }
        load[i] += 1
        room.take(record.heldResources, at: i)
        neighbours.add(record.spec, at: i)
        guard let owner = record.owner, !record.isJobRoot else { return }
        ofOwner[owner, default: [Int](repeating: 0, count: nodes.count)][i] += 1
        guard !transient.contains(record.uid) else { return }
        stayingOfOwner[owner, default: [Int](repeating: 0, count: nodes.count)][i] += 1
    }

    mutating func bind(_ record: PodRecord, to i: Int) {
        count(record, at: i)
        // This is only a local copy of the claims, so the ids that new claims get here do not matter.
        var uid: UInt64 = 0
        claims.bind(record.spec, to: nodes[i].id, lastUID: &uid)
    }

    func choose(for record: PodRecord, _ generator: inout SeededGenerator) -> Choice {
        var home: (claim: String, node: Int)?
        switch claims.place(of: record.spec, user: { claimUsers[$0] }) {
        case .anywhere: break
        case .at(let node, let claim):
            guard let i = position[node] else {
                let text: String =
                    "the data of the PersistentVolumeClaim \(claim) are on a node that has left the cluster "
                    + "(coterie delete pvc \(claim) gives them up)"
                return .none([WaitReason(text, cause: .claimLost)])
            }
            home = (claim, i)
        case .nowhere(let reason): return .none([WaitReason(reason)])
        }
        let siblings = record.owner.flatMap { ofOwner[$0] }
        let staying: [Int]? = transient.contains(record.uid) ? nil : record.owner.flatMap { stayingOfOwner[$0] }
        let requests = record.spec.requests
        var best: [Int] = []
        var bestScore = (Int.max, Int.max, Int.max, Int.max)
        let makesClaim: Bool = home == nil && !record.spec.volumeClaims.isEmpty
        // Keep a scatter job's root off worker nodes if possible, because the whole job stalls when its root is lost.
        let isRoot: Bool = record.isJobRoot
        var blockers: [Blocker: [String]] = [:]
        for (i, node) in nodes.enumerated() where home == nil || home?.node == i {
            var found: [Blocker] =
                self.blockers(record.spec, node, load: load[i])
                + neighbours.reasons(against: record.spec, at: i).map { .affinity($0) }
                + room.shortages(requests, at: i).filter { $0 != .gpu || node.hasGPUs(for: record.spec) }.map {
                    .lacks($0)
                }
            if makesClaim, node.isWorker, !node.isNamed(by: record.spec) { found.append(.worker) }
            guard found.isEmpty else {
                for blocker in found { blockers[blocker, default: []].append(node.name) }
                continue
            }
            let score = (isRoot && node.isWorker ? 1 : 0, staying?[i] ?? 0, siblings?[i] ?? 0, load[i])
            if score < bestScore {
                bestScore = score
                best = [i]
            } else if score == bestScore {
                best.append(i)
            }
        }
        if let chosen = best.randomElement(using: &generator) { return .node(chosen) }
        let head =
            home.map {
                "the data of the PersistentVolumeClaim \($0.claim) are on node \(nodes[$0.node].name), and the pod waits for it"
            } ?? "0 of \(nodes.count) nodes can take it"
        return .none(reasons(record.spec, WaitReason(head, cause: home == nil ? .noNodeFits : .tiedToNode), blockers))
    }

    /// Why a node cannot take a pod. The order of the cases is the order in messages.
    private enum Blocker: Hashable, Comparable {
        case name
        case selector(String, String)
        case gpus
        case isolation
        case untested
        case dead
        case unhealthy(String)
        case cordoned
        case worker
        case affinity(Neighbourhoods.Reason)
        case full
        case lacks(CountedResource)

        var cause: Cause {
            switch self {
            case .dead: .nodeDown
            case .cordoned: .nodeCordoned
            default: .other
            }
        }
    }

    private func blockers(_ spec: PodSpec, _ node: NodeView, load: Int) -> [Blocker] {
        var found: [Blocker] = []
        if let name = spec.nodeName, name != node.name { found.append(.name) }
        for (key, value) in spec.nodeSelector {
            if node.label(key) != value { found.append(.selector(key, value)) }
        }
        if !node.hasGPUs(for: spec) { found.append(.gpus) }
        if !node.isolation.admits(spec) { found.append(.isolation) }
        if node.isAlive, node.isolation.postpones(spec) { found.append(.untested) }
        if !node.isAlive { found.append(.dead) }
        if let ailment = node.ailment { found.append(.unhealthy(ailment)) }
        if node.isCordoned { found.append(.cordoned) }
        if load >= node.podLimit { found.append(.full) }
        return found
    }

    private func reasons(_ spec: PodSpec, _ head: WaitReason, _ blockers: [Blocker: [String]]) -> [WaitReason] {
        guard !nodes.isEmpty else { return [WaitReason(ContainerWorkers.noneRunning)] }
        var reasons = [head]
        for (blocker, names) in blockers.sorted(by: { $0.key < $1.key }) {
            func add(_ text: String) { reasons.append(WaitReason(text, cause: blocker.cause)) }
            let shown = names.sorted().prefix(5).joined(separator: ", ") + (names.count > 5 ? ", …" : "")
            let who = names.count == 1 ? "node \(shown)" : "\(names.count) nodes (\(shown))"
            let isOne = names.count == 1
            switch blocker {
            case .name:
                let name = spec.nodeName ?? ""
                add(
                    nodes.contains { $0.name == name }
                        ? "\(who) \(isOne ? "is" : "are") not the node \(name) that it asks for"
                        : "no node is named \(name)")
            case .selector(let key, let value):
                add("\(who) \(isOne ? "has" : "have") no tag \(key)=\(value)")
            case .gpus:
                let kind: String = spec.gpuVendor?.resource ?? "GPUs"
                let amount: String = spec.requests.gpus == 1 ? "no" : "fewer than \(spec.requests.gpus)"
                add("\(who) \(isOne ? "has" : "have") \(amount) \(kind)")
            case .isolation: add("\(who) \(NodeIsolation.refusal(of: spec, byOneNode: isOne))")
            case .untested: add("\(who) \(isOne ? "is" : "are") starting, and still testing the sandbox")
            case .dead: add("\(who) \(isOne ? "is" : "are") not alive")
            case .unhealthy(let ailment): add("\(who) \(isOne ? "is" : "are") unhealthy: \(ailment)")
            case .cordoned: add("\(who) \(isOne ? "is" : "are") cordoned")
            case .worker:
                add("\(who) \(isOne ? "is a worker node" : "are worker nodes"), which a pod with a claim must name")
            case .affinity(let reason): add("\(who) \(reason.text(isOne: isOne))")
            case .full:
                add("\(who) \(isOne ? "has" : "have") as many pods as \(isOne ? "it takes" : "they take")")
            case .lacks(let resource):
                let lacking = names.count == nodes.count ? nil : "\(who) \(isOne ? "has" : "have")"
                add(room.reason(resource, spec.requests, lacking: names, who: lacking))
            }
        }
        return Array(reasons.prefix(SchedulingLimits.reasons))
    }
}

extension PodRecord {
    fileprivate var isJobRoot: Bool { if case .gather = owner { name.hasSuffix("-root") } else { false } }
}

extension NodeView {
    /// Whether this node satisfies the pod's node name, selector, affinity and GPU requirements.
    public func selects(_ spec: PodSpec) -> Bool { Placement.selects(spec, self) }
}
