import Foundation
import Testing

struct FeatureLevelTests {
    /// The matching lines of Sources, as `FILE:NUMBER:TEXT`.
    private func grep(_ pattern: String) throws -> [String] {
        let grep = Process()
        let output = Pipe()
        grep.executableURL = URL(fileURLWithPath: "/usr/bin/env")
        grep.arguments = ["grep", "-rnE", "--include=*.swift", pattern]
        grep.currentDirectoryURL = LayerTests.root.appendingPathComponent("Sources")
        grep.standardOutput = output
        try grep.run()
        let found = String(decoding: output.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
        grep.waitUntilExit()
        try #require(grep.terminationStatus < 2)
        return found.split(separator: "\n").map(String.init)
    }

    /// A number would not say which feature the code waits for.
    @Test func noLevelIsComparedWithABareNumber() throws {
        let found = try grep(#"[lL]evel[^ ]*( \?\? 0)? (<|>|<=|>=|==|!=) [1-9]"#)
        #expect(found.isEmpty, "name these levels in Model/FeatureLevel.swift")
    }

    /// The files that apply entries of the log or decode stored bytes, and so keep the rules of old levels.
    static let oldRules: Set = [
        "ReplicatedState", "LoginEnvironment", "CredentialMachine", "QueueCommand", "QueueMachine",
        "QueueMachine+Invariants", "QueueMachine+Snapshot", "QueueMachine+States", "QueueMachine+Tokens",
        "JobRetention", "ScatterJob+References", "ScatterJob+Rules", "ScatterJobMachine", "ScatterJobMachine+Reclaim",
        "ConfigObjects", "InPlaceUpdates", "SchedulingMachine", "SchedulingMachine+VolumeClaims",
        "SchedulingMachine+Workloads", "WorkloadTypes",
    ]

    /// The constants of `FeatureLevel`.
    private func levels() throws -> [String: Int] {
        let file = LayerTests.root.appendingPathComponent("Sources/Ground/Model/FeatureLevel.swift")
        let constants = try String(contentsOf: file, encoding: .utf8).matches(of: /static let (\w+): Int = (\d+)\n/)
        return Dictionary(uniqueKeysWithValues: constants.map { (String($0.1), Int($0.2) ?? 0) })
    }

    /// The lines that test a level up to `floor`, other than the one that a stored job names.
    private func tests(upTo floor: Int) throws -> [(file: String, line: String)] {
        let names = try levels().filter { $0.value <= floor }.keys.filter {
            !["oldest", "highest", "unstated"].contains($0)
        }
        let pattern = #"FeatureLevel\.(\#(names.joined(separator: "|")))\b|(needs|has|isAt)Level[1-\#(floor)]\b"#
        return try grep(pattern).compactMap { line in
            let parts = line.split(separator: ":", maxSplits: 2)
            let code = parts[2].trimmingCharacters(in: .whitespaces)
            guard !code.hasPrefix("//"), !code.contains("createdAtLevel") else { return nil }
            return (URL(fileURLWithPath: String(parts[0])).deletingPathExtension().lastPathComponent, line)
        }
    }

    /// When a release raises `FeatureLevel.oldest`, this names every gate that can go.
    @Test func onlyApplyAndTheDecodersKnowLevelsUpToTheFloor() throws {
        let found = try tests(upTo: try #require(try levels()["oldest"]))
        // `apply` gets its level as a parameter, so the level of a view or of the state is that of a live decision.
        for (file, line) in found where !Self.oldRules.contains(file) || line.contains(/\b(?!self)\w+\.level [<>]/) {
            Issue.record("every working cluster has this level, so delete the test: \(line)")
        }
        #expect(Self.oldRules.subtracting(found.map(\.file)).isEmpty, "these files keep no old rule any more")
    }

    @Test func aHigherFloorNamesTheGatesOfTheNewestLevel() throws {
        let gates = try tests(upTo: try #require(try levels()["highest"])).filter { !Self.oldRules.contains($0.file) }
        #expect(gates.contains { $0.line.contains("usableLevel >= FeatureLevel.guestWork") })
    }
}
