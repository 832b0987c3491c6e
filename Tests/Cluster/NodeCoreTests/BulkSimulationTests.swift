import Model
import Simulator
import TestSettings
import Testing

/// Enough seeds of each kind of world to count whether they reach the situations that they are meant to test.
@Suite(.enabled(if: runsBulkSeeds, "scripts/check release runs these, with COTERIE_BULK_SEEDS=1"))
struct BulkSimulationTests {
    /// A simulation that tests nothing would pass too. So the seeds must really elect, commit, reserve, install, read
    /// and crash.
    @Test func theSeedsReachWhatTheyAreMeantToTest() throws {
        var total = World.Statistics()
        for seed: UInt64 in 500..<515 {
            let world = World(seed: seed)
            try world.run()
            total += world.statistics
        }
        #expect(total.committed > 1_500)
        #expect(total.answers > 1_000)
        #expect(total.reads > 100)
        #expect(total.leaders > 20)
        #expect(total.crashes > 20)
        #expect(total.snapshotsInstalled > 0)
        #expect(total.reservations > 300)
        #expect(total.grants > 10)
        #expect(total.podsBound > 20)
        #expect(total.digestsCompared > 300)
        #expect(total.suspensions + total.clockJumps + total.lies > 0)
        #expect(total.historyOperations > 1_500)
        #expect(total.historyObjects > 500)
        #expect(total.undecidedObjects == 0)
    }

    /// Clocks that differ, stop and jump, and gossip that is wrong or late: the runs must contain all of these, and the
    /// cluster must bear them.
    @Test func clocksAndGossipMayLie() throws {
        var total = World.Statistics()
        for seed: UInt64 in 4_000..<4_015 {
            var settings = WorldSettings(seed: seed)
            settings.nodes = max(settings.nodes, 3)
            settings.clockDrift = 50_000
            (settings.suspensions, settings.clockJumps, settings.gossipLies) = (true, true, true)
            settings.lateGossip = 0.1
            settings.deadVoterGrace = .seconds(1)
            settings.faultPause = .milliseconds(400)
            let world = World(seed: seed, settings: settings)
            try world.run()
            total += world.statistics
        }
        #expect(total.suspensions > 5)
        #expect(total.clockJumps > 5)
        #expect(total.lies > 20)
    }

    /// Workloads are scaled, changed, taken back and restarted during all faults. Afterwards their pods are as wanted.
    @Test func workloadsComeRightAfterTheFaults() {
        let total = statistics(of: .workloads, 7_000..<7_030)
        #expect(total.podsBound > 100 && total.podsUpdated > 10, "\(total)")
    }

    /// Nodes are cut off and paused, and their clocks run too fast or too slow. A pod of which there may be one only never runs on
    /// two of them.
    @Test func aSingletonPodNeverRunsTwice() {
        let total = statistics(of: .singletonPods, 8_000..<8_004)
        #expect(total.podsBound > 10, "\(total)")
    }

    private func damaging(_ seed: UInt64, _ damage: WorldSettings.Damage) -> WorldSettings {
        var settings = WorldSettings(seed: seed)
        settings.nodes = max(settings.nodes, 3)
        settings.onlyPausesLeaders = false
        settings.crashes = true
        settings.damage = damage
        settings.faultPause = .milliseconds(400)
        settings.chaos = .milliseconds(4_000)
        return settings
    }

    /// Bytes go bad on fewer than half of the voters, and some nodes lose all their data. Nothing is lost, and all
    /// nodes recover.
    @Test func damageToAMinorityHealsAndLosesNothing() throws {
        var total = World.Statistics()
        for seed: UInt64 in 2_000..<2_040 {
            let world = World(seed: seed, settings: damaging(seed, .withinBudget))
            try world.run()
            total += world.statistics
        }
        #expect(total.damages > 20)
        #expect(total.recoveries > 10)
        #expect(total.wipes > 0)
    }

    /// Fenced nodes answer nothing and take part in nothing. The others go on without them.
    @Test func fencedNodesAreSilentAndStopNobody() throws {
        var fences = 0
        for seed: UInt64 in 6_000..<6_030 {
            var settings = damaging(seed, .withinBudget)
            settings.fences = 3
            let world = World(seed: seed, settings: settings)
            try world.run()
            fences += world.statistics.fences
        }
        #expect(fences > 15)
    }

