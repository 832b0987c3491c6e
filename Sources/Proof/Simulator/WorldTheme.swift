import Model
import Protocol

/// Simulations that focus on one kind of fault, which the ordinary seeds do not have.
public enum WorldTheme: String, Sendable, CaseIterable {
    /// Rolling upgrades, and back: see `World+Upgrades.swift`.
    case upgrades
    /// Copied nodes: see `World+Copies.swift`.
    case copies
    /// Datagrams that come back to their sender: see `World+Strangers.swift`.
    case strangers
    /// Queues at their memory limit: see `World+FullQueues.swift`.
    case fullQueues = "full-queues"
    /// Workloads, which are scaled, changed, rolled back and restarted: see `World+Workloads.swift`.
    case workloads
    /// Workloads with singleton pods, which must never run twice at a time.
    case singletonPods = "single-pods"
    /// Locks whose holders are asked to resign, while nodes freeze and the network splits.
    case locks
    /// Disks whose writes take about as long as an election timeout, even after the last fault.
    case slowDisks = "slow-disks"
    /// Damaged logs, often a leader's while it reaches only nodes that lag behind: see `World+Damage.swift`.
    case damagedLogs = "damaged-logs"
    /// Wall clocks that step in both directions, while leaders change.
    case clockSteps = "clock-steps"
    /// Reads from leaders that are deposed or just elected: see `World+StaleReads.swift`.
    case staleReads = "stale-reads"
    /// Scatter jobs, whose roots and leaves are replaced and whose data is lost and repaired: see `Scatter/World+Scatter.swift`.
    case scatter
    /// Scatter jobs that reuse results and build on each other, under the same faults: see `Scatter/World+Chains.swift`.
    case chains
    /// Bad links and disks of a minority that stay: see `World+LastingFaults.swift`.
    case lasting
    /// Long shards and pods under faults that pass: see `World+PassingFaults.swift`.
    case passing
    /// Scatter jobs and pipelines on disks of unequal size, which fill now and then: see `Scatter/SimulatedEviction.swift`.
    case unequalDisks = "unequal-disks"
    /// A job with short or long shards, beside a host that fails every command: see `Scatter/World+Sweeps.swift`.
    case sweeps
    /// Scatter jobs with checkpoints, which are also updated while they run: see `Scatter/SimulatedKeeper.swift`.
    case checkpoints
    /// A job in which one process freezes for good, or only looks frozen: see `Scatter/World+Hangs.swift`.
    case hangs
    /// Scatter jobs whose processes freeze for good beside all other faults: see `Scatter/World+Freezes.swift`.
    case frozen
}

extension WorldSettings {
    public init(seed: UInt64, theme: WorldTheme) {
        guard theme != .workloads, theme != .singletonPods else {
            self = .short(seed: seed)
            keepWorkloads(areSingle: theme == .singletonPods)
            if !singletonPods, seed % 4 == 1 {
                (onlyUpdatesInPlace, chaos, faultPause) = (true, .seconds(15), .seconds(3))
            }
            if singletonPods, seed % 4 == 3 { crashes = true }
            if singletonPods, seed % 4 == 2 { (hasShortOutages, faultPause) = (true, .milliseconds(500)) }
            return
        }
        self.init(seed: seed)
        onlyPausesLeaders = false
        damage = .none
        deadVoterGrace = .seconds(300)
        chaos = .seconds(6)
        switch theme {
        case .upgrades: upgradeNodes(seed)
        case .copies: copyNodes()
        case .strangers: reflections = 0.5
        case .workloads, .singletonPods: break
        case .slowDisks:
            self = withBasicFaults()
            (syncTime, fastDisks) = (.milliseconds(seed % 2 == 0 ? 200 : 400), seed % 3 == 0 ? 1 : 0)
            nodes = 3
            expect = 3
            founders = 3
            clients = 2
            (crashes, diskFaults, loss, snapshotEntries) = (true, false, min(loss, 0.02), 200)
            (chaos, faultPause, timeout) = (.seconds(15), .seconds(6), .seconds(150))
        case .damagedLogs:
            (nodes, expect, founders) = (3, 3, 3)
            (damage, crashes, partitions, pauses, diskFaults) = (.withinBudget, true, true, false, false)
            (loss, faultPause, snapshotEntries) = (0, .milliseconds(1_500), 50_000)
        case .clockSteps: (wallClockSteps, partitions, nodes) = (true, true, max(nodes, 3))
        case .staleReads:
            self = .quiet(seed: seed)
            // Of three voters, a leader makes reads wait for its whole log: see `Raft+EarlyCommit.swift`.
            if seed % 4 != 3 { (nodes, expect, founders) = (5, 5, 5) }
            (provokesStaleReads, clients, chaos, faultPause) = (true, 4, .seconds(8), .seconds(2))
            // A round of heartbeats then ends before a new leader's first entry is committed.
            syncTime = .milliseconds(10)
        case .scatter: submitScatterJobs(seed)
        case .chains: chainScatterJobs(seed)
        case .checkpoints: keepCheckpoints(seed)
        case .frozen: freezeProcesses(seed)
        case .hangs:
            self = .quiet(seed: seed)
            hang = Hang(seed: seed)
            keepsCheckpoints = hang?.hasCheckpoints == true
            (scatterJobs, clients, cores, storageBudget, timeout) = (true, 1, 2, 1 << 20, .seconds(150))
            silentNodeGrace = Hang.grace
        case .lasting: keepFaults(seed)
        case .passing: passFaults(seed)
        case .unequalDisks: makeDisksUnequal(seed)
        case .sweeps:
            self = .quiet(seed: seed)
            sweep = Sweep(seed: seed)
            (scatterJobs, clients, cores, storageBudget, timeout) = (true, 1, 2, 1 << 20, .seconds(60))
        case .locks:
            self = withBasicFaults()
            resignations = true
            vanishing = 0.1
            clockDrift = 20_000
            nodes = 3
            expect = 3
            founders = 3
            clients = 6
            (partitions, pauses, diskFaults, loss) = (true, true, false, min(loss, 0.02))
            faultPause = .seconds(1)
        case .fullQueues:
            queueMemory = 150_000
            clients = 6
            strays = 0
            largeBodies = 0.5
            diskFaults = false
            (crashes, faultPause) = (true, .milliseconds(300))
        }
    }

