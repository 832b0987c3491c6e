import Model
import Simulator
import TestSettings
import Testing

/// Whole nodes with clients, in virtual time and with a simulated network and disks. `Simulator.World` has the rules
/// that are checked. The message of a failure contains the seed. To replay it, run `scripts/simulate --replay SEED
/// [--trace]` with the `--theme` or `--short` of the test.
@Suite struct SimulationTests {
    @Test(arguments: seeds(10, bulk: 200)) func noFaultBreaksARuleAndPeaceHeals(seed: UInt64) throws {
        try World(seed: seed, settings: .short(seed: seed)).run()
    }

    @Test(arguments: WorldTheme.allCases) func everyThemeKeepsItsRules(theme: WorldTheme) throws {
        for seed in seeds(3, bulk: 3) {
            let world = World(seed: seed, settings: WorldSettings(seed: seed, theme: theme))
            try world.run()
            #expect(world.statistics.committed > 0)
        }
    }

    /// Voters die for good, one after another, and each is replaced. Clients lose nothing by it, and there are never
    /// fewer voters than K (`--expect`). When two of five die together, the other three still vote.
    @Test(arguments: [(4, 1, 1), (6, 1, 1), (7, 2, 1), (5, 2, 2)])
    func votersThatDieForGoodAreReplaced(nodes: Int, losses: Int, together: Int) throws {
        for seed in seeds(1, bulk: 4, from: 950) {
            var settings = WorldSettings(seed: seed)
            settings.nodes = nodes
            settings.expect = 3
            settings.founders = 3
            settings.clients = 4
            settings.losses = losses
            settings.lossesTogether = together
            settings.deadVoterGrace = .seconds(1)
            settings.crashes = seed % 2 == 0
            settings.partitions = seed % 3 == 0
            settings.diskFaults = false
            settings.damage = .none
            settings.orders = false
            settings.quickGossip = true
            settings.chaos = .seconds(5)
            settings.timeout = .seconds(60)
            let world = World(seed: seed, settings: settings)
            try world.run()
            #expect(world.statistics.losses == losses)
        }
    }

    /// Clusters of every size and with every K (`--expect`) form, with and without further nodes, in whatever order the
    /// nodes start.
    @Test(arguments: [
        (1, 1, 1), (2, 1, 1), (3, 1, 1), (3, 3, 3), (4, 3, 3), (4, 3, 4), (5, 3, 5), (5, 5, 5), (6, 3, 5), (7, 5, 5),
    ])
    func oneClusterFormsUnderPartitions(nodes: Int, expect: Int, founders: Int) throws {
        for seed in seeds(1, bulk: 3, from: 900) {
            var settings = WorldSettings(seed: seed)
            settings.nodes = nodes
            settings.expect = expect
            settings.founders = founders
            settings.clients = 2
            settings.chaos = .milliseconds(2_000)
            settings.faultPause = .milliseconds(150)
            settings.crashes = true
            settings.partitions = true
            settings.quickGossip = true
            try World(seed: seed, settings: settings).run()
        }
    }
}