    /// Runs worlds about one kind of fault.
    private func statistics(of theme: WorldTheme, _ seeds: Range<UInt64>) -> World.Statistics {
        var total = World.Statistics()
        for seed in seeds {
            let world = World(seed: seed, settings: WorldSettings(seed: seed, theme: theme))
            do { try world.run() } catch { Issue.record("theme \(theme.rawValue), seed \(seed): \(error)") }
            total += world.statistics
        }
        return total
    }

    /// Each node gets the next release under load and during all faults, and some return. The feature level rises only when that
    /// harms nobody, and a node of the release before is refused from then on.
    @Test func aRollingUpgradeHarmsNobody() {
        let total = statistics(of: .upgrades, 27..<45)
        #expect(total.upgrades > 40 && total.returns > 10 && total.refusedReleases > 0, "\(total)")
    }

    /// A copy of a node ends, its original does not, and no client notices anything.
    @Test func aCopiedNodeGivesWayToItsOriginal() {
        let total = statistics(of: .copies, 0..<8)
        #expect(total.copies > 15, "\(total)")
    }

    /// A stranger sends nodes their own datagrams back, also to those that look for the cluster.
    @Test func aNodeDoesNotBelieveItsOwnWords() {
        let total = statistics(of: .strangers, 0..<8)
        #expect(total.reflections > 1_000, "\(total)")
    }

    /// No lock has two holders, whether they resign, lose their node or are cut off.
    @Test func holdersOfALockNeverOverlap() {
        let total = statistics(of: .locks, 0..<12)
        #expect(total.grants > 50 && total.revocations > 30, "\(total)")
    }

    @Test func aDamagedLeaderElectsNoLaggard() {
        var total = statistics(of: .damagedLogs, 0..<8)
        for seed: UInt64 in 8..<40 where total.recoveries == 0 {
            total += statistics(of: .damagedLogs, seed..<seed + 1)
        }
        #expect(total.recoveries > 0, "\(total)")
    }

    /// Each kind of lasting fault once. The soak tries each with every kind of work.
    @Test func aLastingFaultCostsAtMostOneNode() {
        let total = statistics(of: .lasting, 0..<13)
        #expect(total.givenUpNodes >= 9 && total.committedShards > 0, "\(total)")
    }

    @Test func longWorkOutlastsEachPairOfPassingFaults() {
        let total = statistics(of: .passing, 0..<49)
        #expect(total.survivingProcesses > 1_000 && total.replacedRoots > 0, "\(total)")
    }

    @Test func slowDisksStillElectLeaders() {
        let total = statistics(of: .slowDisks, 4..<10)
        #expect(total.leaders > 6 && total.reservations > 6, "\(total)")
    }

    @Test func deposedAndNewLeadersServeNoStaleReads() {
        let total = statistics(of: .staleReads, 0..<4)
        #expect(total.suspensions > 2 && total.crashes > 10 && total.localAnswers > 10, "\(total)")
    }

    @Test func wallClocksMayStepInBothDirections() {
        let total = statistics(of: .clockSteps, 0..<4)
        #expect(total.wallClockSteps > 20 && total.leaders > 4 && total.reservations > 20, "\(total)")
    }

    /// Full queues refuse puts and nothing else, and what is refused is in no log.
    @Test func fullQueuesLoseNothing() {
        let total = statistics(of: .fullQueues, 0..<10)
        #expect(total.refusedPuts > 50, "\(total)")
    }

