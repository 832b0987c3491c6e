// `coterie gather logs`: what the shards of a job have written, line by line, each line with its origin.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterGather
import Wire

package struct GatherLogs: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "logs",
        abstract:
            "Show the standard error of a job's shards, and the standard output of those that run or have failed.",
        discussion: """
            The last \(AttemptFacts.errorLimit >> 20) MiB of each is kept with the job, and a running shard shows its last \
            \(Inspection.Request.tailLimit >> 10) KiB. With only the permission read, this shows only how the \
            first failures ended.

            coterie gather logs 4f2a91c07e
            coterie gather logs 4f2a91c07e --shard 7 --follow
            """)
    @Argument(help: "The job's id.") var id: String
    @Option(
        help: ArgumentHelp("Only this shard.", valueName: "number"),
        transform: parseNumber(in: 0...ScatterGatherSpec.shardLimit))
    var shard: Int?
    @Flag(name: .shortAndLong, help: "Continue until the job, or the shard, has ended.") var follow = false
    @Flag(help: "The logs of the job's running pods instead, which have the standard error of the setup.") var pods =
        false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func validate() throws {
        if pods, shard != nil || follow { throw ValidationError("--pods does not go with --shard or --follow") }
    }

    package func run() throws {
        let command = UnsafeTransfer(self)
        try Invocation.withClientAndLoop { client, loop in try await command.value.run(client, loop) }
    }

    private func run(_ client: ClusterClient, _ loop: EventLoop) async throws {
        let gather: JSONValue = try await follow ? client.awaitJob(id) : client.query(.gather(id))
        let isPlain: Bool = shard == nil && !follow
        if !pods, !isPlain || gather["durable"] != nil {
            do throws(CoterieError) {
                let hasShown: Bool = try await showShards(ClusterAPI(client, loop))
                // If no shard has written anything yet, fall back to the logs of the job's pods.
                if hasShown || !isPlain || GatherText.isOver(gather) { return }
                guard try await !client.query(.gather(id)).list("pods").isEmpty else { return }
            } catch {
                guard isPlain, error.code == .notAllowed || error.code == .conflict else { throw error }
            }
        }
        try await showPods(of: gather, client)
    }

    /// Prints the logs of the shards. Returns whether anything was printed.
    private func showShards(_ api: ClusterAPI) async throws(CoterieError) -> Bool {
        let handle: JobHandle = try await api.storedJob(id)
        defer { handle.close() }
        let log: JobLog = try JobLog(api, handle, shard: shard)
        let printer: LogPrinter = LogPrinter()
        var missed: Int = 0
        log.onRound = { [id] hasAnswer in
            printer.flushStale()
            missed = hasAnswer ? 0 : missed + 1
            if missed == 3 { writeError("coterie: waiting for the root of gather \(id), which does not answer") }
        }
        defer { printer.flush() }
        try await log.read(follows: follow) { printer.show($0) }
        if shard == nil, let failure = handle.job.end.failure, !handle.job.end.setupOutput.isEmpty {
            for (stream, text) in [
                (LogChunk.Stream.stdout, handle.job.end.setupOutput), (.stderr, failure.standardError),
            ] {
                var chunk = LogChunk(failure)
                chunk.stream = stream
                chunk.bytes = Array(text.utf8)
                printer.show(chunk)
            }
            printer.show(LogChunk(failure))
        }
        if let shard, !printer.hasShown, !handle.job.isSettled(shard) {
            guard !handle.job.state.isTerminal else {
                throw CoterieError(.notFound, "shard \(shard) of gather \(id) has not finished")
            }
            writeError("coterie: shard \(shard) has not begun, or has written nothing yet")
        }
        return printer.hasShown
    }

    private func showPods(of gather: JSONValue, _ client: ClusterClient) async throws {
        let failures: [GatherFailure] = GatherProgress(document: gather).failures
        let names: [String] = try await existingPods(of: gather, client)
        func showFailures() {
            let printer = LogPrinter()
            for failure in failures {
                var errors = LogChunk(failure)
                (errors.stream, errors.bytes) = (.stderr, Array(failure.standardError.utf8))
                printer.show(errors)
                printer.show(LogChunk(failure))
            }
            if let note = GatherReport.withheldNote(gather) { writeError("coterie: " + note) }
        }
        if GatherText.isOver(gather) { showFailures() }
        guard !names.isEmpty || !failures.isEmpty else {
            throw CoterieError(
                .notFound, "gather \(id) (\(gather.string("state"))) has no running pods, and no failures",
                hint: "the standard error of its shards needs the permission pods")
        }
        do { try await watchAll(client, names.map { (.init(pod: $0), LinePrinter(prefix: $0)) }) } catch {
            guard (error as? CoterieError)?.code == .notAllowed, !failures.isEmpty else { throw error }
            if !GatherText.isOver(gather) { showFailures() }
        }
    }
}

