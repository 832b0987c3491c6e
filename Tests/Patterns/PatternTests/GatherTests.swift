// The real root and leaves on replicated jobs, with real commands.
import EventLoop
import Glibc
import Model
import ScatterCore
import ScatterJobs
import Testing
import Wire

@testable import PatternKit
@testable import ScatterGather

@Suite(.serialized) struct GatherTests {
    private func job(
        root: ScatterGatherSpec.Sharder, with change: (inout ScatterGatherSpec) -> Void = { _ in }, leaves: Int = 3,
        leaf: String, input: String = "", files: String? = nil
    ) throws -> ReplicatedGather {
        let job = try ReplicatedGather()
        try job.submit(root, leaf: leaf, files: files, change)
        try job.startLeaves(leaves)
        job.feed(input)
        job.startReading()
        job.finish()
        return job
    }

    @Test func linesAreSplitRunAndMergedInOrder() throws {
        let input = (0..<100).map { "\($0)\n" }.joined()
        // Later shards finish sooner.
        let job = try job(
            root: .lines(10), leaves: 4, leaf: "sleep 0.0$((9 - COTERIE_SHARD)); sed s/^/x/", input: input)
        defer { job.tearDown() }
        #expect(job.code == 0)
        #expect(job.result == (0..<100).map { "x\($0)\n" }.joined())
        #expect(job.progress.successful == 10 && job.progress.isConsistent)
        #expect(job.progress.bytesIn == UInt64(input.utf8.count))
        #expect(job.cluster.job?.state == .succeeded && job.cluster.job?.epoch == 1)
        #expect(job.test.run { job.leafExits == [0, 0, 0, 0] && job.rootExit == 0 })
        #expect(job.directory.names().filter { $0.hasPrefix("coterie-work") } == [], "no scratch directory is left")
    }

    @Test func theRootTellsItsNodeOfEveryAttempt() throws {
        let job = try job(
            root: .lines(1), leaves: 2,
            leaf: "[ $COTERIE_SHARD != 1 ] || [ $COTERIE_ATTEMPT != 1 ] || { echo oops >&2; exit 3; }; cat",
            input: "a\nbb\nccc\n")
        defer { job.tearDown() }
        #expect(job.test.run { job.cluster.attempts.contains("done") })
        // An attempt may be told twice: while it runs, and when it has ended.
        var last: [Int64: [JSONValue]] = [:]
        for line in job.cluster.attempts.split(separator: "\n") {
            let attempt = try #require(try JSONValue(parsing: String(line)).arrayValue)
            last[try #require(attempt[0].intValue)] = attempt
        }
        let attempts = last.sorted { $0.key < $1.key }.map(\.value)
        #expect(attempts.count == 4 && attempts.filter { $0[8] == "done" }.count == 3, "\(attempts)")
        let failed = try #require(attempts.first { $0[8] == "failed" })
        #expect(failed[1] == 1 && failed[2] == 1 && failed[9] == 3 && failed[11] == "exit code 3", "\(failed)")
        #expect(failed[12] == "oops\n", "\(failed)")
        let retry = try #require(attempts.first { $0[1] == 1 && $0[2] == 2 })
        #expect(retry[8] == "done" && retry[10] == 3 && retry[4] != failed[4], "another node runs it again: \(retry)")
        #expect(attempts.allSatisfy { ($0[6].intValue ?? .max) <= ($0[7].intValue ?? 0) })
    }

    @Test func theLeafFindsItsShardInItsEnvironment() throws {
        let job = try job(
            root: .index(3), with: { $0.deadline = .seconds(60) }, leaf: "env | sort; pwd; ls -A; cat")
        defer { job.tearDown() }
        #expect(job.code == 0)
        let lines = job.result.split(separator: "\n").map(String.init)
        for line in ["COTERIE_JOB=g", "COTERIE_SHARD=0", "COTERIE_SHARD=1", "COTERIE_SHARD=2", "COTERIE_ATTEMPT=1"] {
            #expect(lines.contains(line))
        }
        #expect(lines.filter { $0 == "COTERIE_SHARDS=3" }.count == 3)
        #expect(lines.filter { $0.hasPrefix("COTERIE_NODE=node-") }.count == 3)
        #expect(lines.filter { $0.hasPrefix("COTERIE_DEADLINE_MILLISECONDS=") }.count == 3)
        #expect(lines.contains { $0.hasPrefix("HOME=") } && lines.contains { $0.hasPrefix("PATH=") })
        let known = ["COTERIE", "HOME", "PATH", "LANG", "PWD", "SHLVL", "_", "OLDPWD"]
        let foreign = lines.filter { line in line.contains("=") && !known.contains { line.hasPrefix($0) } }
        #expect(foreign == [])
    }

    @Test func argumentsAreGivenAsTheFirstWord() throws {
        let job = try job(
            root: .arguments, leaf: "printf '[%s|%s]' \"$1\" \"$(cat)\"",
            input: "a b\n\n$(echo no)\n\"q\"")
        defer { job.tearDown() }
        #expect(job.result == "[a b|][|][$(echo no)|][\"q\"|]")
        #expect(job.code == 0)
    }

    @Test func theMergeGetsResultsInOrderOnItsInputAndAsFiles() throws {
        let job = try job(
            root: .index(12),
            with: {
                $0.mergeFiles = true
                $0.merge = "ls $COTERIE_RESULTS | tr '\\n' ' '; cat; cat $COTERIE_RESULTS/000011"
            },
            leaf: "sleep 0.0$((COTERIE_SHARD % 3)); echo $COTERIE_SHARD")
        defer { job.tearDown() }
        let names = (0..<12).map { ($0 < 10 ? "00000" : "0000") + "\($0) " }.joined()
        #expect(job.result == names + (0..<12).map { "\($0)\n" }.joined() + "11\n")
        #expect(job.code == 0)
    }

    @Test func aMergeThatFailsFailsTheJobAndShowsNothing() throws {
        let job = try job(root: .index(2), with: { $0.merge = "cat; exit 3" }, leaf: "echo x")
        defer { job.tearDown() }
        #expect(job.code == 1)
        #expect(job.result == "")
        #expect(job.state == .failed)
    }

    @Test func aFailureIsToldWithWhatTheCommandSaidLast() throws {
        let leaf = "echo out; seq 2000 >&2; echo boom $COTERIE_SHARD $COTERIE_ATTEMPT >&2; exit 3"
        let job = try job(root: .index(2), with: { $0.retries = 1 }, leaf: leaf)
        defer { job.tearDown() }
        #expect(job.code == 1 && job.result == "")
        for shard in 0..<2 {
            let failure = try #require(job.progress.failures.first { $0.shard == shard })
            #expect(failure.error == "exit code 3" && failure.attempts == 2)
            #expect(failure.standardError.hasSuffix("\n2000\nboom \(shard) 2\n"))
            #expect(!failure.standardError.contains("out") && failure.standardError.utf8.count <= 3_072)
            #expect(
                job.report.contains {
                    $0.contains("shard \(shard) on node-") && $0.contains("\n    boom \(shard) 2\n")
                })
        }
    }

