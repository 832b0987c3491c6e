// Runs today's agent on the state that scripts/lib/release_fixture.py recorded with an earlier release.
import Foundation
import TestSupport
import Testing
import Wire

struct ReleaseFixture {
    static let repository = URL(fileURLWithPath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
        .deletingLastPathComponent().path
    static let releases = repository + "/testdata/releases"

    let bench: TestBench
    let socket: String
    let address: String
    /// The environment that sets a program's wall clock to the time of the recording.
    let clock: [String: String]

    /// Delays, pauses, replaced keys and stored logs end in real time. So the agent always runs at the time of the recording.
    private static func clock(of release: String) throws -> [String: String] {
        let answers = try JSONValue(
            parsing: String(contentsOfFile: "\(releases)/\(release)/answers.json", encoding: .utf8))
        let recorded = try #require(answers["snapshot inspect saved.snap"]?["savedAtMilliseconds"]?.intValue)
        let libraries = try FileManager.default.contentsOfDirectory(atPath: "/usr/lib").map {
            "/usr/lib/\($0)/faketime/libfaketimeMT.so.1"
        }
        let library = try #require(
            libraries.first(where: FileManager.default.fileExists), "needs libfaketime: scripts/install-packages test")
        return [
            "LD_PRELOAD": library, "FAKETIME": "@\(recorded / 1_000 + 60)", "FAKETIME_FMT": "%s",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1", "TZ": "UTC",
        ]
    }

    /// `source` is a data directory in the release's archive, or `saved.snap`.
    static func open(_ release: String, _ source: String, _ body: (ReleaseFixture) async throws -> Void) async throws {
        try await withBench { bench in
            let unpacked = try await bench.run(program: "/bin/tar", ["-xzf", "\(releases)/\(release)/state.tar.gz"])
            try #require(unpacked.code == 0, "\(unpacked)")
            try await start(source, in: bench, clock: clock(of: release), body)
        }
    }

    static func start(
        _ source: String, in bench: TestBench, clock: [String: String], _ body: (ReleaseFixture) async throws -> Void
    ) async throws {
        let data = bench.directory + "/" + source.replacing(".snap", with: "")
        if source.hasSuffix(".snap") {
            let restored = try await bench.run(["snapshot", "restore", source, "--data", data], extra: clock)
            try #require(restored.code == 0, "\(restored)")
        }
        // A data directory of another cluster has its key beside it.
        let key = FileManager.default.fileExists(atPath: data + ".key") ? data + ".key" : "cluster.key"
        let agent = try bench.start(
            [
                "agent", "--name", "n0", "--data", data, "--bind", "127.0.0.1:0", "--key", key,
                "--pods-on-exit", "end",
            ], extra: clock)
        do {
            let address: String = try await eventually("the agent is ready", within: 60) {
                try JSONValue(parsing: agent.output)["address"]?.stringValue
            }
            try await body(
                ReleaseFixture(bench: bench, socket: "unix:\(data)/agent.sock", address: address, clock: clock))
        } catch {
            Issue.record(error, "log of the agent: \(agent.errors.suffix(4_000))")
        }
        agent.signal(SIGINT)
        try await agent.ended(within: 60)
    }

    /// Runs a command line whose words have no spaces. `leaf` is added as the value of `--leaf`, and may have some.
    @discardableResult
    func run(_ command: String, leaf: String? = nil, input: String? = nil, code: Int32 = 0) async throws -> Outcome {
        var words = command.components(separatedBy: " ")
        if let leaf { words += ["--leaf", leaf] }
        let outcome = try await bench.run(words, input: input, extra: ["COTERIE_ADDRESS": socket])
        guard outcome.code == code else { throw TestFailure("\(outcome)") }
        return outcome
    }

    func json(_ command: String) async throws -> JSONValue { try await run("--json " + command).json() }

    /// Ends the hold and the cordon with which the state was recorded.
    func finishUpgrade() async throws {
        try await run("upgrade finish")
        try await run("uncordon n0")
    }

    /// The output of a command in a pod, once the pod runs.
    func exec(_ pod: String, _ command: String) async throws -> String {
        try await eventually("\(pod) runs \(command)", within: 60, every: 0.2) {
            try await run("exec \(pod) -- \(command)").stdout
        }
    }
}