    /// Scatter jobs lose, repeat and change no result while their roots are replaced and their data is lost and repaired.
    @Test func scatterJobsKeepEveryCommittedResult() {
        var total = statistics(of: .scatter, 0..<16)
        // Only every fourth world may damage a disk, and most of those find no moment for it.
        for seed in stride(from: 17 as UInt64, to: 80, by: 4) where total.damages == 0 {
            total += statistics(of: .scatter, seed..<seed + 1)
        }
        // Likewise, only every eighth world is healthy, and few of those empty a node.
        for seed in stride(from: 18 as UInt64, to: 200, by: 8) where total.emptiedNodes == 0 || total.slotWaits <= 100 {
            total += statistics(of: .scatter, seed..<seed + 1)
        }
        // Only every sixteenth has a node that lacks the jobs' program.
        for seed in stride(from: 20 as UInt64, to: 400, by: 16) where total.unfitNodes == 0 {
            total += statistics(of: .scatter, seed..<seed + 1)
        }
        #expect(total.committedShards > 500 && total.retriedGathers > 2 && total.reclaims > 10, "\(total)")
        #expect(total.replacedRoots > 10 && total.adoptedShards > 2, "\(total)")
        #expect(total.recalls > 10 && total.returnedShards > 10 && total.silentLeaves > 0, "\(total)")
        #expect(total.fencedLeaves > 0 && total.emptiedNodes > 0 && total.unfitNodes > 0, "\(total)")
        #expect(total.slotWaits > 100 && total.dismissedLeaves > 0 && total.refusedWrites > 0, "\(total)")
        #expect(total.fencedCommits > 0 && total.losses > 0 && total.copies > 0 && total.damages > 0, "\(total)")
        #expect(total.lostStores > 3 && total.restoredCopies > 10, "\(total)")
        #expect(total.crashes > 5 && total.upgrades > 0 && total.snapshotsInstalled > 0, "\(total)")
    }

    /// The cache gives only results of the same work, and a job gets all the data of its sources, whatever happens to them.
    @Test func cachedAndChainedJobsGetTheRightData() {
        var total = statistics(of: .chains, 0..<4)
        for seed: UInt64 in 4..<24 where total.reusedShards <= 20 || total.refreshedShards <= 10 {
            total += statistics(of: .chains, seed..<seed + 1)
        }
        #expect(total.reusedShards > 20 && total.refreshedShards > 10, "\(total)")
        #expect(total.chainedRoots > 5 && total.keptSources > 0 && total.reclaims > 5, "\(total)")
        #expect(total.borrowedBlobs > 0, "\(total)")
    }

    /// A shard continues from its last committed checkpoint, whatever happens to its leaves, roots and nodes.
    @Test func checkpointsAreNeverLostOrOutdated() {
        let total = statistics(of: .checkpoints, 0..<6)
        #expect(total.storedCheckpoints > 100 && total.restoredCheckpoints > 10, "\(total)")
        #expect(total.refusedCheckpoints > 0 && total.replacedRoots > 0, "\(total)")
    }

    /// Each cause of a hang once, and each kind of frozen process beside other faults.
    @Test func jobsGetPastFrozenProcesses() {
        let alone = statistics(of: .hangs, 0..<16)
        #expect(alone.frozenProcesses >= 6 && alone.replacedRoots > 0, "\(alone)")
        let together = statistics(of: .frozen, 0..<5)
        #expect(together.frozenProcesses >= 5 && together.committedShards > 0, "\(together)")
    }

    /// Nodes give up copies and results under pressure, but none that is still needed.
    @Test func unequalDisksLoseNoProtectedResult() {
        var total = statistics(of: .unequalDisks, 0..<4)
        for seed in stride(from: 5 as UInt64, to: 80, by: 2) where total.removedIntermediates == 0 {
            total += statistics(of: .unequalDisks, seed..<seed + 1)
        }
        #expect(total.givenUpCopies > 10 && total.reclaims > 0 && total.removedIntermediates > 0, "\(total)")
    }

    /// If any number of nodes may be damaged, there may be no answer, but never a wrong one.
    @Test func damageToAnyNumberOfNodesNeverGivesAWrongAnswer() throws {
        var damages = 0
        for seed: UInt64 in 3_000..<3_025 {
            let world = World(seed: seed, settings: damaging(seed, .beyondBudget))
            try world.run()
            damages += world.statistics.damages
        }
        #expect(damages > 30)
    }

    /// A leader stands still while another one is elected. Reads that wait at the old leader must not return old data.
    @Test func aLeaderThatStoodStillTellsNothingThatIsOutOfDate() throws {
        for seed: UInt64 in 700..<715 {
            var settings = WorldSettings(seed: seed)
            settings.nodes = 3
            settings.expect = 3
            settings.founders = 3
            settings.pauseLeadersOnly()
            try World(seed: seed, settings: settings).run()
        }
    }
}