    @Test func whatAFailedMergeSaidIsToldAndKept() throws {
        let job = try job(
            root: .index(2), with: { $0.merge = "cat; echo merge-boom >&2; exit 3" }, leaf: "echo x")
        defer { job.tearDown() }
        #expect(job.code == 1)
        #expect(job.report.contains("the merge ended with exit code 3 (on root-node)\n    merge-boom"))
        #expect(job.progress.failures.first?.shard == nil)
        #expect(job.progress.failures.first?.standardError == "merge-boom\n")
    }

    /// What it leaves behind may hold its standard error open for as long as it likes.
    @Test func aFailureIsNotHeldUpByWhatItsCommandLeftBehind() throws {
        let job = try job(
            root: .index(1), with: { $0.retries = 0 }, leaves: 1,
            leaf: "setsid tail -f --pid=$PPID /dev/null >/dev/null & echo boom >&2; exit 3")
        defer { job.tearDown() }
        #expect(job.progress.failures.first?.standardError == "boom\n")
    }

    @Test func aMergeMayStopReadingEarly() throws {
        let job = try job(
            root: .index(20), with: { $0.merge = "head -n 1" }, leaf: "yes $COTERIE_SHARD | head -n 20000")
        defer { job.tearDown() }
        #expect(job.code == 0)
        #expect(job.result == "0\n")
    }

    @Test func aShardThatFailsForGoodMakesTheResultPartial() throws {
        let leaf = "[ $COTERIE_SHARD = 2 ] && exit 66; echo $COTERIE_SHARD"
        let strict = try job(root: .index(4), leaf: leaf)
        defer { strict.tearDown() }
        #expect(strict.code == 7 && strict.end?.exitCode(propagate: true) == 66)
        #expect(strict.state == .failed)
        #expect(strict.result == "0\n1\n3\n")
        #expect(strict.progress.failed == 1 && strict.progress.successful == 3)
        #expect(strict.progress.failures.first?.shard == 2 && strict.progress.failures.first?.attempts == 1)

        let lenient = try job(root: .index(4), with: { $0.minSuccess = 0.5 }, leaf: leaf)
        defer { lenient.tearDown() }
        #expect(lenient.code == 0)
        #expect(lenient.state == .partial)
        #expect(lenient.result == "0\n1\n3\n")
    }

