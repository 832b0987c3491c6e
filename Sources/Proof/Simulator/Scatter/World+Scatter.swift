// Scatter jobs in a simulation. Submitting clients, roots, leaves, each node's slots (the cores that it grants to
// leaves) and each node's content store (its files of job data, called blobs) are simulated programs that drive the
// real state machines. This file has what they share: their state, their timers, and how they read a job's record.
import Model
import NodeCore
import PodCore
import ScatterJobs
import Scheduling
import Wire

/// The state of a simulation's scatter jobs that lives outside the nodes.
final class ScatterScene {
    /// Every shard of a job with input has this many bytes.
    static let shardBytes = 10

    /// The credentials that submit jobs. The three submitting clients use them in turn, so the first credential has
    /// two.
    static let owners: [String] = ["credential a", "credential b"]
    /// The memory that each node has for pods.
    static let memoryBytes: UInt64 = 4 << 30

    var ledger = ScatterLedger()
    var runs: RunLedger = RunLedger()
    var progress: ProgressLedger = ProgressLedger()
    /// The host on which no setup ever ends.
    var hostOfFrozenSetups: Int?
    /// The commands that hang in the kernel. They outlive their leaves.
    var unkillable: [(command: SimulatedCommand, leaf: SimulatedLeaf)] = []
    /// How often each shard of a ``Sweep`` or a ``Hang`` has run.
    var sweepRuns: [Int: Int] = [:]
    /// Each submitter's present job, by the index of the client.
    var submissions: [Int: Submission] = [:]
    /// In a simulation of chained jobs (jobs that read other jobs' results), all jobs that each submitter keeps.
    var pipelines: [Int: [Submission]] = [:]
    var chains: ChainLedger = ChainLedger()
    var checkpoints: CheckpointLedger = CheckpointLedger()
    /// The mark of each file that is a checkpoint, by its name.
    var marks: [String: CheckpointMark] = [:]
    /// What each blob of cache keys holds.
    var keyLists: [ContentDigest: [UInt8]] = [:]
    var roots: [SimulatedRoot] = []
    var leaves: [SimulatedLeaf] = []
    /// The pods whose process has been started.
    var startedPods: Set<PodPlace> = []
    /// When the timers of roots, leaves and slots last ran.
    var sweptAt: MonotonicTime = .zero
    /// When the nodes last looked for missing heartbeats.
    var watchedAt: MonotonicTime = .zero
    /// The content store of each host, by the host's index.
    var stores: [SimulatedContent] = []
    var slots: [Int: SimulatedSlots] = [:]
    /// The owner of each job, by its key.
    var ownerOfJob: [UInt64: String] = [:]
    /// What each blob holds: the random value of every shard that succeeded.
    var values: [ContentDigest: [Int: UInt64]] = [:]
    var nextSession: UInt64 = 1
    /// The call-backs that wait for a linearizable read, by the id of the read. The ids do not overlap with those of
    /// the reads for pods and queues.
    var reads: [UInt64: (Bool) throws -> Void] = [:]
    var nextRead: UInt64 = 1 << 60

    func openJobs(of client: SimulatedClient) -> [Submission] {
        submissions[client.index].map { [$0] } ?? pipelines[client.index] ?? []
    }
}

/// Identifies a pod on one host. `life` is the start count of that host's agent, so a restart gives a different place.
struct PodPlace: Hashable {
    var host: Int
    var life: Int
    var key: RunKey
}

extension World {
    /// Whether faults of roots, leaves, shards and stores are currently switched off.
    var isCalm: Bool { isPeaceful || settings.isHealthy || settings.hasLongWork }

    func planScatterJobs() {
        guard settings.scatterJobs else { return }
        scatter.stores = hosts.map { _ in SimulatedContent() }
        every(settings.hasLongWork ? 100_000..<200_000 : 10_000..<30_000) { try $0.runPrograms() }
        for i in hosts.indices { every(100_000..<400_000) { try $0.keepContent(of: i) } }
        if settings.hasPlannedChanges { every(200_000..<800_000) { try $0.changePlans() } }
        every(500_000..<2_500_000) { world in
            // Do not wipe a store in simulations in which nodes are lost for good. Such a loss already destroys one of a
            // blob's two copies, so the other copy must stay.
            guard !world.isCalm, world.settings.losses == 0, world.settings.lastingFaults.isEmpty else { return }
            world.loseContent(of: Int(world.generator.next() % UInt64(world.hosts.count)))
        }
    }