    /// Sets up a simulation of workloads, with all faults of the ordinary seeds. With `areSingle`, the pods are
    /// singletons, which run under leases. Clocks then neither jump nor stand still, because the leases rely on them.
    /// Crashes are left out too, because they would cut most leases short.
    private mutating func keepWorkloads(areSingle: Bool) {
        workloads = true
        clients = max(clients, 5)
        timeout = .seconds(90)
        guard areSingle else { return }
        singletonPods = true
        clockJumps = false
        suspensions = false
        clockDrift = 20_000
        nodes = max(nodes, 3)
        partitions = true
        crashes = false
        (onlyPausesLeaders, damage, loss) = (false, .none, 0)
        // Make the faults long enough for the cluster to give up a node that is still running.
        (chaos, faultPause) = (.seconds(12), .seconds(4))
    }

    /// Sets up a simulation of scatter jobs. Any sixteen consecutive seeds cover every kind of fault, most of them on
    /// top of the ordinary faults, and include two runs without faults.
    private mutating func submitScatterJobs(_ seed: UInt64) {
        nodes = min(max(nodes, 3), 4)
        expect = 3
        founders = 3
        switch seed % 16 {
        case 1, 5, 9, 13:
            crashes = true
            damage = seed % 16 == 9 ? .beyondBudget : .withinBudget
            fences = seed % 16 == 13 ? 2 : 0
        case 3, 7, 11, 15: upgradeNodes(seed)
        case 2, 10:
            self = .quiet(seed: seed)
            chaos = .seconds(6)
            isHealthy = true
            hasPlannedChanges = seed % 16 == 10
        case 4:
            nodes = 4
            hasPlannedChanges = true
            wallClockSteps = true
            reflections = 0.5
        case 6:
            nodes = 4
            losses = 1
            deadVoterGrace = .seconds(1)
            diskFaults = false
            orders = false
            quickGossip = true
        case 8: copyNodes()
        case 12:
            self = WorldSettings(seed: seed, theme: .slowDisks)
            chaos = .seconds(6)
        case 14: pauseLeadersOnly()
        default:
            self = .quiet(seed: seed)
            hasLongOutages = true
            (chaos, faultPause) = (.seconds(15), .milliseconds(300))
        }
        scatterJobs = true
        silentNodeGrace = .seconds(3)
        clients = 3
        timeout = max(timeout, .seconds(90))
        var generator = SeededGenerator(seed: seed)
        cores = Int.random(in: 1...2, using: &generator)
        storageBudget = Int.random(in: 2_000...3_000, using: &generator)
    }

    private mutating func keepCheckpoints(_ seed: UInt64) {
        let worlds: [UInt64] = [1, 4, 14, 6, 9, 8]
        submitScatterJobs(seed &* 16 &+ worlds[Int(seed % 6)])
        (keepsCheckpoints, cores, chaos) = (true, 2, .seconds(10))
    }

