// Messages for people about a scatter-gather job (a *gather* in commands): how it ended, which shards failed with their
// last output, and why it waits.
import CommandKit
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

enum GatherReport {
    /// The number of failures that are shown in full, and the number of lines for each.
    static let (told, lines) = (3, 10)

    /// The details of a failed shard that only its stored result has. The job's JSON document omits them, because
    /// everyone with read permission can see that document.
    struct Details: Sendable {
        var head: ShardResult
        /// The end of the shard's standard output.
        var output: String
        var hasFiles: Bool
    }

    /// The details of the failures that are shown in full, by shard. A shard whose result cannot be read is omitted.
    static func details(of handle: JobHandle) async -> [Int: Details] {
        var details: [Int: Details] = [:]
        let reader = ResultReader(handle, follows: false)
        for shard in handle.job.failures.prefix(told).compactMap(\.shard) {
            guard let result = try? await reader.result(of: shard) else { continue }
            details[shard] = Details(
                head: result.head, output: await result.failedOutputText(),
                hasFiles: result.failedAttempt?.size(of: .files) ?? 0 > 0)
        }
        return details
    }

    static let shippingHint =
        "a leaf has only the programs of its host or image, and the files that the job ships: "
        + "install the program there, or add --workdir DIR, --file PATH or --files PATTERN"

    /// Conda's packages need the libraries and the interpreter of their environment.
    private static var packagesRemedy: String {
        guard environment("VIRTUAL_ENV") == nil, environment("CONDA_PREFIX") != nil else {
            return "to ship those of the active virtual environment, add: "
                + "--file $VIRTUAL_ENV/lib/python3*/site-packages --env PYTHONPATH=site-packages"
        }
        return "to ship the active conda environment, add --file $CONDA_PREFIX, and run NAME/bin/python, "
            + "where NAME is the last part of that path"
    }

    /// The messages at the end of a job; none if every shard succeeded. Each text begins with the event, and indented
    /// lines follow.
    static func end(
        _ end: GatherEnd, id: String, details: [Int: Details] = [:], setupOutput: String = "",
        equal: EqualFailures? = nil
    ) -> [String] {
        let counts = end.progress
        switch end.state {
        case .running, .succeeded: return []
        case .cancelled:
            return ["gather \(id) was cancelled"] + failures(counts.failures, id: id, details: details, equal: equal)
        case .partial, .failed:
            var texts: [String] = []
            let parts = [
                (counts.failed, "failed"), (counts.timedOut, "timed out"),
                (counts.cancelled, "were not run to their end"),
            ]
            let rest = parts.filter { $0.0 > 0 }.map { "\($0.0) \($0.1)" }.joined(separator: ", ")
            if !rest.isEmpty { texts.append("\(counts.successful) of \(counts.total) shards succeeded, \(rest)") }
            return texts + failures(counts.failures, id: id, details: details, setupOutput: setupOutput, equal: equal)
        }
    }

    /// What to tell a client whose copy of the job's document lacks standard error.
    static func withheldNote(_ gather: JSONValue) -> String? {
        gather["stderrWithheld"] == true
            ? "standard error is only for the job's owner, and for the permission pods" : nil
    }