    private func runPrograms() throws {
        var pods: [(place: PodPlace, name: String)] = []
        for host in hosts {
            for key in host.pods?.running ?? [] {
                pods.append((PodPlace(host: host.index, life: host.life, key: key), key.name))
            }
        }
        try reviewUnkillableCommands()
        // After a pause, the agent may look before the heartbeats have come.
        try watchHeartbeats()
        try runRoots(in: pods)
        try runLeaves(in: pods)
        for i in hosts.indices { try keepSlots(of: i, elapsed: now - scatter.sweptAt) }
        scatter.sweptAt = now
        try checkProgress()
        if settings.isHealthy { try scatter.runs.checkWaits(oracle.replica.scatterJobs, now: now) }
    }

    private func every(_ microseconds: Range<Int64>, _ action: @escaping (World) throws -> Void) {
        schedule(
            after: random(microseconds),
            .later { [weak self] in
                guard let self else { return }
                try action(self)
                every(microseconds, action)
            })
    }

    /// Sends a command about a job. `then` gets nil if the command should be sent again.
    func ask(
        _ client: SimulatedClient, about job: ScatterJob, _ action: ScatterJobCommand.Action,
        then: @escaping (SchedulingResult?) throws -> Void = { _ in }
    ) {
        ask(client, .scatter(ScatterJobCommand(job.id, key: job.key, action))) { ending in
            guard case .result(.scheduling(let result)) = ending else { return try then(nil) }
            if result.error?.code == .badInput { throw Violation("\(result) answers a valid command") }
            try then(result)
        }
    }

    /// Updates a client's copy of a job's record from the cluster. `then` gets nil if the job is gone, and is not
    /// called without an answer.
    func follow(_ client: SimulatedClient, _ job: ScatterJob, then: @escaping (ScatterJob?) throws -> Void) {
        query(client, "scatter/\(job.id)/\(job.input.count)/\(job.results.count)") { ending in
            if case .refused(let error) = ending, error.code == .notFound { return try then(nil) }
            guard case .document(let document) = ending else { return }
            guard let update = ScatterJobUpdate(document: document) else {
                throw Violation("the update of gather \(job.id) cannot be read")
            }
            var copy = job
            update.apply(to: &copy)
            try then(copy)
        }
    }

    /// Reads a job's JSON description as a pod does, through its node. `then` is called once, with nil if there is no
    /// answer.
    func readDocument(
        of id: String, leaf: String? = nil, through i: Int, then: @escaping (World, JSONValue?) throws -> Void
    ) {
        let read: UInt64 = scatter.nextRead
        scatter.nextRead += 1
        scatter.reads[read] = { [weak self] isReady in
            let document: JSONValue? =
                if !isReady { nil } else if let leaf { self?.hosts[i].core?.leafDocument(leaf, of: id) } else {
                    self?.hosts[i].core?.gatherDocument(id)
                }
            self?.onMachine(i, after: .microseconds(100)) { try then($0, document) }
        }
        onMachine(i, after: .microseconds(100)) { if $0.hosts[i].isUp { $0.feed(i, .localRead(read)) } }
        onMachine(i, after: .seconds(1)) { try $0.scatter.reads.removeValue(forKey: read)?(false) }
    }

    /// What is left of scatter jobs after their submitters have finished; nil if nothing is.
    var scatterLeftovers: String? {
        if let job = oracle.replica.scatterJobs.jobs.first { return "gather \(job.id) is left" }
        if let root = scatter.roots.first { return "a root of gather \(root.job.id) still runs" }
        if let leaf = scatter.leaves.first { return "\(leaf.pod) still runs" }
        return scatter.stores.firstIndex { !$0.files.isEmpty }.map { "node \($0) keeps data of deleted gathers" }
    }
}
