// `coterie queue put`: makes one job from the whole input, or one from each line. Lines are sent in batches, one
// command each. Any amount of input therefore needs only bounded memory, and each batch costs one commit.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Queues
import Transport
import Wire

struct QueuePut: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "put", abstract: "Put the input as one job, or each of its lines; prints the ids.",
        discussion: """
            With --lines the input is put as it is read. At the first error, and after Ctrl-C, it ends and says how many lines are \
            stored and how to go on.

            echo 'resize 17.jpg' | coterie queue put images
            coterie queue put images --lines jobs.txt
            coterie queue put mail --priority 10 --delay 5m --ttr 2m --dedupe-key order-17 message.txt
            echo 17.jpg | coterie queue put images --wait 1m
            """)

    @Argument(help: "The tube.") var tube: String
    @Argument(help: "The input; - is standard input.") var file: String = "-"
    @Option(help: "Smaller is sooner; below 1024 is urgent.") var priority: UInt32 = 1_024
    @Option(help: "How long until it is ready.", transform: parseDuration) var delay: TimeSpan = .zero
    @Option(help: "Time to run: how long a reservation lasts.", transform: parsePositiveDuration) var ttr: TimeSpan =
        .seconds(60)
    @Option(help: "While the tube has a job with this key that is not buried, it is not put again.") var dedupeKey:
        String?
    @Option(help: "The same as --dedupe-key. For a credential, use --key-file.") var key: String?
    @Flag(help: "Each line is a job.") var lines = false
    @Flag(help: "Keep the job's outcome for an hour, for `queue result`.") var keepResult = false
    @Option(
        help: "Wait this long for the job to end, and print its result instead of its id.", transform: parseDuration)
    var wait: TimeSpan?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlagsButKey

    func run() throws {
        try checkTube(tube)
        let key = try deduplicationKey()
        let template = NewJob(
            tube: tube, priority: priority, delayMilliseconds: try milliseconds(delay, "--delay"),
            ttrMilliseconds: try milliseconds(ttr, "--ttr"), body: [], key: key)
        let (byLine, wait, isAwaited) = (lines, wait, keepResult || wait != nil)
        if byLine, isAwaited {
            throw CoterieError(.badInput, "--wait and --keep-result are for one job: they do not go with --lines")
        }
        let input = try InputFile(file)
        try Invocation.withClientAndLoop { client, loop in
            if byLine {
                let lines = LinesPut(input, template, client, loop)
                return try await lines.run()
            }
            var job = template
            job.body = try await input.readAll(loop, limit: QueueLimits.bodyBytes)[...]
            let printer = IDPrinter()
            let inserted = try await QueueAPI(client).put(job, keepsOutcome: isAwaited)
            let id: UInt64 = inserted.id
            if let wait {
                if !Invocation.options.json { writeError("job \(id) of \(job.tube)") }
                return try await showResult(of: id, wait: wait, client)
            }
            printer.show([id])
            if inserted.isDuplicate {
                printer.isDuplicate = true
                writeError(
                    "coterie: nothing was put: job \(id) has the same deduplication key, \(job.key ?? "")")
            }
            printer.finish(nil)
        }
    }

    private func deduplicationKey() throws(CoterieError) -> String? {
        if let key, dedupeKey != nil || QueuePut.isKeyFile(key) {
            throw CoterieError(
                .badInput,
                "--key \(key) is ambiguous: in queue put it deduplicates jobs, elsewhere it names a key file",
                hint: "use --key-file for a credential, and --dedupe-key to deduplicate")
        }
        guard let chosen = dedupeKey ?? key else { return nil }
        let flag = key == nil ? "--dedupe-key" : "--key"
        if lines { throw CoterieError(.badInput, "\(flag) names one job: it does not go with --lines") }
        guard (1...Limits.nameBytes).contains(chosen.utf8.count) else {
            throw CoterieError(.badInput, "\(flag): 1 to \(Limits.nameBytes) bytes are needed")
        }
        return chosen
    }

    /// Whether the value of `--key` names a file with an access key, which suggests a confusion with the global
    /// `--key`. Names of other files are valid here, because file names are common deduplication keys.
    private static func isKeyFile(_ path: String) -> Bool {
        var info = stat()
        guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFREG else { return false }
        return path.hasSuffix(".key") || (try? KeyFile.readAccess(path)) != nil
    }
}

/// Puts each line of an input as a job, and can report at any time how many are stored. Confined to the event loop.
private final class LinesPut {
    private let input: InputFile
    private let template: NewJob
    private let client: ClusterClient
    private let loop: EventLoop
    private let printer = IDPrinter()
    private let progress = ProgressLine()
    private var jobRate: WorkRate
    private var byteRate: WorkRate
    private var bytesRead: UInt64 = 0
    private var drawn: MonotonicTime
    private var partial: [UInt8] = []
    private var batch: [NewJob] = []
    private var isPutting = false
    private var isInterrupted = false

    init(_ input: InputFile, _ template: NewJob, _ client: ClusterClient, _ loop: EventLoop) {
        self.input = input
        self.template = template
        self.client = client
        self.loop = loop
        (jobRate, byteRate, drawn) = (WorkRate(now: loop.now), WorkRate(now: loop.now), loop.now)
    }

    func run() async throws {
        var watchers: [SignalWatcher] = []
        for number in [SIGINT, SIGTERM] {
            watchers.append(try SignalWatcher(loop: loop, signal: number) { self.interrupt() })
        }
        defer { for watcher in watchers { watcher.close() } }
        do {
            try await putAll()
            progress.clear()
            printer.finish(nil)
        } catch let error as CoterieError {
            progress.clear()
            throw printer.failed(explained(error))
        }
    }

