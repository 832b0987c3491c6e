import Model

/// The settings of a run: cluster size, faults and their frequency. All derive from the seed, and tests can change
/// them.
public struct WorldSettings: Sendable, CustomStringConvertible {
    /// The number of nodes, from 1 to 7.
    public var nodes: Int
    /// The value of the agents' `--expect` option, the number of nodes needed to bootstrap the cluster: 1, 3 or 5, at
    /// most `nodes`.
    public var expect: Int
    /// The number of nodes that are started with `--expect` and may bootstrap the cluster. The other nodes only join.
    public var founders: Int
    public var clients: Int
    /// How long faults are injected.
    public var chaos: TimeSpan
    /// How long the cluster may take to heal after the last fault.
    public var timeout = TimeSpan.seconds(25)
    /// Probability that a datagram is lost, or delivered twice.
    public var loss = 0.0
    public var duplication = 0.0
    /// Upper limit for the time between two faults.
    public var faultPause: TimeSpan
    public var crashes = true
    public var partitions = true
    public var pauses = true
    public var diskFaults = true
    /// If true, every fault cuts off a node that runs a shard, often for longer than the cluster waits for a silent
    /// node. Every scatter job then runs in a shared directory (`here`), where a shard must not run twice at once.
    public var hasLongOutages: Bool = false
    /// If true, every fault cuts off a node that runs a singleton pod, and ends before the pod's lease does.
    public var hasShortOutages: Bool = false
    /// If true, every fault leaves a leader with outdated state, and reads from it.
    public var provokesStaleReads: Bool = false
    /// If true, an operator cordons nodes and moves their job data away, and the last of four nodes is a worker node,
    /// which never votes. Unless ``isHealthy`` is set, one node also lacks the program that the jobs run.
    public var hasPlannedChanges: Bool = false
    /// The faults that stay, each at another node. They must leave a majority.
    public var lastingFaults: [LastingFault] = []
    /// The faults that pass, one after another. If there are any, they are the only faults, and the clients start long work.
    public var passingFaults: [PassingFault] = []
    public var endsWithLostHost: Bool = false
    /// The one job of a run in which only commands fail.
    public var sweep: Sweep?
    /// The one job of a run in which only a single process freezes.
    public var hang: Hang?
    /// The kinds of process that freeze for good beside the other faults. Each time, the first kind that exists is taken.
    public var freezes: [Freeze] = []
    var hasLongWork: Bool { !passingFaults.isEmpty || sweep != nil || hang != nil }
    public var silentNodeGrace: TimeSpan = .seconds(60)
    public enum Damage: String, Sendable {
        case none
        /// A minority of the voters is damaged. Every committed entry has an intact copy, so everything must heal.
        case withinBudget
        /// Any number of nodes is damaged. The cluster may stop for good, but must never give a wrong answer.
        case beyondBudget
    }

