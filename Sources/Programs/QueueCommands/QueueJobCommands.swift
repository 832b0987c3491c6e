// `coterie queue jobs`, `cancel`, `result` and `settings`: finding jobs, stopping them, and learning how they ended.
import API
import ArgumentParser
import Client
import CommandKit
import Model
import Protocol
import Queues
import Wire

/// The reason of a failure, and the command's standard error on further lines.
func failureText(_ failure: JSONValue) -> String {
    ([failure.string("reason")] + failure.string("standardError").split(separator: "\n").map { "  \($0)" })
        .joined(separator: "\n")
}

struct QueueJobs: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "jobs", abstract: "List the jobs of a tube.",
        discussion: """
            Jobs are listed in the order in which they are served or kicked. `queue peek ID` shows a job's body and the standard \
            error of its last failure.

            coterie queue jobs images --state buried
            """)
    @Argument(help: "The tube.") var tube: String
    @Option(help: "ready, reserved, delayed or buried (default: all).") var state: String?
    @Option(
        help: ArgumentHelp("Maximum number of jobs of each state.", valueName: "number"),
        transform: parseNumber(in: 1...QueueMachine.listLimit))
    var limit: Int = 100
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try checkTube(tube)
        let query: Query = .queueJobs(tube, state: try state.map(parseJobState), limit: limit)
        try Invocation.withClient { client in Invocation.show(try await client.query(query), human: QueueJobs.text) }
    }

    private static func text(_ document: JSONValue) -> String {
        func span(_ milliseconds: Int64) -> String {
            milliseconds < 1_000 ? "0s" : "\(TimeSpan.seconds(milliseconds / 1_000))"
        }
        var table = Table("ID", "STATE", "PRIORITY", "AGE", "LEFT", "ATTEMPTS", "WORKER", "LAST FAILURE")
        let jobs = document.list("jobs")
        for job in jobs {
            let left = job.int("leftMilliseconds")
            table.add(
                job.cell("id"), job.cell("state"), job.cell("priority"), span(job.int("ageMilliseconds")),
                left > 0 ? span(left) : "-", job.cell("attempts"), job["pod"]?.stringValue ?? job.cell("node"),
                job["failure"]?["reason"]?.stringValue ?? "-")
        }
        let more = document.int("total") - Int64(jobs.count)
        return table.text() + (more > 0 ? "and \(more) more; raise --limit to see them\n" : "")
    }
}

struct QueueCancel: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Delete a job in any state, also one that is running.",
        discussion: "`coterie work` kills the job's command within 5 seconds.\n\ncoterie queue cancel 12")
    @Argument(help: "The job's id.") var id: UInt64
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try perform(.cancel, on: id, done: "cancelled")
    }
}

struct QueueResultCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "result", abstract: "Print the result of a job that was put with --keep-result.",
        discussion: """
            Exit code 1 if the job was buried or cancelled, 6 if it has not ended in time, and 4 if nothing is known of it.

            coterie queue result 12 --wait 5m
            """)
    @Argument(help: "The job's id.") var id: UInt64
    @Option(help: "How long to wait for the job to end.", transform: parseDuration) var wait: TimeSpan = .zero
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let id = id
        let wait = wait
        try Invocation.withClient { client in try await showResult(of: id, wait: wait, client) }
    }
}

/// Waits until the job is done, buried or cancelled. Prints its result, or throws why it has none.
nonisolated(nonsending) func showResult(of id: UInt64, wait: TimeSpan, _ client: ClusterClient) async throws {
    let outcome = try await QueueAPI(client).outcome(of: id, wait: wait)
    let state = outcome.string("state")
    let error: CoterieError? =
        switch state {
        case "done": nil
        case "cancelled": CoterieError(.failed, "job \(id) was cancelled")
        case "buried":
            CoterieError(
                .failed, "job \(id) is buried" + (outcome["failure"]?["reason"]?.stringValue.map { ": \($0)" } ?? ""))
        default:
            CoterieError(
                .deadline, "job \(id) is still \(state)", hint: "wait for it with: coterie queue result \(id) --wait 5m"
            )
        }
    if Invocation.options.json {
        Invocation.print(outcome)
        guard let error else { return }
        writeError("coterie: \(error)")
        throw Invocation.Exit(code: error.exitCode.rawValue)
    }
    if state == "buried" {
        for line in (outcome["failure"]?.string("standardError") ?? "").split(separator: "\n") {
            writeError(String(line))
        }
    }
    if let error { throw error }
    let result = outcome["result"]?.stringValue.map { Array($0.utf8) } ?? Base64.decode(outcome.string("resultBase64"))
    if let result, !result.isEmpty { writeBody(result) }
}

struct QueueSettingsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "settings", abstract: "Show the settings of a tube.",
        discussion: "0 means no limit, or none.\n\ncoterie queue settings jobs")
    @Argument(help: "The tube.") var tube: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try checkTube(tube)
        let query: Query = .queueSettings(tube)
        try Invocation.withClient { client in
            Invocation.show(try await client.query(query)) { document in
                let settings = document["settings"] ?? .null
                var table = Table("", "")
                for name in ["max-attempts", "max-jobs", "max-bytes", "job-size"] {
                    table.add(name, settings.cell(name))
                }
                for (name, key) in [("backoff", "backoffMilliseconds"), ("dedupe-window", "dedupeWindowMilliseconds")] {
                    table.add(name, settings.int(key) == 0 ? "0" : "\(TimeSpan.milliseconds(settings.int(key)))")
                }
                return table.text(headers: false)
            }
        }
    }
}
