// The indexes of the pod table, so that a question costs as much as its answer. A *parked* pod is one for which the
// scheduler has found no node. There can be thousands, so routine work skips them. Pods of scatter jobs are never parked,
// because the plan of their job decides when they are placed.
import Model

struct PodIndex: Equatable, Sendable {
    /// Which nodes a pod accepts, and what it would take there.
    struct Demand: Hashable, Sendable {
        var nodeName: String?
        var nodeSelector: [String: String]
        var affinity: Affinity
        var requests: ResourceAmounts
        var gpuVendor: GPUVendor?
    }

    private(set) var byNode: [NodeID: Set<String>] = [:]
    /// Like `byNode`, without the pods that have ended.
    private(set) var liveByNode: [NodeID: Set<String>] = [:]
    private(set) var byOwner: [PodOwner: Set<String>] = [:]
    private(set) var withoutDirectory: [PodOwner: Set<String>] = [:]
    private(set) var parked: [Demand: Set<String>] = [:]
    private(set) var unparked: Set<String> = []
    /// The pods that wait for a node and are not parked.
    private(set) var unbound: Set<String> = []

    mutating func set(_ pod: PodRecord, isPresent: Bool) {
        func edit(_ names: inout Set<String>) {
            let hasChanged: Bool = isPresent ? names.insert(pod.name).inserted : names.remove(pod.name) != nil
            precondition(hasChanged, "an index lists each of its pods once")
        }
        func edit<Key>(_ groups: inout [Key: Set<String>], at key: Key?) {
            guard let key else { return }
            edit(&groups[key, default: []])
            if groups[key]?.isEmpty == true { groups[key] = nil }
        }
        edit(&byNode, at: pod.node)
        edit(&liveByNode, at: pod.status.phase.isTerminal ? nil : pod.node)
        edit(&byOwner, at: pod.owner)
        edit(&withoutDirectory, at: pod.status.reason == PodStatus.directoryNotShared ? pod.owner : nil)
        guard !pod.isParked else { return edit(&parked, at: pod.spec.demand) }
        edit(&unparked)
        if pod.isUnbound { edit(&unbound) }
    }
}

extension PodSpec {
    fileprivate var demand: PodIndex.Demand {
        .init(
            nodeName: nodeName, nodeSelector: nodeSelector, affinity: affinity, requests: requests, gpuVendor: gpuVendor
        )
    }
}

extension PodRecord {
    var isParked: Bool {
        if case .gather = owner { false } else { isUnbound && !pendingReasons.isEmpty }
    }
}

extension SchedulingMachine {
    /// Call this for each change of the pod table.
    mutating func reindex(from old: PodRecord?, to new: PodRecord?) {
        if let old { podIndex.set(old, isPresent: false) }
        if let new { podIndex.set(new, isPresent: true) }
        changeMark.advance()
        if old?.isParked == true || new?.isParked == true { parkedMark.advance() }
        for case let owner? in [old?.owner, new?.owner] {
            ownerMarks[owner] = podIndex.byOwner[owner] == nil ? nil : ChangeMark()
        }
    }

    func records(_ names: some Sequence<String>) -> [PodRecord] { names.sorted().compactMap { podTable[$0]?.record } }

    /// Sorts the uids, because records are large.
    func recordsByAge(_ names: some Sequence<String>) -> [PodRecord] {
        names.map { (podTable[$0]?.record.uid ?? 0, $0) }.sorted(by: <).compactMap { podTable[$0.1]?.record }
    }

    /// The pods that are bound to a node, ordered by name.
    public func pods(on node: NodeID) -> [PodRecord] { records(podIndex.byNode[node] ?? []) }

    /// The pods of an owner, ordered by name.
    public func pods(ownedBy owner: PodOwner) -> [PodRecord] { records(podIndex.byOwner[owner] ?? []) }

    /// The pods of an owner that their nodes have turned away for lack of its shared directory, ordered by name.
    public func podsWithoutDirectory(ownedBy owner: PodOwner) -> [PodRecord] {
        records(podIndex.withoutDirectory[owner] ?? [])
    }

    /// The pods that wait for a node, oldest first.
    public var unboundPods: [PodRecord] { recordsByAge(podIndex.unbound.union(podIndex.parked.values.joined())) }

    /// Ordered by name.
    public var unparkedPods: [PodRecord] { records(podIndex.unparked) }

    /// One of each group of parked pods that accept the same nodes and ask for the same resources, in no particular order.
    public var parkedSpecs: [PodSpec] { podIndex.parked.values.compactMap { $0.first.flatMap(pod(named:))?.spec } }

    public var nodesWithPods: [NodeID] { podIndex.byNode.keys.sorted() }

    public func livePodCount(on node: NodeID) -> Int { podIndex.liveByNode[node]?.count ?? 0 }

    /// The ids of the scatter jobs that have pods, sorted.
    public var gathersWithPods: [String] {
        podIndex.byOwner.keys.compactMap { if case .gather(let id) = $0 { id } else { nil } }.sorted()
    }
}
