import Model
import ScatterJobs
import Testing

@testable import ScatterCore

extension CheckpointMachine {
    /// Carries out all steps that are due. Returns the reports.
    fileprivate mutating func run(at seconds: Int, upload: Upload = .stored(StoredCheckpoint())) -> [CheckpointReport] {
        let now = MonotonicTime.zero + .seconds(1) * seconds
        var reports: [CheckpointReport] = []
        while let step = nextStep(now: now) {
            guard case .send(let report) = step else {
                uploaded(upload, now: now)
                continue
            }
            reports.append(report)
            answered(.accepted, now: now)
        }
        return reports
    }
}

@Suite struct CheckpointMachineTests {
    private func running() -> CheckpointMachine {
        var machine = CheckpointMachine(shard: 0, run: 0, attempt: AttemptID(1), pod: "leaf")
        _ = machine.opening()
        machine.began(from: nil, now: .zero)
        return machine
    }

    @Test func aProgramThatSavesEverySecondIsStoredAtLeastTwiceAMinute() {
        var machine = running()
        let times = (0..<7_200).filter {
            machine.renamed()
            return machine.run(at: $0).contains { $0.file != nil }
        }
        #expect(times.first == 3 && times.count < 300 && zip(times, times.dropFirst()).allSatisfy { $1 - $0 <= 30 })
    }

    @Test(arguments: [true, false]) func theLastVersionIsStoredOnlyWithoutAResult(hasResult: Bool) {
        var machine = running()
        machine.renamed()
        machine.ended(hasResult: hasResult)
        #expect(machine.run(at: 0).contains { $0.file != nil } != hasResult && machine.isDone)
    }

    @Test func onlyAnUnknownShardAfterABriefSuccessSkipsItsOpening() {
        var machine = CheckpointMachine(shard: 0, run: 0, attempt: AttemptID(1), pod: "leaf")
        #expect(machine.skipsOpening(isKnown: false, followsBriefSuccess: true))
        #expect(!machine.skipsOpening(isKnown: true, followsBriefSuccess: true))
        #expect(!machine.skipsOpening(isKnown: false, followsBriefSuccess: false))
        _ = machine.opening()
        #expect(!machine.skipsOpening(isKnown: false, followsBriefSuccess: true))
    }

    @Test func anAttemptWithoutAnOpeningReportsOnceItLastsOrIsStopped() {
        var brief = CheckpointMachine(shard: 0, run: 0, attempt: AttemptID(7), pod: "leaf")
        brief.began(from: nil, now: .zero)
        #expect(brief.run(at: 0).isEmpty)
        var (lasting, stopped): (CheckpointMachine, CheckpointMachine) = (brief, brief)
        stopped.hurry()
        for reports in [lasting.run(at: 1), stopped.run(at: 0)] {
            #expect(reports.map(\.origin) == [7] && reports.first?.basis == .some(.absent))
            #expect(reports.first?.pod == "leaf")
        }
        brief.ended(hasResult: true)
        #expect(brief.run(at: 1).isEmpty && brief.isDone)
    }

    @Test func aFailedUploadIsReportedAndRepeated() {
        var machine = running()
        machine.renamed()
        #expect(machine.run(at: 3, upload: .failed("no room")).last?.problem.hasSuffix("no room") == true)
        #expect(machine.run(at: 10).isEmpty)
        let commit = machine.run(at: 33).last
        #expect(commit?.file != nil && commit?.problem == "")
    }

    @Test func aMissingFileIsAProblemFromTheFirstMinuteUntilItIsMade() {
        var machine = running()
        func problems(at seconds: Int) -> [Bool] {
            machine.noteAbsence(of: "state", now: .zero + .seconds(1) * seconds)
            return machine.run(at: seconds).map { $0.problem.hasPrefix("has not made its checkpoint state") }
        }
        #expect([59, 60, 61].map(problems) == [[], [true], []])
        machine.sawFile()
        #expect([62, 600].map(problems) == [[false], []])
    }

    @Test func onlyASlowAttemptOfAShardThatNeverMadeTheFileIsWarned() {
        func warns(_ machine: CheckpointMachine, _ seconds: Int, hasResult: Bool) -> Bool {
            machine.warningOfAbsence(of: "state", hasResult: hasResult, now: .zero + .seconds(1) * seconds) != nil
        }
        #expect([2, 3].map { warns(running(), $0, hasResult: false) } == [false, true])
        #expect([59, 60].map { warns(running(), $0, hasResult: true) } == [false, true])
        var continued = CheckpointMachine(shard: 0, run: 0, attempt: AttemptID(2), pod: "leaf")
        continued.began(from: StoredCheckpoint(), now: .zero)
        #expect(!warns(continued, 600, hasResult: false))
    }

    @Test func lateOutputCountsAgainstTheStoredVersion() {
        var machine = running()
        machine.renamed()
        #expect(machine.run(at: 3).last?.followsOutput == false)
        machine.wroteOutput()
        #expect(machine.run(at: 4).map(\.followsOutput) == [true])
    }

    @Test func aFencedAttemptWaitsForItsAdoptionAndAnOutdatedOneStops() {
        var machine = running()
        let now = MonotonicTime.zero + .seconds(3)
        machine.renamed()
        _ = machine.nextStep(now: now)
        machine.answered(.fenced, now: now)
        #expect(machine.run(at: 100).isEmpty)
        machine.adopted(as: AttemptID(5))
        #expect(machine.nextStep(now: now + .seconds(100)) != nil)
        machine.answered(.outdated, now: now)
        #expect(machine.nextStep(now: now) == .stopCommand)
    }
}
