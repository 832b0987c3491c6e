// A replicated scatter job within one process: the real root and leaves, and a client that feeds and reads the job as
// `coterie scatter` does. The record follows the cluster's rules, but has only one copy.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Testing

@testable import JobCommands
@testable import ScatterGather

final class ReplicatedGather: GatherPods {
    private let client: JobHandle
    private var feeder: JobFeeder?
    private var output: [UInt8] = []
    /// Nil until the client has read the whole result.
    private(set) var end: GatherEnd?
    /// What the command line prints about the job's end.
    private(set) var report: [String] = []

    var result: String { String(decoding: output, as: UTF8.self) }
    var code: Int32? { end?.exitCode() }
    var state: GatherState? { end?.state }
    var progress: GatherProgress { end?.progress ?? GatherProgress() }

    init() throws {
        let test = try TestLoop()
        let directory = TestDirectory()
        let cluster = GatherCluster(test.loop)
        client = JobHandle(loop: test.loop, id: "g", backend: cluster.backend, timeout: nil)
        super.init(test, cluster, in: directory)
    }

    /// Creates the job, and starts its root. `files` is a directory to ship.
    func submit(
        _ sharder: ScatterGatherSpec.Sharder, leaf: String, files: String? = nil,
        _ change: (inout ScatterGatherSpec) -> Void = { _ in }
    ) throws {
        var spec = ScatterGatherSpec(name: "g", leaf: leaf, sharder: sharder)
        change(&spec)
        wait { [self] in
            try await client.create(ScatterJob(id: "g", spec: spec))
            let shipped = try await client.store(files: files.map { try mountedFiles(below: $0) } ?? [])
            feeder = JobFeeder(client, files: shipped)
        }
        try startRoot(options: rootOptions(spec: nil))
    }

    func feed(_ input: String, isLast: Bool = true) {
        wait { [self] in
            if !input.isEmpty { try await feeder?.write(Array(input.utf8)) }
            if isLast { try await feeder?.finish() }
        }
    }

    /// Reads the result as it is committed.
    func startReading() {
        test.loop.spawn { [self] in
            do { try await read() } catch { Issue.record(error) }
        }
    }

    private func read() async throws {
        try await client.refresh()
        client.follow()
        let isMerged = client.job.spec.merge != nil
        let results = JobResults(client, follows: true, onlyNotes: isMerged)
        while let result = try await results.reader.next() {
            if !isMerged { try await results.pass(result) { output += $0 } }
        }
        if isMerged { try await results.merged()?.read(.output) { output += $0 } }
        let job = client.job
        let progress = job.progress(now: client.logTime)
        let details = await GatherReport.details(of: client)
        let end = GatherEnd(
            state: job.state, progress: progress,
            leafExit: details.min { $0.key < $1.key }?.value.head.facts.exitCode,
            deadlinePassed: job.end.deadlinePassed, message: job.end.failure?.error)
        report = GatherReport.end(end, id: job.id, details: details)
        self.end = end
    }

    /// Runs until the client has read the whole result.
    func finish() {
        let ended = test.run(within: .seconds(60)) { [self] in end != nil }
        #expect(ended, "the job did not end: \(test.said.joined(separator: " | "))")
    }

    override func tearDown() {
        client.close()
        super.tearDown()
    }

    private func wait(for work: @escaping () async throws -> Void) {
        var isDone = false
        test.loop.spawn {
            do { try await work() } catch { Issue.record(error) }
            isDone = true
        }
        #expect(test.run(within: .seconds(60)) { isDone })
    }
}