/// Joins chunks to whole lines, so that the lines of different shards do not mix.
private final class LogPrinter {
    private struct Source: Hashable {
        var shard: Int?
        var attempt: Int
        var node: String
        var stream: LogChunk.Stream
    }

    private struct Progress {
        /// The offset in the log of the next expected byte.
        var offset: Int = 0
        var unfinishedLine: [UInt8] = []
        var rounds: Int = 0
    }

    /// The number of polls after which an unfinished line, such as a row of progress dots, is printed as it is.
    private static let timeout: Int = 4

    private(set) var hasShown: Bool = false
    private var sources: [Source: Progress] = [:]

    func show(_ chunk: LogChunk) {
        let source = Source(shard: chunk.shard, attempt: chunk.attempt, node: chunk.node, stream: chunk.stream)
        var progress: Progress = sources[source] ?? Progress()
        if chunk.offset > progress.offset {
            print(progress.unfinishedLine, of: source)
            print(Array("(\(chunk.offset - progress.offset) bytes are left out)".utf8), of: source)
            progress.unfinishedLine = []
        }
        let text: [UInt8] = progress.unfinishedLine + chunk.bytes
        let end: Int = chunk.isLast ? text.count : text.lastIndex(of: 10).map { $0 + 1 } ?? 0
        print(Array(text[..<end]), of: source)
        sources[source] =
            chunk.isLast
            ? nil
            : Progress(
                offset: chunk.offset + chunk.bytes.count, unfinishedLine: Array(text[end...]),
                rounds: end > 0 ? 0 : progress.rounds)
    }

    func flushStale() { flush(after: LogPrinter.timeout) }

    func flush(after rounds: Int = 0) {
        let open = sources.filter { !$0.value.unfinishedLine.isEmpty }
        for (source, progress) in open.sorted(by: { $0.key.shard ?? 0 < $1.key.shard ?? 0 }) {
            sources[source]?.rounds += 1
            guard progress.rounds >= rounds else { continue }
            print(progress.unfinishedLine, of: source)
            sources[source] = Progress(offset: progress.offset)
        }
    }

    private func print(_ text: [UInt8], of source: Source) {
        let part: String = source.shard.map { "shard \($0)" } ?? "job"
        let place: String = source.node.isEmpty ? part : "\(part) on \(source.node)"
        let origin: String = source.stream == .stdout ? place + ", stdout" : place
        guard !text.isEmpty else { return }
        hasShown = true
        guard Invocation.options.json else { return writeOut(ShardMessages.text(of: text, prefix: "[\(origin)] ")) }
        var out: String = ""
        for line in ShardMessages.lines(of: text) {
            let item: JSONValue = [
                "container": .string(origin), "text": .string(line),
                "shard": source.shard.map { JSONValue($0) } ?? .null, "stream": .string(source.stream.rawValue),
            ]
            out += item.text() + "\n"
        }
        writeOut(out)
    }
}
