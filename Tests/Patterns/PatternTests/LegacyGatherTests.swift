// Jobs of a client of release 0.1.0, which exchanges input and result directly with the root.
import EventLoop
import Glibc
import Model
import ScatterCore
import Testing

@testable import PatternKit
@testable import JobCommands
@testable import ScatterGather

@Suite(.serialized) struct LegacyGatherTests {
    private func job(
        root: ScatterGatherSpec.Sharder, with changeRoot: (inout GatherRootOptions) -> Void = { _ in },
        leaves: Int = 3, leaf: String, input: String? = nil, _ change: (inout GatherClientOptions) -> Void = { _ in }
    ) throws -> LegacyGather {
        let job = try LegacyGather()
        try job.startRoot(root, changeRoot)
        try job.startLeaves(leaves, leaf)
        try job.startClient(input: input, change)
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
        #expect(job.cluster.state == .succeeded && job.cluster.finishes == 1)
        #expect(job.test.run { job.leafExits == [0, 0, 0, 0] && job.rootExit == 0 })
        #expect(job.directory.names().filter { $0.hasPrefix("coterie-work") } == [], "no scratch directory is left")
    }

    @Test func aFailureIsToldWithWhatTheCommandSaidLast() throws {
        let leaf = "echo out; seq 2000 >&2; echo boom $COTERIE_SHARD $COTERIE_ATTEMPT >&2; exit 3"
        let job = try job(root: .index(2), with: { $0.spec?.retries = 1 }, leaf: leaf)
        defer { job.tearDown() }
        #expect(job.code == 1 && job.result == "")
        for shard in 0..<2 {
            let failure = try #require(job.cluster.progress.failures.first { $0.shard == shard })
            #expect(failure.error == "exit code 3" && failure.attempts == 2)
            #expect(failure.standardError.hasSuffix("\n2000\nboom \(shard) 2\n"))
            #expect(!failure.standardError.contains("out") && failure.standardError.utf8.count <= 3_072)
            #expect(
                job.test.said.contains {
                    $0.contains("shard \(shard) on node-") && $0.hasSuffix("\n    boom \(shard) 2")
                })
        }
    }

    @Test func whatAFailedMergeSaidIsToldAndKept() throws {
        let job = try job(
            root: .index(2), with: { $0.spec?.merge = "cat; echo merge-boom >&2; exit 3" }, leaf: "echo x")
        defer { job.tearDown() }
        #expect(job.code == 1)
        #expect(job.test.said.contains("scatter: the merge ended with exit code 3 (on root-node)\n    merge-boom"))
        #expect(job.cluster.progress.failures.first?.shard == nil)
        #expect(job.cluster.progress.failures.first?.standardError == "merge-boom\n")
    }

    @Test func anotherRootIsFedFromTheBeginningAndNothingIsPutOutTwice() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        let input = (0..<40).map { "line \($0)\n" }.joined()
        try job.startRoot(.lines(1))
        try job.startLeaves(2, "sleep 0.02; cat")
        try job.startClient(input: input)
        #expect(job.test.run { job.result.count > 40 })
        try job.replaceRoot()
        job.finish()
        #expect(job.code == 0)
        #expect(job.result == input)
    }

    @Test func anotherRootMustBringTheSameResult() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        try job.startRoot(.index(40))
        try job.startLeaves(2, "sleep 0.02; head -c 8 /dev/urandom | od -An -tx1")
        try job.startClient()
        #expect(job.test.run { job.result.count > 40 })
        try job.replaceRoot()
        job.finish()
        #expect(job.code == 6)
    }

    @Test func aBrokenConnectionOfTheClientLosesNothing() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        let input = (0..<40).map { "line \($0)\n" }.joined()
        try job.startRoot(.lines(1))
        try job.startLeaves(2, "sleep 0.02; cat")
        try job.startClient(input: input)
        for size in [40, 150] {
            #expect(job.test.run { job.result.count > size })
            job.cluster.cut("gather-g-root/client")
        }
        job.finish()
        #expect(job.code == 0)
        #expect(job.result == input)
    }

    @Test func aLargeResultIsBoundedInMemoryAndWhole() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        let line = String(repeating: "0123456789abcdef", count: 64) + "\n"
        let input = String(repeating: line, count: 6_000)
        try job.startRoot(.bytes(100 << 10)) {
            $0.spoolLimit = 512 << 10
        }
        try job.startLeaves(3, "cat")
        try job.startClient(input: input)
        job.finish()
        #expect(job.code == 0)
        #expect(job.result == input)
    }

    @Test func filesAreShippedToTheWorkingDirectory() throws {
        let tools = TestDirectory()
        tools.append("tool.sh", "#!/bin/sh\ncat; cat data.txt\n")
        tools.append("data.txt", "data\n")
        chmod(tools.path + "/tool.sh", 0o755)
        let job = try job(root: .lines(1), leaf: "ls | tr '\\n' ' '; ./tool.sh", input: "a\nb\n") {
            $0.files = [tools.path + "/tool.sh", tools.path + "/data.txt"]
        }
        defer { job.tearDown() }
        #expect(job.result == "data.txt tool.sh a\ndata\ndata.txt tool.sh b\ndata\n")

        let merged = try self.job(root: .index(1), with: { $0.spec?.merge = "./tool.sh" }, leaf: "echo x") {
            $0.files = [tools.path + "/tool.sh", tools.path + "/data.txt"]
        }
        defer { merged.tearDown() }
        #expect(merged.result == "x\ndata\n", "the merge finds them too")
    }

    @Test func aPipeIsFedAsItComes() throws {
        var ends: [Int32] = [-1, -1]
        #expect(pipe(&ends) == 0)
        let job = try LegacyGather()
        defer {
            job.tearDown()
            close(ends[0])
        }
        try job.startRoot(.lines(1))
        try job.startLeaves(2, "cat")
        let (reading, writing) = (ends[0], ends[1])
        try job.startClient { $0.input = .descriptor(reading) }
        #expect(writeAll(writing, Array("one\n".utf8)) == nil)
        #expect(job.test.run { job.result == "one\n" }, "a result does not wait for the end of the input")
        #expect(writeAll(writing, Array("two".utf8)) == nil)
        close(writing)
        job.finish()
        #expect(job.result == "one\ntwo")
    }

    @Test func aCancelledClientExitsAsInterrupted() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        try job.startRoot(.index(4))
        try job.startLeaves(2, "sleep 30")
        try job.startClient()
        #expect(job.test.run { job.client?.progress.running == 2 })
        job.client?.cancel()
        job.finish()
        #expect(job.code == 130)
        #expect(job.cluster.state == .cancelled)
        #expect(job.cluster.progress.cancelled == 4)
        #expect(
            job.test.said.contains(
                "scatter: gather g is cancelled: 0 of 4 shards were done, 2 were running, 2 had not begun"))
    }

    @Test func aJobThatCanNotBeginSaysWhy() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        job.cluster.waiting = ["0 of 2 nodes can take it", "2 nodes (a, b) have no tag gpu=1"]
        try job.startRoot(.index(4))
        try job.startClient()
        let line = "scatter: gather g waits for a node: 0 of 2 nodes can take it; 2 nodes (a, b) have no tag gpu=1"
        #expect(job.test.run { job.test.said.contains(line) })
        try job.startLeaves(1, "true")
        job.finish()
        #expect(job.code == 0 && job.test.said.filter { $0 == line }.count == 1)
    }

    @Test func aClientThatIsGoneTakesItsJobWithIt() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        try job.startRoot(.index(2)) { $0.clientTimeout = .milliseconds(100) }
        try job.startLeaves(2, "sleep 30")
        #expect(job.test.run { job.cluster.state == .cancelled })
        #expect(job.test.run { job.rootExit == 0 })
    }

    /// It waited a minute, and was cancelled without a reason.
    @Test func theSecondRootOfADetachedJobSaysThatItsInputIsGone() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        job.cluster.options = ["detach": "true"]
        try job.startRoot(.lines(1)) { $0.clientTimeout = .milliseconds(300) }
        try job.startLeaves(1, "sleep 30")
        try job.startClient(input: "a\nb\n") { $0.detach = true }
        job.finish()
        #expect(job.test.run { job.cluster.updates > 0 })
        try job.replaceRoot()
        #expect(job.test.run { job.cluster.state == .failed })
        #expect(job.cluster.progress.failures.first?.error.contains("its input and files with it") == true)
    }

    @Test func aDetachedJobGoesOnAndItsResultCanBeFetched() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        try job.startRoot(.lines(1))
        try job.startLeaves(2, "sleep 0.1; cat")
        try job.startClient(input: "a\nb\nc\n") { $0.detach = true }
        job.finish()
        #expect(job.code == 0 && job.state == .running)
        #expect(job.test.run { job.cluster.state == .succeeded })
        try job.startClient { $0.fetch = true }
        job.finish()
        #expect(job.code == 0)
        #expect(job.result == "a\nb\nc\n")
    }

    @Test func theRootOfAManifestReadsItsOwnInput() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        job.directory.append("given", "x\ny\n")
        try job.startRoot(.lines(1)) {
            $0.input = job.directory.path + "/given"
            $0.attached = false
        }
        try job.startLeaves(1, "tr a-z A-Z")
        #expect(job.test.run { job.cluster.state == .succeeded })
        try job.startClient { $0.fetch = true }
        job.finish()
        #expect(job.result == "X\nY\n")
    }

    @Test func aJobThatIsNotThereIsNotFound() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        job.cluster.exists = false
        try job.startClient()
        job.finish()
        #expect(job.code == 4)
    }

    @Test func aJobThatEndedWithoutUsIsTold() throws {
        let job = try LegacyGather()
        defer { job.tearDown() }
        job.cluster.state = .cancelled
        try job.startClient()
        job.finish()
        #expect(job.code == 1 && job.state == .cancelled)
    }
}