    /// The first failures, each with the last lines of its command's standard error and output, and with the other
    /// shards that have failed in the same way.
    /// - Parameter equal: all failed shards, if their results have been read, and their standard error printed.
    static func failures(
        _ failures: [GatherFailure], id: String, details: [Int: Details] = [:], setupOutput: String = "",
        equal: EqualFailures? = nil, withheldNote: String? = nil
    ) -> [String] {
        var seen: Set<String> = []
        var texts: [String] = []
        var isCut: Bool = false
        var shown: ShardSet = ShardSet()
        let all: EqualFailures = equal ?? EqualFailures(failures, details: details)
        for failure in failures.prefix(told) where failure.shard.map(shown.contains) != true {
            let known: Details? = failure.shard.flatMap { details[$0] }
            var text = failure.summary(label: known?.head.label ?? "")
            let last = failure.lastLines
            if !last.isEmpty && !seen.insert(failure.standardError).inserted {
                text += "\n    (the same)"
            } else {
                for line in last.suffix(lines) { text += "\n    " + line }
                isCut = isCut || last.count > lines
            }
            if let output = (failure.shard == nil ? setupOutput : known?.output)?.printableLines, !output.isEmpty {
                // Show more lines of standard output, because test runners end with a summary of several lines.
                text += "\n  the end of its standard output:" + output.suffix(2 * lines).map { "\n    " + $0 }.joined()
                isCut = isCut || output.count > 2 * lines
            }
            if let shard = failure.shard, let group = all.group(of: shard) {
                shown.formUnion(group.shards)
                text += group.others(than: shard).map { "\n  " + $0 } ?? ""
            }
            texts.append(text)
        }
        for group in equal?.groups ?? [] where group.hasStandardError && !shown.contains(group.first.shard) {
            if let others = group.others(than: group.first.shard) {
                texts.append("\(group.first.name) failed; \(others)")
            }
        }
        isCut = isCut || failures.dropFirst(told).contains { $0.shard.map(shown.contains) != true }
        // The advice below depends on standard error.
        if let withheldNote { return texts + [withheldNote] }
        if details.values.contains(where: \.hasFiles) {
            texts.append("the files of failed shards: coterie gather result \(id) --failed --out DIR")
        }
        // Suggest `--ok-exit` only for a quiet command. One that prints an explanation, as a test runner does, has
        // really failed.
        if failures.contains(where: { $0.cause == .exited(1) && $0.standardError.isEmpty }),
            details.values.allSatisfy({ $0.output.printableLines.count <= 1 })
        {
            texts.append("if exit code 1 is normal for this command, as for grep without a match, add --ok-exit 0,1")
        }
        if failures.contains(where: { $0.cause == .exited(127) && !LoaderError.isReported(in: $0.standardError) }) {
            texts.append(shippingHint)
        }
        if failures.contains(where: { $0.standardError.contains("ModuleNotFoundError: ") }) {
            texts.append("a leaf has only its host's Python packages; " + packagesRemedy)
        }
        if isCut { texts.append("all that is kept of what failed: coterie gather logs \(id)") }
        return texts
    }

    /// The progress line of a running job. `knowsTotal` means that no more shards will come, so that the line can show
    /// the time left.
    static func progress(_ counts: GatherProgress, rate: WorkRate, knowsTotal: Bool) -> String {
        let done = counts.successful + counts.failed + counts.timedOut + counts.cancelled
        var parts = ["\(done) of \(counts.total)\(knowsTotal ? "" : " or more") shards"]
        if let text = rate.text { parts.append(text) }
        if knowsTotal, done < counts.total, let left = rate.timeLeft(for: UInt64(max(0, counts.total - done))) {
            parts.append("\(left) left")
        }
        parts.append("\(counts.running) running")
        if let reused = counts.reused, reused > 0 { parts.append("\(reused) reused") }
        if counts.failed + counts.timedOut > 0 { parts.append("\(counts.failed + counts.timedOut) failed") }
        if counts.retried > 0 { parts.append("\(counts.retried) retried") }
        return parts.joined(separator: ", ")
    }

    /// A line for each node: `node1   41 done  12/s  4 running`. At most `limit` lines, of the nodes that have done the most.
    static func nodes(_ shares: [GatherNodeShare], rates: [String: WorkRate], limit: Int) -> [String] {
        var shown = shares.sorted { ($1.done, $0.node) < ($0.done, $1.node) }
        let rest = shown.dropFirst(limit)
        shown = shown.prefix(limit).sorted { $0.node < $1.node }
        func wide(_ texts: [String]) -> Int { texts.map(\.count).max() ?? 0 }
        let rows = shown.map { ($0.node, "\($0.done)", rates[$0.node]?.text ?? "-", "\($0.running)") }
        let widths = (wide(rows.map(\.0)), wide(rows.map(\.1)), wide(rows.map(\.2)), wide(rows.map(\.3)))
        func blanks(_ text: String, _ width: Int) -> String { String(repeating: " ", count: width - text.count) }
        var lines = rows.map { node, done, rate, running in
            "  \(node)\(blanks(node, widths.0))  \(blanks(done, widths.1))\(done) done  \(blanks(rate, widths.2))\(rate)"
                + "  \(blanks(running, widths.3))\(running) running"
        }
        if !rest.isEmpty {
            lines.append("  \(rest.count) more nodes  \(rest.reduce(0) { $0 + $1.done }) done")
        }
        return lines
    }

