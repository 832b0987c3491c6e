// Which job a full table removes, and whom it refuses.
import Model
import Scheduling
import Testing

@testable import ScatterJobs

private struct History {
    var machine = ScatterJobMachine()
    var level = FeatureLevel.jobPlaces
    var now: UInt64 = 0

    /// Runs a job of one shard to its end. Returns its refusal.
    @discardableResult
    mutating func run(
        _ id: String, of owner: String, isRead: Bool = true, _ change: (inout ScatterGatherSpec) -> Void = { _ in }
    )
        -> CoterieError?
    {
        now += 1_000
        var job = ScatterJob(id: id, spec: ScatterGatherSpec(name: id, leaf: "true", sharder: .index(1)))
        change(&job.spec)
        (job.key, job.owner) = (now, owner)
        var (feed, commit, batch) = (ScatterJobCommand.Feed(), ScatterJobCommand.Commit(), ResultBatch())
        (feed.opens, feed.isLast) = (true, true)
        let digest = ContentDigest(digits: String(repeating: hexadecimal(now), count: 4)) ?? .absent
        (batch.blobs, batch.done) = ([Blob(digest: digest, size: 1, holders: [node(1)])], ShardSet([0]))
        (commit.epoch, commit.batches) = (1, [batch])
        let actions: [ScatterJobCommand.Action] = [
            .create(job), .feed(feed), .claim, .commit(commit), .finish(epoch: 1, JobEnd(.succeeded)),
            .deliver(position: 0, isWhole: isRead, run: 0),
        ]
        for action in actions {
            if let error = machine.apply(.init(id, key: now, action), index: now, now: now, level: level).error {
                return error
            }
        }
        return nil
    }

    mutating func fill(to count: Int, of owner: String, isRead: Bool) {
        for number in machine.jobCount..<count { run("j\(number)", of: owner, isRead: isRead) }
    }
}

@Suite struct JobPlaceTests {
    @Test(arguments: [6, 7]) func theThousandAndFirstJobRemovesOneOnlyInEarlierLogs(level: Int) {
        var history = History(level: level)
        history.run("thesis", of: "other") { $0.keep = .seconds(90 * 86_400) }
        history.fill(to: 1_001, of: "busy", isRead: true)
        #expect((history.machine["thesis"] != nil) == (level == 7))
    }

    @Test func aFullTableCostsOnlyTheLargestOwner() throws {
        var history = History()
        history.run("theirs", of: "other")
        history.run("kept", of: "busy") { $0.keep = .seconds(90 * 86_400) }
        history.run("old", of: "busy")
        history.run("new", of: "busy")
        history.run("stage", of: "busy") { $0.intermediate = true }
        #expect(history.machine.pressure(now: history.now) == nil)
        history.fill(to: ScatterJobMachine.jobLimit, of: "busy", isRead: false)
        #expect(history.machine.pressure(now: history.now)?.isRefused == false)
        for (gone, owner) in [("stage", "busy"), ("old", "other"), ("new", "busy"), ("kept", "busy")] {
            #expect(history.run("after-\(gone)", of: owner, isRead: false) == nil)
            #expect(history.machine[gone] == nil && history.machine.jobCount == ScatterJobMachine.jobLimit)
        }
        let pressure = try #require(history.machine.pressure(now: history.now))
        #expect(pressure.isRefused && pressure.command == ["gather", "delete", "--older-than", "166m", "--unread"])
        let byIDs = history.machine.pressure(now: history.now) { _ in false }?.command
        #expect(byIDs == ["gather", "delete"] + (5..<105).map { "j\($0)" })
        #expect(history.run("refused", of: "busy")?.code == .busy)
        #expect(history.run("admitted", of: "other") == nil)
        #expect(history.machine["theirs"] != nil && history.machine.jobCount == ScatterJobMachine.jobLimit + 1)
        history.machine.checkInvariants()
    }

    @Test func aSkimmedResultIsUnreadOnlyForFilters() throws {
        var history = History()
        history.run("job", of: "owner", isRead: false)
        var filter = JobFilter()
        filter.sparesUnread = true
        let (skim, read) = (
            ScatterJobCommand.Action.skim(position: 1, run: 0),
            ScatterJobCommand.Action.deliver(position: 1, isWhole: true, run: 0)
        )
        for (action, isRead) in [(skim, false), (skim, false), (read, true), (skim, true)] {
            let command = ScatterJobCommand("job", key: history.now, action)
            #expect(history.machine.apply(command, index: 1, now: history.now).error == nil)
            #expect(history.machine.jobs(matching: filter, now: history.now).count == (isRead ? 1 : 0))
            #expect(history.machine.isUsedUp(try #require(history.machine["job"])))
        }
    }

    @Test func jobsExpireOnTimeInAnyOrder() {
        var history = History()
        var generator = SeededGenerator(seed: 1)
        for number in 0..<1_000 {
            history.run("j\(number)", of: "owner\(number % 2)") {
                $0.keep = .seconds(1_000 + Int64(generator.next() % 1_000))
            }
        }
        let deadlines = history.machine.jobs.compactMap(\.deadline)
        for now in stride(from: history.now, through: 3_000_000, by: 100_000) {
            history.machine.expire(now: now)
            #expect(history.machine.jobCount == deadlines.count { $0 > now })
            #expect(history.machine.nextDeadline == deadlines.filter { $0 > now }.min())
            history.machine.checkInvariants()
        }
    }
}
