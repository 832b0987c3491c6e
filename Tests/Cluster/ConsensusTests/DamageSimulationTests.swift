import Glibc
import Model
import TestSettings
import Testing

enum ProcessEnvironment {
    static func number(_ name: String) -> UInt64? { getenv(name).flatMap { UInt64(String(cString: $0)) } }
}

/// Damages the disks of stopped nodes at random places, while all other faults happen too.
@Suite struct DamageSimulationTests {
    /// `COTERIE_SEEDS=n` in the environment runs n seeds in each block below instead of 5.
    private static let seedsPerBlock = ProcessEnvironment.number("COTERIE_SEEDS") ?? 5

    private func seeds(block: UInt64, from first: UInt64) -> Range<UInt64> {
        let start = first + block * Self.seedsPerBlock
        return start..<start + Self.seedsPerBlock
    }

    /// Each committed entry has an intact copy. So nothing may be lost, and all nodes must be whole again at the end.
    @Test(arguments: TestSettings.seeds(2, bulk: 6))
    func damageToAMinorityHealsAndLosesNothing(block: UInt64) throws {
        var damages = 0
        for seed in seeds(block: block, from: 0) {
            var world: RaftWorld?
            do {
                let made = try RaftWorld(seed: seed, options: .damaging(seed: seed))
                world = made
                try made.run()
                damages += made.damagesDone
            } catch {
                Issue.record(
                    "SEED=\(seed): \(error) (at \(world?.now.description ?? "the start"), step \(world?.steps ?? 0))")
            }
        }
        #expect(damages > 3)
    }

    /// Any number of nodes may be damaged. Then the cluster may stay without a leader, but must never give a wrong
    /// answer.
    @Test(arguments: TestSettings.seeds(1, bulk: 4))
    func damageToAnyNumberOfNodesNeverGivesAWrongAnswer(block: UInt64) throws {
        for seed in seeds(block: block, from: 100_000) {
            var world: RaftWorld?
            do {
                let made = try RaftWorld(seed: seed, options: .damaging(seed: seed, beyondBudget: true))
                made.mustConverge = false
                world = made
                try made.run()
            } catch {
                Issue.record(
                    "SEED=\(seed): \(error) (at \(world?.now.description ?? "the start"), step \(world?.steps ?? 0))")
            }
        }
    }

    @Test(.enabled(if: isOptimised, "scripts/test runs this")) func theSeedsReachRecovery() throws {
        var recoveries = 0
        var damages = 0
        for seed: UInt64 in 304..<320 {
            let world = try RaftWorld(seed: seed, options: .damaging(seed: seed))
            do { try world.run() } catch { Issue.record("SEED=\(seed): \(error)") }
            recoveries += world.oracle.recoveries
            damages += world.damagesDone
        }
        #expect(damages > 15)
        #expect(recoveries > 5)
    }
}