    /// - Parameter progress: the progress before the cancellation.
    static func cancelled(_ progress: GatherProgress, id: String) -> String {
        // A total of 0 means that the root, which reports its counts twice a second, had not reported any yet.
        if progress.total == 0 { return "gather \(id) is cancelled" }
        let parts = [
            (progress.failed + progress.timedOut, "had failed"), (progress.running, "were running"),
            (progress.pending, "had not begun"),
        ]
        let rest = parts.filter { $0.0 > 0 }.map { ", \($0.0) \($0.1)" }.joined()
        return "gather \(id) is cancelled: \(progress.successful) of \(progress.total) shards were done\(rest)"
    }

    /// How to get the result and the later stages from the other shards; nil if no cancelled shard is in the way.
    static func withoutCancelled(_ gather: JSONValue) -> String? {
        let commands: [String] = gather.list("withoutCancelledShards").compactMap(\.stringValue)
        return commands.isEmpty
            ? nil : "to go on without the cancelled or failed shards: " + commands.joined(separator: "; ")
    }

    static func waiting(_ blockers: [WaitReason], id: String) -> String {
        let isForNode = blockers.contains { $0.cause == .noNodeFits }
        return "gather \(id) waits\(isForNode ? " for a node" : ""): \(blockers.map(\.text).joined(separator: "; "))"
    }
}

extension GatherFailure {
    /// A line such as `shard 2 (b.jpg) on node1: exit code 65 (attempts: 1)`.
    func summary(label: String) -> String {
        guard let shard else { return node.isEmpty ? error : "\(error) (on \(node))" }
        return
            "shard \(shard)\(label.isEmpty ? "" : " (\(label))")\(node.isEmpty ? "" : " on \(node)"): \(error) (attempts: \(attempts))"
    }

    /// The last lines of the command's standard error.
    var lastLines: [String] { standardError.printableLines }
}

extension String {
    /// The text's lines, without empty lines and without control characters that could affect a terminal.
    fileprivate var printableLines: [String] {
        split(whereSeparator: \.isNewline).map { line in
            let shown = line.unicodeScalars.filter { $0 == "\t" || ($0.value >= 32 && !(127..<160).contains($0.value)) }
            return String(String.UnicodeScalarView(shown))
        }
    }
}

extension GatherProgress {
    /// True once a leaf has received a shard.
    var hasBegun: Bool { successful + failed + timedOut + running > 0 }

    /// Reads the document of `gather show`. Missing numbers are 0.
    init(document: JSONValue) {
        func count(_ value: JSONValue?) -> Int { value?.intValue.map { Int(clamping: $0) } ?? 0 }
        func bytes(_ key: String) -> UInt64 { UInt64(clamping: document[key]?.intValue ?? 0) }
        let shards = document["shards"]
        self.init(
            total: count(shards?["total"]), successful: count(shards?["successful"]), failed: count(shards?["failed"]),
            timedOut: count(shards?["timedOut"]), cancelled: count(shards?["cancelled"]),
            running: count(shards?["running"]),
            pending: count(shards?["pending"]), retried: count(document["retried"]), hedged: count(document["hedged"]),
            milliseconds: bytes("milliseconds"), bytesIn: bytes("bytesIn"), bytesOut: bytes("bytesOut"),
            failures: (document["failures"]?.arrayValue ?? []).map {
                GatherFailure(
                    shard: $0["shard"]?.intValue.map { Int(clamping: $0) }, node: $0["node"]?.stringValue ?? "",
                    attempts: count($0["attempts"]), error: $0["error"]?.stringValue ?? "",
                    standardError: $0["stderr"]?.stringValue ?? "", cause: Cause(document: $0["cause"]))
            })
    }
}
