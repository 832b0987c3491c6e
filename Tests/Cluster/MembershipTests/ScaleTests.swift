// What one member costs and how fast the death of one is known, in clusters of growing size. The figures stand in
// docs/internals/scale.md. The everyday run compares two small clusters; COTERIE_TEST_MEMBERS=10000 adds a large one.
import Foundation
import Model
import Testing

@testable import Membership

@Suite struct ScaleTests {
    struct Statistics: CustomStringConvertible {
        var members: Int
        /// Per member and second, at rest.
        var datagrams = 0.0
        var bytes = 0.0
        /// From the kill of one process until all others have declared it dead: the median of five, and the longest.
        var deaths: [TimeSpan] = []
        /// Sent by each member for each death, beyond what it sends at rest.
        var median: TimeSpan { deaths.sorted()[deaths.count / 2] }
        var bytesPerDeath = 0.0
        var exchangesPerDeath = 0.0

        var description: String {
            func text(_ value: Double) -> String { String(format: "%.1f", value) }
            return
                "\(members) members: \(text(datagrams)) datagrams and \(text(bytes)) bytes a second; a death known after "
                + "\(median) (at most \(deaths.max() ?? .zero)), for \(text(bytesPerDeath)) bytes "
                + "and \(text(exchangesPerDeath)) exchanges of whole views"
        }
    }

    private func measure(_ count: Int, seed: UInt64) -> Statistics {
        var world = GossipWorld(count, seed: seed)
        world.checksInvariants = count <= 64
        if count > 1_000 {
            world.startAcquainted()
            world.run(for: .seconds(15))
        } else {
            // Members join in groups, as hosts are started.
            world.start(0, seeds: [])
            for first in stride(from: 1, to: count, by: 50) {
                for index in first..<min(first + 50, count) { world.start(index, seeds: [Int(seed) % first]) }
                world.run(for: .milliseconds(500))
            }
            #expect(world.run(upTo: .seconds(30)) { $0.agrees } != nil, "\(count) members did not find each other")
            // The news of many joins spreads for a while.
            world.run(for: .seconds(count <= 64 ? 5 : 60))
        }
        var statistics = Statistics(members: count)
        func sent() -> (datagrams: Int, bytes: Int, exchanges: Int) {
            world.nodes.reduce(into: (0, 0, 0)) { sum, node in
                sum.0 += node.sentDatagrams
                sum.1 += node.sentBytes
                sum.2 += node.pushPulls
            }
        }
        let before = sent()
        world.run(for: .seconds(10))
        let after = sent()
        statistics.datagrams = Double(after.datagrams - before.datagrams) / 10 / Double(count)
        statistics.bytes = Double(after.bytes - before.bytes) / 10 / Double(count)
        for victim in 1...5 {
            let start = sent()
            world.kill(victim)
            let took = world.run(upTo: .seconds(20)) { $0.everyone(sees: victim, as: .dead) }
            #expect(took != nil, "\(count) members: not all saw the death")
            statistics.deaths.append(took ?? .seconds(20))
            let rest = TimeSpan.seconds(10) - (took ?? .zero)
            world.run(for: rest)
            let end = sent()
            statistics.bytesPerDeath += (Double(end.bytes - start.bytes) / Double(count) - 10 * statistics.bytes) / 5
            statistics.exchangesPerDeath += Double(end.exchanges - start.exchanges) / Double(count) / 5
        }
        return statistics
    }

    @Test func whatAMemberSendsAtRestAndTheNewsOfADeathDoNotGrowWithTheCluster() throws {
        let small = measure(16, seed: 1)
        let large = ProcessInfo.processInfo.environment["COTERIE_TEST_MEMBERS"].flatMap { Int($0) } ?? 64
        let other = measure(large, seed: 1)
        print("\(small)\n\(other)")
        #expect(other.bytes <= small.bytes * 1.5, "\(small)\n\(other)")
        // Somebody pings the dead member within a second or two, whatever the number of members.
        #expect(other.median <= .seconds(2), "\(small)\n\(other)")
    }
}