    /// Damaged files, and nodes that lose all their data.
    public var damage = Damage.none
    /// The number of nodes that are fenced for a while, one after another. A fenced node believes that its log
    /// conflicts with the cluster's, and stays silent. Needs ``Damage/withinBudget``.
    public var fences = 0
    /// Leadership transfers, and stops by SIGTERM.
    public var orders = true
    /// Number of voters that die for good, each after the previous one was replaced.
    public var losses = 0
    /// Number of dead voters that may await replacement at the same time.
    public var lossesTogether = 1
    public var deadVoterGrace = TimeSpan.seconds(300)
    /// Size of a snapshot chunk in one message.
    public var chunkBytes: Int
    public var snapshotEntries: Int
    /// Probability that a second copy of a command arrives later, at another node.
    public var strays = 0.0
    /// Probability that a Raft message arrives a second time, behind newer ones. Real networks do so: after a stream
    /// breaks, its last bytes may be read after those of the stream that replaced it.
    public var lateFrames = 0.0
    /// If true, the TimeoutNow message of a leadership transfer may be delayed until the old leader has given up the
    /// transfer.
    public var cutTransfers = false
    /// Probability that the client that has won an election dies instead of renewing, so that its lease must expire.
    public var vanishing = 0.0
    /// All clients compete for locks, or revoke them as `election resign` does.
    public var resignations = false
    /// Fraction of the crashes of single nodes that happen during a write to the log.
    public var crashesInWrites = 0.0
    /// Maximum deviation of a node's clock speed, in millionths.
    public var clockDrift: Int64 = 0
    /// Let clocks jump ahead.
    public var clockJumps = false
    /// Give the machines wall clocks, which step in both directions.
    public var wallClockSteps = false
    /// Suspend machines for up to 3 s, together with their clocks.
    public var suspensions = false
    /// Spread false gossip.
    public var gossipLies = false
    /// Probability that a datagram arrives a second time, up to 4 s later.
    public var lateGossip = 0.0
    /// Number of times that a node's data is copied, and the copy started beside the node.
    public var copies = 0
    /// Probability that an unauthenticated peer sends a datagram back to its sender.
    public var reflections = 0.0
    /// The memory limit of the queues in bytes; nil for none.
    public var queueMemory: Int?
    /// Replace the release of one node after another.
    public var upgrade: Upgrade?
    /// The feature levels of the releases that all nodes run in turn, each for an equal part of ``chaos``. This release
    /// follows them. Not together with ``upgrade``.
    public var levels: [Int] = []
    /// Let the controller clients change workloads instead of individual pods.
    public var workloads = false
    /// All clients update workloads in place. Otherwise every other controller does.
    public var onlyUpdatesInPlace: Bool = false
    /// The workloads' pods are singletons, which must never run twice at a time. Their leases need clocks that neither
    /// jump nor stand still.
    public var singletonPods = false
    /// The length of the leases of singleton pods.
    public var podLease = TimeSpan.seconds(3)
    /// The least time that each write takes, also after the last fault, on all nodes but the first `fastDisks`.
    public var syncTime = TimeSpan.zero
    public var fastDisks = 0
    /// All clients submit scatter jobs.
    public var scatterJobs = false
    /// The scatter jobs have checkpoints, and are capped and held now and then.
    public var keepsCheckpoints: Bool = false
    /// The scatter jobs use the result cache, and read each other's results.
    public var chainsJobs: Bool = false
    /// Each node's resources for scatter jobs: the cores for running shards, and the bytes for storing job data.
    public var cores: Int = 1
    public var storageBudget: Int = 0
    /// Whether the first node has a small budget, and the disks of all nodes are full now and then.
    public var hasUnequalDisks: Bool = false
    /// Nothing fails, not even a shard.
    public var isHealthy: Bool = false
    /// Now and then, slow down the disks of the old voters during a change of the Raft configuration.
    public var slowOutgoing = false
    /// Fraction of jobs with bodies of up to 3 KB, which take several sectors of the log.
    public var largeBodies = 0.0
    /// The only fault is that leaders pause for a while, with many clients reading. Tests whether a deposed leader ever
    /// answers from stale state.
    public var onlyPausesLeaders = false
    /// Gossip ten times faster than in a real cluster.
    public var quickGossip = true

    public init(seed: UInt64) {
        var generator = SeededGenerator(seed: seed &* 0x9E37_79B9_7F4A_7C15 ^ 0xC0)
        let count = [1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7][Int(generator.next() % 11)]
        nodes = count
        let fitting = [1, 3, 5].filter { $0 <= count }
        expect = fitting[Int(generator.next() % UInt64(fitting.count))]
        if nodes >= 3, generator.chance(0.5) { expect = nodes >= 5 && generator.chance(0.5) ? 5 : 3 }
        // At most 2 * `expect` - 1 nodes may bootstrap. With more, both sides of a network split could have `expect`
        // nodes, and each could form a cluster.
        founders = expect == 1 ? 1 : generator.chance(0.5) ? expect : min(nodes, 2 * expect - 1)
        clients = 3 + Int(generator.next() % 4)
        chaos = .milliseconds(Int64(2_500 + generator.next() % 3_000))
        loss = [0, 0.02, 0.1, 0.25][Int(generator.next() % 4)]
        duplication = [0, 0.05, 0.2][Int(generator.next() % 3)]
        faultPause = .milliseconds([200, 500, 1_000, 2_000][Int(generator.next() % 4)])
        crashes = generator.chance(0.85)
        partitions = generator.chance(0.7)
        pauses = generator.chance(0.5)
        diskFaults = generator.chance(0.4)
        orders = generator.chance(0.5)
        chunkBytes = [400, 3_000, 1 << 20][Int(generator.next() % 3)]
        snapshotEntries = [15, 60, 200, 50_000][Int(generator.next() % 4)]
        quickGossip = generator.chance(0.9)
        if nodes >= 3, generator.chance(0.1) { pauseLeadersOnly() }
        strays = [0, 0.05, 0.2][Int(generator.next() % 3)]
        if !onlyPausesLeaders, crashes, nodes >= 3 {
            damage = [.none, .none, .none, .withinBudget, .withinBudget, .beyondBudget][Int(generator.next() % 6)]
        }
        if !onlyPausesLeaders {
            lateFrames = [0, 0.003, 0.03][Int(generator.next() % 3)]
            cutTransfers = orders && partitions && nodes >= 3
            vanishing = 0.2
            crashesInWrites = crashes ? 0.5 : 0
            slowOutgoing = nodes >= 3
            largeBodies = [0, 0.1, 0.5][Int(generator.next() % 3)]
            clockDrift = [0, 10_000, 50_000][Int(generator.next() % 3)]
            suspensions = pauses && generator.chance(0.5)
            clockJumps = generator.chance(0.2)
            gossipLies = generator.chance(0.3)
            lateGossip = [0, 0, 0.02, 0.1][Int(generator.next() % 4)]
            if gossipLies, generator.chance(0.3) { deadVoterGrace = .seconds(1) }
        }
    }

