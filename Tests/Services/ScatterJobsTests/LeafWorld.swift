import Model
import Scheduling
import Testing

@testable import ScatterJobs

/// The leader's plan and the scheduler on nodes whose pods start at once, and whose leaves end as soon as they are dismissed.
struct LeafWorld {
    var machine = ScatterJobMachine()
    var scheduling = SchedulingMachine()
    var nodes: [ScatterNode]
    var now: UInt64 = 1_000
    /// The status of a leaf that starts on a node, by the node's name.
    var rejections: [String: String] = [:]
    private var plan = ScatterPods()
    private var generator = SeededGenerator(seed: 1)
    private var index: UInt64 = 0

    init(nodes count: Int = 1, cores: UInt64, gibibytes: UInt64 = 16) {
        nodes = (0..<count).map {
            var view = NodeView(id: node(UInt64($0 + 1)), name: "n\($0)")
            view.capacity = ResourceAmounts(memoryBytes: gibibytes << 30, cpuMilli: cores * 1_000)
            return ScatterNode(view, isPresent: true, machine: "\($0)")
        }
    }

    var census: LeafCensus { LeafCensus(machine, scheduling, nodes: nodes) }
    func waits(_ id: String) -> String { census.waits(of: id, now: now).joined(separator: "; ") }
    var nextDeadline: MonotonicTime? { plan.nextDeadline }
    func isOutgrown(_ id: String) -> Bool { machine[id].map(plan.isOutgrown) ?? false }

    /// The nodes of the job's running leaves.
    func leaves(_ id: String) -> [String] {
        scheduling.pods(ownedBy: .gather(id)).filter { $0.name.contains("-leaf-") && $0.status.phase == .running }
            .compactMap { pod in nodes.first { $0.view.id == pod.node }?.view.name }.sorted()
    }

    mutating func send(_ id: String, _ action: ScatterJobCommand.Action) {
        index += 1
        #expect(
            machine.apply(ScatterJobCommand(id, key: machine[id]?.key ?? 0, action), index: index, now: now).error
                == nil)
    }

    /// Without `shards`, the job's input has not begun.
    mutating func submit(
        _ id: String, by owner: String = "", shards: Int?, gibibytes: UInt64 = 0,
        _ change: (inout ScatterGatherSpec) -> Void = { _ in }
    ) {
        var spec = ScatterGatherSpec(name: id, leaf: "true", sharder: .arguments)
        spec.sharesSlots = true
        change(&spec)
        var seed = ScatterJob(id: id, spec: spec)
        var container = ContainerSpec(name: "main", image: "i")
        seed.rootPod = PodSpec(name: "root", containers: [container], restartPolicy: .never)
        if gibibytes > 0 { container.resources.memoryBytes = gibibytes << 30 }
        container.resources.gpus = spec.resources.gpus
        seed.leafPod = PodSpec(name: "leaf", containers: [container], restartPolicy: .onFailure)
        (seed.key, seed.owner) = (index + 1, owner)
        send(id, .create(seed))
        if let shards { feed(id, upTo: shards) }
    }

    mutating func feed(_ id: String, upTo shards: Int) {
        var (feed, segment) = (ScatterJobCommand.Feed(), InputSegment())
        (segment.blob, segment.endShard) = (Blob(digest: .absent, size: 1, holders: [node(1)]), shards)
        (feed.opens, feed.position, feed.segments) = (true, machine[id]?.input.count ?? 0, [segment])
        send(id, .feed(feed))
    }

    /// The root reports long shards on these nodes, and the shards that are done.
    mutating func report(_ id: String, running: [String] = [], done: Range<Int> = 0..<0, retried: Int = 0) {
        var (commit, batch) = (ScatterJobCommand.Commit(), ResultBatch())
        (batch.blobs, batch.done) = ([Blob(digest: .absent, size: 1, holders: [node(1)])], ShardSet(Array(done)))
        (commit.epoch, commit.position) = (machine[id]?.epoch ?? 0, machine[id]?.results.count ?? 0)
        (commit.batches, commit.status.running, commit.status.retried) = (
            done.isEmpty ? [] : [batch], running.count, retried
        )
        commit.status.runningShards = running.map { RunningShard(shard: 0, pod: "", node: $0) }
        commit.status.nodes = running.map { GatherNodeShare(node: $0, done: 0, running: 1) }
        send(id, .commit(commit))
    }

    mutating func cancel(_ id: String) { _ = machine.apply(onBehalfOf: .cancelGather(id: id), now: now) }

    mutating func apply(_ command: SchedulingCommand) {
        index += 1
        #expect(scheduling.apply(command, index: index, now: now).error == nil)
    }

    private mutating func set(_ pod: PodRecord, _ status: PodStatus, isGone: Bool = false) {
        guard let node = pod.node else { return }
        apply(
            .report([
                PodReport(
                    name: pod.name, uid: pod.uid, generation: pod.generation, node: node, status: status, gone: isGone)
            ]))
    }

    /// One turn of the leader and the nodes. Returns whether anything changed.
    @discardableResult
    mutating func turn(dismisses: Bool = true, after milliseconds: UInt64 = 250) -> Bool {
        now += milliseconds
        let (before, time) = (scheduling.pods, MonotonicTime.zero + .milliseconds(Int64(now)))
        let steps = plan.steps(machine, scheduling, nodes: { [nodes] in nodes }, now: time)
        let pending = scheduling.unboundPods.filter { !plan.heldBack.contains($0.name) }
        let placed = Placement.place(
            pending: pending, nodes: nodes.map(\.view), existing: before, generator: &generator)
        apply(.explain(placed.explanations(for: pending)))
        apply(.bind(placed.bindings))
        for step in steps {
            switch step {
            case .pods(let command): apply(command)
            case .job(let command): send(command.id, command.action)
            }
        }
        for pod in scheduling.pods where pod.node != nil {
            let rejection = nodes.first { $0.view.id == pod.node }.flatMap { rejections[$0.view.name] }
            if pod.deleting {
                set(pod, pod.status, isGone: true)
            } else if pod.status.phase == .pending, let rejection, pod.name.contains("-leaf-") {
                set(pod, PodStatus(phase: .failed, reason: rejection, message: "no room"))
            } else if pod.status.phase == .pending {
                set(pod, PodStatus(phase: .running))
                if let id = ScatterPods.job(ofRoot: pod.name), machine.running.contains(id) { send(id, .claim) }
            }
        }
        if dismisses { dismiss() }
        return scheduling.pods != before
    }

    mutating func dismiss() {
        let allotment = LeafAllotment(census)
        for node in nodes.map(\.view.id) {
            let limits = allotment.limits(on: node)
            for job in machine.jobs {
                guard let limit = limits[job.key] else { continue }
                let leaves = scheduling.pods(on: node).filter {
                    $0.name.hasPrefix("gather-\(job.id)-leaf-") && $0.status.phase == .running
                }
                for pod in leaves.dropFirst(limit.count) { set(pod, PodStatus(phase: .succeeded)) }
            }
        }
    }

    /// Turns until nothing changes and the leader waits for nothing, which must happen.
    mutating func settle(dismisses: Bool = true, _ place: SourceLocation = #_sourceLocation) {
        for _ in 0..<30 where !turn(dismisses: dismisses) && plan.nextDeadline == nil { return }
        Issue.record("the plan does not settle", sourceLocation: place)
    }
}