    @Test func aShardIsRunAgainElsewhere() throws {
        let job = try job(
            root: .index(5), leaves: 2,
            leaf: "[ $COTERIE_ATTEMPT = 1 ] && exit 75; echo $COTERIE_SHARD:$COTERIE_ATTEMPT")
        defer { job.tearDown() }
        #expect(job.code == 0)
        #expect(job.result == (0..<5).map { "\($0):2\n" }.joined())
        #expect(job.progress.retried == 5)
    }

    @Test func overTimeAShardIsKilledWithItsChildren() throws {
        let place = TestDirectory()
        let job = try job(
            root: .index(1),
            with: {
                $0.shardTimeout = .seconds(1)
                $0.retries = 0
            },
            leaf: "trap '' TERM; sleep 4321 & echo $! > \(place.path)/pid; wait; sleep 4321")
        defer { job.tearDown() }
        let child = Int32(place.lines("pid").first ?? "") ?? 0
        #expect(child > 1)
        let isGone = job.test.run {
            // The child need not be gone: the process that inherits it may be slow to wait for it.
            let status = String(decoding: readPrefix(ofFile: "/proc/\(child)/stat", limit: 4_096), as: UTF8.self)
            return status.isEmpty || status.contains(") Z ")
        }
        #expect(isGone, "nothing of the group is left")
        #expect(job.code == 1)
        #expect(job.progress.timedOut == 1)
        #expect(job.progress.failures.first?.error == "timed out")
    }

    @Test func theDeadlineEndsTheJob() throws {
        let job = try job(
            root: .index(3), with: { $0.deadline = .seconds(2) },
            leaf: "[ $COTERIE_SHARD = 0 ] || sleep 30; echo x")
        defer { job.tearDown() }
        #expect(job.code == 7)
        #expect(job.progress.timedOut == 2)
        let none = try self.job(root: .index(3), with: { $0.deadline = .milliseconds(300) }, leaf: "sleep 30")
        defer { none.tearDown() }
        #expect(none.code == 6)
    }

    @Test func aStragglerIsOutrun() throws {
        // With two leaves, one is idle only when the straggler alone is left, so no shard that is merely slow gets a copy.
        let job = try job(
            root: .index(8), with: { $0.hedge = .automatic }, leaves: 2,
            leaf: "[ $COTERIE_SHARD$COTERIE_ATTEMPT = 51 ] && sleep 300; echo $COTERIE_SHARD $COTERIE_ATTEMPT")
        defer { job.tearDown() }
        #expect(job.result == (0..<8).map { "\($0) \($0 == 5 ? 2 : 1)\n" }.joined())
        #expect(job.progress.hedged == 1 && job.progress.retried == 0)
    }

    @Test func theDeathOfALeafCostsNothingButTime() throws {
        let job = try ReplicatedGather()
        defer { job.tearDown() }
        let leaf = "touch \(job.directory.path)/$COTERIE_NODE; [ $COTERIE_NODE = node-1 ] && sleep 300; "
        let wait = "until [ -e \(job.directory.path)/node-1 ]; do sleep 0.02; done; "
        try job.submit(.index(6), leaf: leaf + wait + "echo $COTERIE_SHARD") {
            $0.retries = 0
            $0.hedge = .off
        }
        try job.startLeaves(3)
        job.feed("")
        job.startReading()
        #expect(job.test.run { job.directory.names().contains("node-1") })
        // A shard counts as an attempt only once its leaf has reported the start.
        #expect(job.test.run { job.cluster.attempts.contains("node-1") })
        job.leaves[1].stop {}
        job.finish()
        #expect(job.code == 0)
        #expect(job.result == (0..<6).map { "\($0)\n" }.joined())
        #expect(job.progress.failed == 0 && job.progress.retried == 1)
    }