    /// Handles Ctrl-C. The first one waits for the batch that is being sent, so that the reported count is exact. The
    /// second one reports the count without it.
    private func interrupt() {
        if isPutting && !isInterrupted {
            isInterrupted = true
            return
        }
        progress.clear()
        let error = printer.failed(explained(CoterieError(.interrupted, "interrupted"), isUncertain: isPutting))
        guard let error = error as? CoterieError else { Invocation.end(Model.ExitCode.interrupted.rawValue) }
        Invocation.fail(error)
    }

    private func putAll() async throws {
        // Each read makes one batch, so that lines of a slow producer do not wait for others.
        let most = 4_096
        while true {
            let chunk = try await input.read(loop, limit: 128 << 10)
            if chunk.isEmpty { break }
            bytesRead += UInt64(chunk.count)
            var start = 0
            while let end = chunk[start...].firstIndex(of: 10) {
                add(chunk[start..<end])
                start = end + 1
                if batch.count >= most { try await send() }
            }
            guard partial.count + chunk.count - start <= QueueLimits.bodyBytes else {
                try await send()
                throw CoterieError(.tooLarge, "line \(printer.count + 1) is longer than \(QueueLimits.bodyBytes) bytes")
            }
            partial += chunk[start...]
            try await send()
        }
        if !partial.isEmpty { add([]) }
        try await send()
    }

    private func add(_ line: some Sequence<UInt8>) {
        var job = template
        job.body = (partial + line)[...]
        partial = []
        batch.append(job)
    }

    private func send() async throws {
        guard !batch.isEmpty else { return }
        isPutting = true
        let ids: [UInt64]
        do throws(CoterieError) {
            ids = try await QueueAPI(client).put(batch).map(\.id)
        } catch {
            isPutting = false
            guard error.code == .tooLarge else { throw error }
            // A line is too large for the tube. Split the batch in halves, to put the lines before it.
            guard batch.count > 1 else {
                throw CoterieError(.tooLarge, "line \(printer.count + 1): \(error.message)", hint: error.hint)
            }
            let rest = Array(batch[(batch.count / 2)...])
            batch.removeLast(rest.count)
            try await send()
            batch = rest
            return try await send()
        }
        isPutting = false
        batch = []
        printer.show(ids)
        if isInterrupted { throw CoterieError(.interrupted, "interrupted") }
        showProgress()
    }

    private func showProgress() {
        let now = loop.now
        guard now - drawn >= .milliseconds(200) else { return }
        drawn = now
        jobRate.add(done: UInt64(printer.count), now: now)
        byteRate.add(done: bytesRead, now: now)
        var parts = ["\(printer.count) jobs"]
        if let text = jobRate.text { parts.append(text) }
        if let size = input.size, size > 0 {
            parts.append("\(min(100, bytesRead * 100 / size))%")
            if let left = byteRate.timeLeft(for: size - min(size, bytesRead)) { parts.append("\(left) left") }
        }
        progress.show(parts.joined(separator: ", "))
    }

    /// Adds to the error how many lines are stored, and how to put the rest.
    private func explained(_ error: CoterieError, isUncertain: Bool = false) -> CoterieError {
        var error = error
        let isUncertain = isUncertain || error.code == .outcomeUnknown || error.code == .deadline
        let count = printer.count
        let total = input.countLines().map { " of \($0)" } ?? ""
        let ids = printer.range.map { ", as jobs \($0.first) to \($0.last)" } ?? ""
        error.message += "; \(isUncertain ? "at least " : "")\(count)\(total) lines are stored\(ids)"
        if isUncertain { error.message += ", and perhaps the next \(batch.count)" }
        // The line at which the user should continue. Skip a line that is too large, because it would fail again.
        let next = count + (error.code == .tooLarge ? 2 : 1)
        let rest =
            input.isNamed && input.size != nil
            ? "put the rest with: tail -n +\(next) \(shellQuoted(input.name)) | coterie queue put \(shellQuoted(template.tube)) --lines"
            : "continue from line \(next) of the input"
        error.hint = error.hint.map { "\($0); \(rest)" } ?? rest
        return error
    }
}

/// Prints ids as they arrive: one per line, or with `--json` a single document that grows.
private final class IDPrinter {
    private(set) var count = 0
    private var first: UInt64?
    private var last: UInt64?
    private var hasBegun = false
    var isDuplicate = false

    func show(_ ids: [UInt64]) {
        guard !ids.isEmpty else { return }
        first = first ?? ids.first
        last = ids.last
        if Invocation.options.json {
            begin()
            writeOut((count > 0 ? "," : "") + ids.map(String.init).joined(separator: ","))
        } else {
            writeOut(ids.map { "\($0)\n" }.joined())
        }
        count += ids.count
    }

    private func begin() {
        if !hasBegun { writeOut(#"{"ids":["#) }
        hasBegun = true
    }

    /// Ends the JSON document, with the error in it if there is one.
    func finish(_ error: CoterieError?) {
        guard Invocation.options.json, error == nil || hasBegun else { return }
        begin()
        let tail = error.map { "," + JSONValue.string("error").text() + ":" + Invocation.document(of: $0).text() } ?? ""
        writeOut((isDuplicate ? #"],"duplicate":true"# : "]") + tail + "}\n")
    }

    /// The first and the last id.
    var range: (first: UInt64, last: UInt64)? { first.flatMap { first in last.map { (first, $0) } } }

    /// Completes the output after an error, and returns the error to throw.
    func failed(_ error: CoterieError) -> any Error {
        guard Invocation.options.json, hasBegun else { return error }
        finish(error)
        writeError("coterie: \(error)")
        return Invocation.Exit(code: error.exitCode.rawValue)
    }
}