    /// Sets up frozen processes in the worlds of `scatter` and `checkpoints`. Any 45 consecutive seeds try each kind of
    /// process in each of them.
    private mutating func freezeProcesses(_ seed: UInt64) {
        let worlds: [UInt64] = [1, 0, 3, 4, 6, 12, 14]
        if seed % 9 < 7 { submitScatterJobs(seed &* 16 &+ worlds[Int(seed % 9)]) } else { keepCheckpoints(seed / 9) }
        let kinds: [Freeze] = Freeze.allCases
        freezes = [kinds[Int(seed % UInt64(kinds.count))], seed % 2 == 0 ? .root : .leaf]
        timeout = timeout + World.writerHang
    }

    /// Sets up a simulation of scatter jobs that read each other's results. Each number in `worlds` selects one
    /// combination of faults in ``submitScatterJobs(_:)``, and any eight consecutive seeds use all of them.
    private mutating func chainScatterJobs(_ seed: UInt64) {
        let worlds: [UInt64] = [1, 3, 4, 14, 6, 5, 7, 8]
        submitScatterJobs(seed &* 16 &+ worlds[Int(seed % 8)])
        chainsJobs = true
        cores = 2
        storageBudget *= 4
    }

    /// Sets up unequal disks under crashes, upgrades or paused leaders. Odd seeds have pipelines. No node is lost for
    /// good, because it might have the only copy of a result that was read.
    private mutating func makeDisksUnequal(_ seed: UInt64) {
        let worlds: [UInt64] = [1, 3, 14]
        submitScatterJobs(seed &* 16 &+ worlds[Int(seed % 3)])
        hasUnequalDisks = true
        chainsJobs = seed % 2 == 1
        if chainsJobs { (cores, storageBudget, chaos) = (2, storageBudget * 2, .seconds(12)) }
    }

    /// Sets up a simulation with lasting faults. Any 52 consecutive seeds try each fault with each kind of work.
    private mutating func keepFaults(_ seed: UInt64) {
        var generator = SeededGenerator(seed: seed)
        let kinds: [LastingFault] = LastingFault.allCases
        switch seed % 4 {
        case 0: clients = 7
        case 1: keepWorkloads(areSingle: false)
        case 2: keepWorkloads(areSingle: true)
        default: submitScatterJobs(seed &* 16 &+ 1)
        }
        nodes = [3, 3, 3, 4, 5].randomElement(using: &generator) ?? 3
        (expect, founders) = (3, 3)
        lastingFaults = [kinds[Int(seed % UInt64(kinds.count))]]
        // Five voters bear two faults, but the two copies of a job's data do not.
        if nodes == 5, !scatterJobs { lastingFaults.append(generator.chance(0.5) ? .hungDisk : .failedDisk) }
        (damage, diskFaults, largeBodies, loss) = (.none, false, 0.5, min(loss, 0.1))
        quickGossip = generator.chance(0.3)
        (chaos, faultPause, timeout) = (.seconds(3), max(faultPause, .seconds(1)), .seconds(150))
    }

    /// Sets up a simulation of long work. Any 49 consecutive seeds try each pair of passing faults.
    private mutating func passFaults(_ seed: UInt64) {
        let kinds: [PassingFault] = PassingFault.allCases
        let count = UInt64(kinds.count)
        self = .quiet(seed: seed)
        if seed % 4 == 3 { (nodes, expect, founders) = (5, 5, 5) }
        passingFaults = [kinds[Int(seed % count)], kinds[Int(seed / count % count)]]
        endsWithLostHost = seed % 3 == 0
        (scatterJobs, clients, storageBudget) = (true, 2, 3_000)
        // Each node has a slot left for the shard of a lost one.
        cores = 2
        (silentNodeGrace, podLease, timeout) = (.seconds(30), .seconds(30), .seconds(150))
    }

    private mutating func upgradeNodes(_ seed: UInt64) {
        nodes = max(nodes, 3)
        var plan = Upgrade(from: FeatureLevel.highest - 1, to: FeatureLevel.highest)
        switch seed % 3 {
        case 0: workloads = true
        case 1:
            plan = Upgrade(from: FeatureLevel.highest, to: FeatureLevel.highest + 1)
            plan.isHeld = true
        default:
            plan.isLastLate = true
            nodes = max(nodes, 4)
        }
        upgrade = plan
        expect = 3
        founders = 3
        clients = max(clients, 5)
        timeout = .seconds(90)
    }

    /// Sets up a simulation whose only faults are copied nodes and slow answers. If nodes fell silent or the network
    /// were split, a node and its copy could both vote.
    private mutating func copyNodes() {
        self = withBasicFaults()
        nodes = max(nodes, 3)
        expect = 3
        founders = 3
        copies = 4
        crashes = false
        partitions = false
        pauses = false
        diskFaults = false
        orders = false
        loss = 0
        duplication = 0
    }
}