    @Test func unorderedResultsComeAsTheyAre() throws {
        let job = try ReplicatedGather()
        defer { job.tearDown() }
        let leaf = "until [ -e \(job.directory.path)/go-$COTERIE_SHARD ]; do sleep 0.02; done; echo $COTERIE_SHARD"
        try job.submit(.index(3), leaf: leaf) {
            $0.unordered = true
            $0.hedge = .off
        }
        try job.startLeaves(3)
        job.feed("")
        job.startReading()
        for shard in [2, 1, 0] {
            job.directory.append("go-\(shard)", "")
            #expect(job.test.run { job.result.hasSuffix("\(shard)\n") })
        }
        job.finish()
        #expect(job.result == "2\n1\n0\n")
    }

    /// Large shards and their results bypass the root, and small ones pass through it.
    @Test(arguments: [100 << 10, 1_500 << 10] as [UInt64]) func aLargeResultIsWhole(shardBytes: UInt64) throws {
        let input = (0..<3_000).map { "\($0)" + String(repeating: "0123456789abcdef", count: 64) + "\n" }.joined()
        let job = try job(root: .bytes(shardBytes), leaf: "cat", input: input)
        defer { job.tearDown() }
        #expect(job.code == 0)
        #expect(job.result == input)
    }

    @Test func filesAreShippedToTheWorkingDirectory() throws {
        let tools = TestDirectory()
        tools.append("tool.sh", "#!/bin/sh\ncat; cat data.txt\n")
        tools.append("data.txt", "data\n")
        chmod(tools.path + "/tool.sh", 0o755)
        let job = try job(root: .lines(1), leaf: "ls | tr '\\n' ' '; ./tool.sh", input: "a\nb\n", files: tools.path)
        defer { job.tearDown() }
        #expect(job.result == "data.txt tool.sh a\ndata\ndata.txt tool.sh b\ndata\n")

        let merged = try self.job(root: .index(1), with: { $0.merge = "./tool.sh" }, leaf: "echo x", files: tools.path)
        defer { merged.tearDown() }
        #expect(merged.result == "x\ndata\n", "the merge finds them too")
    }

    @Test func emptyInputIsADoneJob() throws {
        let job = try job(root: .lines(5), leaf: "echo never", input: "")
        defer { job.tearDown() }
        #expect(job.code == 0)
        #expect(job.result == "")
        #expect(job.progress.total == 0)
    }

    @Test func inputIsRunAsItComes() throws {
        let job = try ReplicatedGather()
        defer { job.tearDown() }
        try job.submit(.lines(1), leaf: "cat")
        try job.startLeaves(2)
        job.startReading()
        job.feed("one\n", isLast: false)
        #expect(job.test.run { job.result == "one\n" }, "a result does not wait for the end of the input")
        job.feed("two")
        job.finish()
        #expect(job.result == "one\ntwo")
    }

    @Test(arguments: [true, false]) func anotherRootContinuesAndAdoptsWhatRuns(isKilled: Bool) throws {
        let job = try ReplicatedGather()
        defer { job.tearDown() }
        let path = job.directory.path
        let wait = "[ $COTERIE_SHARD -lt 3 ] || until [ -e \(path)/go ]; do sleep 0.02; done"
        try job.submit(.index(6), leaf: "echo $COTERIE_SHARD >> \(path)/runs; \(wait); echo $COTERIE_SHARD") {
            $0.hedge = .off
        }
        try job.startLeaves(1)
        job.feed("")
        job.startReading()
        #expect(job.test.run { job.result == "0\n1\n2\n" && job.directory.lines("runs").count == 4 })
        try job.replaceRoot(isKilled: isKilled)
        job.directory.append("go", "")
        job.finish()
        #expect(job.code == 0 && job.cluster.job?.epoch == 2)
        #expect(job.result == (0..<6).map { "\($0)\n" }.joined())
        #expect(job.directory.lines("runs") == (0..<6).map { "\($0)" }, "no shard runs twice")
    }
}

@Suite struct GatherFileTests {
    @Test func aResultMovesToDiskWhenItGrows() throws {
        let directory = TestDirectory()
        let buffer = ResultBuffer(directory: directory.path)
        let piece = [UInt8](repeating: 7, count: ResultBuffer.memoryLimit)
        try buffer.append(piece)
        try buffer.append(piece + [8])
        #expect(buffer.count == 2 * piece.count + 1)
        #expect(try buffer.read(at: buffer.count - 2, limit: 10) == [7, 8])
    }

    @Test func shippedPathsStayBelowTheWorkingDirectory() {
        for path in ["a", "a/b", "..a"] { #expect(isShippable(path)) }
        for path in ["", "/a", "../a", "a/../b", "a//b", "."] { #expect(!isShippable(path)) }
    }
}
