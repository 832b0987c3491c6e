import Model
import Protocol

/// Worlds about one kind of fault, which the ordinary seeds do not have.
public enum WorldTheme: String, Sendable, CaseIterable {
    /// Rolling upgrades, and back: see `World+Upgrades.swift`.
    case upgrades
    /// Copied nodes: see `World+Copies.swift`.
    case copies
    /// Datagrams that come back to their sender: see `World+Strangers.swift`.
    case strangers
    /// Queues at their memory limit: see `World+FullQueues.swift`.
    case fullQueues = "full-queues"
    /// Workloads, which are scaled, changed, taken back and restarted: see `World+Workloads.swift`.
    case workloads
    /// Workloads of whose pods there may be one only.
    case singlePods = "single-pods"
    /// Locks whose holders are asked to resign, while nodes freeze and the network splits.
    case locks
    /// Disks whose writes take about as long as an election timeout, for good.
    case slowDisks = "slow-disks"
    /// Wall clocks that step in both directions, while leaders change.
    case clockSteps = "clock-steps"
    /// Scatter jobs, whose roots and leaves are replaced and whose data is lost and repaired: see `Scatter/World+Scatter.swift`.
    case scatter
    /// Scatter jobs that reuse results and build on each other, under the same faults: see `Scatter/World+Chains.swift`.
    case chains
}

extension WorldSettings {
    public init(seed: UInt64, theme: WorldTheme) {
        guard theme != .workloads, theme != .singlePods else {
            self = .short(seed: seed)
            keepWorkloads(areSingle: theme == .singlePods)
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
        case .workloads, .singlePods: break
        case .slowDisks:
            self = withoutLaterFaults()
            (syncTime, fastDisks) = (.milliseconds(seed % 2 == 0 ? 200 : 400), seed % 3 == 0 ? 1 : 0)
            (nodes, expect, founders, clients) = (3, 3, 3, 2)
            (crashes, diskFaults, loss, snapshotEntries) = (true, false, min(loss, 0.02), 200)
            (chaos, faultPause, patience) = (.seconds(15), .seconds(6), .seconds(150))
        case .clockSteps: (wallClockSteps, partitions, nodes) = (true, true, max(nodes, 3))
        case .scatter: submitScatterJobs(seed)
        case .chains: chainScatterJobs(seed)
        case .locks:
            self = withoutLaterFaults()
            (resignations, vanishing, clockDrift) = (true, 0.1, 20_000)
            (nodes, expect, founders, clients) = (3, 3, 3, 6)
            (partitions, pauses, diskFaults, loss) = (true, true, false, min(loss, 0.02))
            faultPause = .seconds(1)
        case .fullQueues:
            queueMemory = 150_000
            (clients, strays, largeBodies, diskFaults) = (6, 0, 0.5, false)
            (crashes, faultPause) = (true, .milliseconds(300))
        }
    }

    /// All faults of the ordinary seeds. For single pods, crashes are left out, because a node that starts again has no such pod, and
    /// clocks neither jump nor stand still.
    private mutating func keepWorkloads(areSingle: Bool) {
        workloads = true
        clients = max(clients, 5)
        patience = .seconds(90)
        guard areSingle else { return }
        singlePods = true
        (clockJumps, suspensions, clockDrift) = (false, false, 20_000)
        (nodes, partitions, crashes) = (max(nodes, 3), true, false)
        (onlyPausesLeaders, damage, loss) = (false, .none, 0)
        // Long enough for a node to be given up while it runs on.
        (chaos, faultPause) = (.seconds(12), .seconds(4))
    }

    /// Any sixteen seeds in a row have every kind of fault, most of them on top of the ordinary ones, and two healthy worlds.
    private mutating func submitScatterJobs(_ seed: UInt64) {
        (nodes, expect, founders) = (min(max(nodes, 3), 4), 3, 3)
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
            (nodes, hasPlannedChanges) = (4, true)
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
        clients = 3
        patience = max(patience, .seconds(90))
        var generator: SeededGenerator = SeededGenerator(seed: seed)
        cores = Int.random(in: 1...2, using: &generator)
        storageBudget = Int.random(in: 2_000...3_000, using: &generator)
    }

    /// Any eight seeds in a row have the faults of these worlds of the theme `scatter`.
    private mutating func chainScatterJobs(_ seed: UInt64) {
        let worlds: [UInt64] = [1, 3, 4, 14, 6, 5, 7, 8]
        submitScatterJobs(seed &* 16 &+ worlds[Int(seed % 8)])
        chainsJobs = true
        cores = 2
        storageBudget *= 4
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
        patience = .seconds(90)
    }

    /// Only copies and slow answers. Where nodes fall silent or the network is split, both processes of a node may vote.
    private mutating func copyNodes() {
        self = withoutLaterFaults()
        nodes = max(nodes, 3)
        expect = 3
        founders = 3
        copies = 4
        (crashes, partitions, pauses, diskFaults, orders) = (false, false, false, false, false)
        (loss, duplication) = (0, 0)
    }
}
