// Act 6: scatter-gather over real leaf pods on several nodes.
import Foundation
import TestSupport
import Testing
import Wire

/// Text of many words with a skewed distribution, the same for the same seed.
func generatedText(lines: Int, seed: UInt64 = 7) -> String {
    var state = seed
    func next(_ bound: UInt64) -> UInt64 {
        state = state &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
        return (state >> 33) % bound
    }
    var out = ""
    for _ in 0..<lines {
        for _ in 0..<12 { out += "w\(next(next(400) + 1)) " }
        out += "end\n"
    }
    return out
}

extension TestCluster {
    /// Names of the nodes on which pods run whose names contain the text.
    func nodes(running part: String) async throws -> [String] {
        let pods = try await json(["get", "pods"])["items"]?.arrayValue ?? []
        let named = pods.filter { $0["metadata"]?["name"]?.stringValue?.contains(part) == true }
        return named.filter { $0["status"]?["phase"] == "Running" }.compactMap { $0["spec"]?["nodeName"]?.stringValue }
    }
}

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods: root, coterie-init and name spaces are needed"))
    struct Scatter {
        private func count(_ text: String) -> [String: Int] {
            var counts: [String: Int] = [:]
            for word in text.split(whereSeparator: { $0 == " " || $0 == "\n" }) {
                counts[String(word), default: 0] += 1
            }
            return counts
        }

        private func counts(of result: String) -> [String: Int] {
            var counts: [String: Int] = [:]
            for line in result.split(separator: "\n") {
                let words = line.split(separator: " ")
                if words.count == 2 { counts[String(words[1]), default: 0] += Int(words[0]) ?? -1 }
            }
            return counts
        }

        private let leaf = #"tr -s " " "\n" | sort | uniq -c"#
        private let merge = #"awk '{ n[$2] += $1 } END { for (w in n) print n[w], w }'"#

        private func checkSummary(_ path: String, total: Int64) throws {
            let summary = try JSONValue(parsing: try String(contentsOfFile: path, encoding: .utf8))
            let shards = try #require(summary["shards"])
            #expect(shards["total"]?.intValue == total, "\(summary.text())")
            let parts = ["successful", "failed", "timedOut", "cancelled", "running", "pending"].map {
                shards[$0]?.intValue ?? -1_000
            }
            #expect(parts.reduce(0, +) == total, "\(summary.text())")
        }

        @Test func wordCountEqualsSortAndUniq() async throws {
            try await withCluster(3) { cluster in
                let text = generatedText(lines: 4_000)
                let summary = cluster.directory + "/summary"
                let outcome = try await cluster.ok(
                    ["scatter", "--leaf", leaf, "--merge", merge, "--lines", "500", "--summary", summary], input: text,
                    within: 60)
                #expect(counts(of: outcome.stdout) == count(text))
                try checkSummary(summary, total: 8)
                let gathers = try JSONValue(parsing: try String(contentsOfFile: summary, encoding: .utf8))
                #expect(
                    gathers["state"] == "succeeded" && gathers["bytesIn"]?.intValue == Int64(text.utf8.count),
                    "\(gathers.text())")
                let shown = try await cluster.json(["gather", "show", gathers["id"]?.stringValue ?? ""])
                #expect(shown["state"] == "succeeded")
            }
        }

        @Test func wordCountHoldsWhileANodeWithALeafIsKilled() async throws {
            try await withCluster(5) { cluster in
                let text = generatedText(lines: 6_000)
                let summary = cluster.directory + "/summary"
                let client = cluster.nodes[0]
                let scatter = try cluster.launch(
                    [
                        "scatter", "--leaf", "sleep 0.4; " + leaf, "--merge", merge, "--lines", "200", "--parallel",
                        "4", "--summary", summary,
                    ], via: client, input: text)
                // The victim runs a leaf, is not the client's node, and not the root's.
                let victim: TestNode = try await eventually("a leaf runs on another node", within: 30) {
                    let roots = try await cluster.nodes(running: "root")
                    let leaves = try await cluster.nodes(running: "leaf")
                    guard !roots.isEmpty else { return nil }
                    return cluster.nodes.first { leaves.contains($0.name) && !roots.contains($0.name) && $0.index != 0 }
                }
                try await cluster.kill9(victim)
                let outcome = try await cluster.finish(scatter, within: 90)
                #expect(outcome.code == 0, "\(outcome)")
                #expect(counts(of: outcome.stdout) == count(text))
                try checkSummary(summary, total: 30)
            }
        }

        @Test func wordCountHoldsWhileTheLeaderIsKilled() async throws {
            try await withCluster(5) { cluster in
                let text = generatedText(lines: 3_000)
                let leader = try await cluster.untilLeader()
                let client = try await cluster.follower()
                let scatter = try cluster.launch(
                    ["scatter", "--leaf", "sleep 0.3; " + leaf, "--merge", merge, "--lines", "200", "--parallel", "4"],
                    via: client, input: text)
                try await eventually("a leaf runs", within: 30) { try await !cluster.nodes(running: "leaf").isEmpty }
                try await cluster.kill9(leader)
                let outcome = try await cluster.finish(scatter, within: 120)
                #expect(outcome.code == 0, "\(outcome)")
                #expect(counts(of: outcome.stdout) == count(text))
            }
        }

        @Test func wordCountHoldsWhileTheRootsNodeIsKilled() async throws {
            try await withCluster(5) { cluster in
                let text = generatedText(lines: 3_000)
                var client = cluster.nodes[0]
                func begin() throws -> ChildProgram {
                    try cluster.launch(
                        [
                            "scatter", "--leaf", "sleep 0.3; " + leaf, "--merge", merge, "--lines", "200", "--parallel",
                            "4",
                        ],
                        via: client, input: text)
                }
                var scatter = try begin()
                func root() async throws -> String {
                    try await eventually("the root runs", within: 30) { try await cluster.nodes(running: "root").first }
                }
                var node = try await root()
                // The client must not lose its own node: once more through another, until the dice of placement fall so.
                for attempt in 1...12 where node == client.name {
                    scatter.signal(SIGINT)
                    try await scatter.ended(within: 20)
                    try await eventually("it is cancelled") { try await cluster.nodes(running: "root").isEmpty }
                    client = cluster.nodes[attempt % cluster.nodes.count]
                    scatter = try begin()
                    node = try await root()
                }
                let victim = try #require(cluster.nodes.first { $0.name == node && $0.name != client.name })
                try await eventually("a leaf runs", within: 30) { try await !cluster.nodes(running: "leaf").isEmpty }
                try await cluster.kill9(victim)
                let outcome = try await cluster.finish(scatter, within: 120)
                #expect(outcome.code == 0, "\(outcome)")
                #expect(counts(of: outcome.stdout) == count(text))
            }
        }

        @Test func shardersGiveWhatTheySay() async throws {
            try await withCluster(1) { cluster in
                let lines = (1...10).map { "line \($0)" }.joined(separator: "\n") + "\n"
                // Results are in the order of the shards, whichever ends first.
                let ordered = try await cluster.ok(
                    [
                        "scatter", "--leaf", "sleep 0.$((9 - COTERIE_SHARD % 9)); cat", "--lines", "2", "--parallel",
                        "4",
                    ], input: lines, within: 60)
                #expect(ordered.stdout == lines)
                let shards = try await cluster.ok(
                    ["scatter", "--leaf", "wc -l", "--shards", "3"], input: lines, within: 60)
                let sizes = shards.lines.compactMap { Int($0.filter { $0.isNumber }) }
                #expect(
                    sizes.count == 3 && sizes.reduce(0, +) == 10 && (sizes.max() ?? 0) - (sizes.min() ?? 0) <= 2,
                    "\(shards)")
                let index = try await cluster.ok(
                    ["scatter", "--leaf", "echo $COTERIE_SHARD of $COTERIE_SHARDS", "--index", "5"], within: 60)
                #expect(index.lines == (0..<5).map { "\($0) of 5" }, "\(index)")
                let arguments = try await cluster.ok(
                    ["scatter", "--leaf", "echo \"<$1>\"", "--args"], input: "a b\n$(id)\n;ls\n", within: 60)
                #expect(arguments.lines == ["<a b>", "<$(id)>", "<;ls>"], "\(arguments)")
                let bytes = try await cluster.ok(
                    ["scatter", "--leaf", "cat", "--bytes", "16"], input: lines, within: 60)
                #expect(bytes.stdout == lines)
            }
        }

        @Test func leavesFindTheirEnvironmentAndFiles() async throws {
            try await withCluster(1) { cluster in
                let shipped = try cluster.file("table.txt", "shipped\n")
                let outcome = try await cluster.ok(
                    [
                        "scatter", "--index", "2", "--file", shipped, "--leaf",
                        #"echo noise >&2; cat table.txt; "#
                            + #"echo "$COTERIE_JOB|$COTERIE_SHARD|$COTERIE_SHARDS|$COTERIE_ATTEMPT|$COTERIE_NODE""#,
                    ], within: 60)
                let lines = outcome.lines
                try #require(lines.count == 4, "\(outcome)")
                #expect(lines[0] == "shipped" && lines[2] == "shipped")
                let first = lines[1].split(separator: "|", omittingEmptySubsequences: false)
                #expect(
                    first.count == 5 && !first[0].isEmpty && first[1] == "0" && first[2] == "2" && first[3] == "1"
                        && first[4] == "n0", "\(outcome)")
            }
        }

        @Test func finalFailureOfALeafIsToldByTheExitCode() async throws {
            try await withCluster(1) { cluster in
                let summary = cluster.directory + "/summary"
                let some = try await cluster.coterie(
                    [
                        "scatter", "--index", "4", "--leaf",
                        "if [ $COTERIE_SHARD = 2 ]; then echo broken >&2; exit 65; fi; echo $COTERIE_SHARD",
                        "--summary",
                        summary,
                    ], within: 60)
                #expect(some.code == 7 && some.lines == ["0", "1", "3"], "\(some)")
                #expect(!some.errorLines.isEmpty)
                try checkSummary(summary, total: 4)
                let document = try JSONValue(parsing: try String(contentsOfFile: summary, encoding: .utf8))
                #expect(document["failures"]?.arrayValue?.first?["shard"] == 2, "\(document.text())")
                // Asked for half of it, three of four are enough.
                let enough = try await cluster.coterie(
                    [
                        "scatter", "--index", "4", "--leaf",
                        "if [ $COTERIE_SHARD = 2 ]; then exit 65; fi; echo $COTERIE_SHARD", "--min-success", "0.5",
                    ], within: 60)
                #expect(enough.code == 0 && enough.lines == ["0", "1", "3"], "\(enough)")
                // A leaf that does not exist: 127 of the shell is final.
                let missing = try await cluster.coterie(
                    ["scatter", "--index", "2", "--leaf", "/no/such/leaf"], within: 60)
                #expect(missing.code == 1 && missing.stdout.isEmpty, "\(missing)")
                let propagated = try await cluster.coterie(
                    ["scatter", "--index", "2", "--propagate", "--leaf", "exit 66"], within: 60)
                #expect(propagated.code == 66, "\(propagated)")
                #expect(missing.stderr.contains("no/such/leaf") || missing.stderr.contains("127"), "\(missing)")
                // 75 is tried again elsewhere until it works.
                let retried = try await cluster.ok(
                    [
                        "scatter", "--index", "2", "--leaf",
                        "[ $COTERIE_ATTEMPT -ge 2 ] || exit 75; echo $COTERIE_ATTEMPT",
                    ], within: 60)
                #expect(retried.lines.allSatisfy { (Int($0) ?? 0) >= 2 } && retried.lines.count == 2, "\(retried)")
            }
        }

        @Test func aFailureIsShownWithItsReasonAndKeepsIt() async throws {
            try await withCluster(1) { cluster in
                let summary = cluster.directory + "/summary"
                let failed = try await cluster.coterie([
                    "scatter", "--leaf", "echo boom >&2; exit 3", "--index", "1", "--retries", "0", "--summary",
                    summary,
                ])
                #expect(
                    failed.code == 1
                        && failed.stderr.contains("shard 0 on n0: exit code 3 (attempts: 1)\n    boom\n"), "\(failed)")
                let document = try JSONValue(parsing: try String(contentsOfFile: summary, encoding: .utf8))
                #expect(document["failures"]?.arrayValue?.first?["stderr"] == "boom\n", "\(document.text())")
                // The pods are gone, and the reason is there.
                let id = try #require(document["id"]?.stringValue)
                try await eventually("the pods of the job are gone") {
                    try await cluster.json(["get", "pods"])["items"]?.arrayValue?.isEmpty == true
                }
                let logs = try await cluster.ok(["gather", "logs", id])
                #expect(logs.lines.contains("[shard 0 on n0] boom"), "\(logs)")

                let merge = try await cluster.coterie([
                    "scatter", "--leaf", "true", "--merge", "echo merge-boom >&2; exit 4", "--index", "1",
                ])
                #expect(
                    merge.code == 1
                        && merge.stderr.contains("the merge ended with exit code 4 (on n0)\n    merge-boom\n"),
                    "\(merge)")

                let missing = try await cluster.ok([
                    "scatter", "--leaf", "no-such-program", "--index", "1", "--detach",
                ])
                let wait = try await cluster.coterie(["gather", "wait", missing.lines.first ?? ""])
                #expect(wait.code == 1 && wait.stderr.contains("no-such-program: command not found"), "\(wait)")
            }
        }

        @Test func aJobThatNoNodeCanRunSaysWhyAndCtrlCWhatWasDone() async throws {
            try await withCluster(1) { cluster in
                let scatter = try cluster.launch(["scatter", "--leaf", "true", "--index", "200", "--on", "gpu=1"])
                try await eventually("it says why", within: 10) { scatter.errors.contains("n0 has no tag gpu=1") }
                scatter.signal(SIGINT)
                let outcome = try await cluster.finish(scatter)
                #expect(
                    outcome.code == 130
                        && outcome.stderr.contains("is cancelled: 0 of 200 shards were done, 200 had not begun"),
                    "\(outcome)")
                let gathers = try await cluster.json(["gather", "list"])["gathers"]?.arrayValue
                #expect(gathers?.first?["shards"]?["cancelled"] == 200, "\(gathers ?? [])")
            }
        }

        /// It waited for the thread that reads the input, for as long as that did not end.
        @Test func ctrlCEndsAJobWhoseInputIsStillOpen() async throws {
            try await withCluster(1) { cluster in
                let pipe = cluster.directory + "/input"
                #expect(mkfifo(pipe, 0o600) == 0)
                let writer = open(pipe, O_RDWR | O_CLOEXEC)
                defer { close(writer) }
                let scatter = try cluster.launch(["scatter", "--leaf", "cat", "--lines", "1", "--input", pipe])
                #expect(write(writer, "a\n", 2) == 2)
                try await eventually("the first result is there", within: 30) { scatter.output == "a\n" }
                scatter.signal(SIGINT)
                #expect(try await scatter.ended(within: 10) == .exited(130))
                #expect(scatter.errors.contains("is cancelled"), "\(scatter.errors)")
            }
        }

        /// What a terminal shows in the end. It knows the escape sequences with which progress is drawn and cleared.
        private func screen(_ output: String) -> [String] {
            var (lines, row, column) = ([[Character]()], 0, 0)
            var rest = Substring(output)
            while let next = rest.popFirst() {
                switch next {
                case "\r": column = 0
                // A carriage return with a line feed is one character.
                case "\n", "\r\n":
                    (row, column) = (row + 1, 0)
                    if row == lines.count { lines.append([]) }
                case "\u{1B}":
                    let sequence = rest.prefix { !$0.isLetter }
                    rest.removeFirst(sequence.count)
                    switch rest.popFirst() {
                    case "A": row -= Int(sequence.dropFirst()) ?? 1
                    case "J":
                        lines.removeLast(lines.count - row - 1)
                        fallthrough
                    case "K": lines[row].removeLast(max(0, lines[row].count - column))
                    case let other: Issue.record("an unexpected sequence: \(sequence)\(other ?? " ")")
                    }
                default:
                    if column < lines[row].count { lines[row][column] = next } else { lines[row].append(next) }
                    column += 1
                }
            }
            return lines.map { String($0) }
        }

        @Test func progressOnATerminalIsGoneBeforeResults() async throws {
            try await withCluster(1) { cluster in
                func onTerminal(_ leaf: String) async throws -> Outcome {
                    let command = "coterie scatter --index 6 --parallel 1 --leaf '\(leaf)'"
                    return try await cluster.run(
                        program: "/usr/bin/script", ["-qec", command, "/dev/null"],
                        extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket, "TERM": "xterm"])
                }
                let lines = try await onTerminal("sleep 0.3; echo $COTERIE_SHARD")
                #expect(lines.code == 0 && lines.stdout.contains(" of 6 shards, "), "\(lines)")
                #expect(screen(lines.stdout) == ["0", "1", "2", "3", "4", "5", ""], "\(lines)")
                let open = try await onTerminal("sleep 0.3; printf \"$COTERIE_SHARD \"")
                #expect(open.code == 0 && screen(open.stdout) == ["0 1 2 3 4 5 "], "\(open)")
            }
        }

        /// It was cancelled after a minute, although it needs nobody who feeds it.
        @Test func aDetachedJobOutlivesTheNodeOfItsRoot() async throws {
            try await withCluster(3) { cluster in
                let started = try await cluster.ok(
                    ["scatter", "--leaf", "sleep 0.3; cat", "--lines", "1", "--parallel", "2", "--detach"],
                    input: "a\nb\nc\nd\ne\nf\n")
                let id = try #require(started.lines.first)
                let node = try await eventually("the root runs", within: 30) {
                    try await cluster.nodes(running: "gather-\(id)-root").first
                }
                try await cluster.kill9(try #require(cluster.nodes.first { $0.name == node }))
                let wait = try await cluster.coterie(["gather", "wait", id], within: 40)
                #expect(wait.code == 0, "\(wait)")
                let result = try await cluster.ok(["gather", "result", id])
                #expect(result.lines == ["a", "b", "c", "d", "e", "f"])
            }
        }

        @Test func leavesNothingBehind() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["scatter", "--index", "3", "--leaf", "echo x"], within: 60)
                try await eventually("the pods of the job are gone", within: 30) {
                    try await cluster.json(["get", "pods"])["items"]?.arrayValue?.isEmpty == true
                }
            }
        }
    }
}