    /// The same settings without wrong clocks, false gossip, late messages and the faults that aim at one moment.
    public func withBasicFaults() -> WorldSettings {
        var settings = self
        settings.lateFrames = 0
        settings.cutTransfers = false
        settings.vanishing = 0
        settings.crashesInWrites = 0
        settings.largeBodies = 0
        settings.slowOutgoing = false
        settings.clockDrift = 0
        settings.clockJumps = false
        settings.suspensions = false
        (settings.gossipLies, settings.lateGossip, settings.deadVoterGrace) = (false, 0, .seconds(300))
        return settings
    }

    /// Turns on ``onlyPausesLeaders``.
    public mutating func pauseLeadersOnly() {
        onlyPausesLeaders = true
        crashes = false
        partitions = false
        pauses = true
        diskFaults = false
        orders = false
        loss = 0
        duplication = 0
        clients = max(clients, 5)
        faultPause = .milliseconds(1_500)
    }

    /// The same faults for a shorter time, for daily test runs.
    public static func short(seed: UInt64) -> WorldSettings {
        var settings = WorldSettings(seed: seed)
        settings.chaos = .milliseconds(1_200)
        settings.faultPause = min(settings.faultPause, .milliseconds(300))
        return settings
    }

    /// Three nodes for ten minutes, without clients or faults.
    public static func quiet(seed: UInt64) -> WorldSettings {
        var settings = WorldSettings(seed: seed)
        settings.nodes = 3
        settings.expect = 3
        settings.founders = 3
        settings.clients = 0
        settings.crashes = false
        settings.partitions = false
        settings.pauses = false
        settings.diskFaults = false
        settings.orders = false
        settings.quickGossip = false
        settings.loss = 0
        settings.duplication = 0
        settings.strays = 0
        settings.damage = .none
        settings = settings.withBasicFaults()
        settings.onlyPausesLeaders = false
        settings.chaos = .seconds(600)
        return settings
    }

    public var description: String {
        let faults: [String] =
            [
                crashes ? "crashes" : nil, partitions ? "partitions" : nil, pauses ? "pauses" : nil,
                diskFaults ? "disk" : nil,
                orders ? "orders" : nil, lateFrames > 0 ? "late \(lateFrames)" : nil,
                clockDrift > 0 ? "drift \(clockDrift)" : nil, clockJumps ? "jumps" : nil,
                suspensions ? "suspensions" : nil,
                gossipLies ? "lies" : nil, damage == .none ? nil : "damage \(damage)",
                upgrade.map { "upgrade \($0.from) to \($0.to)" }, copies > 0 ? "copies" : nil,
                isHealthy ? "none" : nil, losses > 0 ? "dead voters" : nil, syncTime > .zero ? "slow disks" : nil,
                reflections > 0 ? "reflections" : nil, queueMemory.map { "queues of \($0) bytes" },
                sweep?.description, hang?.description, freezes.first.map { "frozen \($0)" },
            ].compactMap { $0 } + lastingFaults.map { "lasting \($0)" } + passingFaults.map { "passing \($0)" }
        return """
            \(nodes) nodes (\(founders) expect \(expect)), \(clients) clients, loss \(loss), duplication \(duplication), strays \(strays), \
            snapshot every \(snapshotEntries), chaos \(chaos), faults: \(faults.joined(separator: " "))
            """
    }
}

/// A rule that must always hold was broken.
public struct Violation: Error, CustomStringConvertible {
    public var description: String
    public init(_ description: String) { self.description = description }
}
