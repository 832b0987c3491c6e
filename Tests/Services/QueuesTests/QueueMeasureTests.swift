// Figures about queues, which no command depends on.
import Model
import Queues
import Testing

@Suite struct QueueMeasureTests {
    private func put(_ count: Int, _ tube: String, delay: UInt64 = 0) -> QueueCommand {
        .put((0..<count).map { _ in NewJob(tube: tube, delayMilliseconds: delay, ttrMilliseconds: 1_000, body: [1]) })
    }

    @Test func onlyTheLeaderMeasuresHowLongJobsWaitedForTheirFirstWorker() throws {
        var (leader, follower) = (QueueMachine(), QueueMachine())
        leader.metrics.isOn = true
        let commands: [(QueueCommand, UInt64)] = [
            (put(1, "t"), 1_000), (put(1, "t", delay: 5_000), 1_000),
            (.reserve(tubes: ["t"], holder: 0, count: 1), 1_700),
            // Its time to run has ended, and it is reserved once more.
            (.reserve(tubes: ["t"], holder: 0, count: 1), 4_000),
            (.reserve(tubes: ["t"], holder: 0, count: 2), 6_003),
        ]
        for (index, (command, time)) in commands.enumerated() {
            _ = leader.apply(command, index: UInt64(index + 1), now: time)
            _ = follower.apply(command, index: UInt64(index + 1), now: time)
        }
        #expect(leader.metrics.reservations == 4)
        #expect(leader.metrics.waits.total == 2 && leader.metrics.waits.sum == .milliseconds(703))
        #expect(follower.metrics == ReservationMetrics())
    }

    @Test func countersOfNamedTubesAndOfTheOthersNeverFall() {
        var queues = QueueMachine()
        var tubes = NamedTubes()
        var generator = SeededGenerator(seed: 5)
        var last: [String: TubeStatistics] = [:]
        var index: UInt64 = 0
        for round in 0..<300 {
            // Other tubes become busy as time goes on.
            let tube = "t\(round / 3 + Int(generator.next() % 60))"
            let command: QueueCommand =
                switch generator.next() % 4 {
                case 0: .purge(tube: tube)
                case 1: .reserve(tubes: [tube], holder: 3, count: 2)
                case 2 where round % 20 == 0: .releaseHolder(3)
                default: put(Int(generator.next() % 9) + 1, tube)
                }
            index += 1
            _ = queues.apply(command, index: index, now: UInt64(round))
            guard round % 4 == 0 else { continue }
            let (named, others) = tubes.statistics(of: queues, now: UInt64(round))
            #expect(named.count <= NamedTubes.limit)
            for (name, statistics) in named + [("", others)] {
                if let before = last[name] {
                    #expect(
                        statistics.puts >= before.puts && statistics.deletes >= before.deletes,
                        "\(name) in round \(round)")
                }
                last[name] = statistics
            }
            let ready = named.reduce(others.ready) { $0 + $1.1.ready }
            #expect(ready == queues.totals.ready)
        }
        #expect(last.count > NamedTubes.limit + 1, "some tubes lost their names")
    }

    @Test func theAgeOfTheNextJobIsTold() {
        var (queues, tubes) = (QueueMachine(), NamedTubes())
        _ = queues.apply(put(2, "t"), index: 1, now: 1_000)
        _ = queues.apply(put(1, "later", delay: 9_000), index: 2, now: 1_000)
        let (named, others) = tubes.statistics(of: queues, now: 4_500)
        #expect(named.map(\.0) == ["later", "t"])
        #expect(named.map(\.1.nextJobAge) == [nil, .milliseconds(3_500)])
        #expect(others == TubeStatistics())
    }
}
