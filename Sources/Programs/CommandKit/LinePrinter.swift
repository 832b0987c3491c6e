// Follows the logs of containers, and prints their lines.
import Client
import EventLoop
import Model
import Protocol
import Wire

/// Passes a log to `show` until it ends, and warns of lines that are missing.
package func readLog(_ log: PodLogQuery, from client: ClusterClient, show: (LogLines) -> Void)
    async throws(CoterieError)
{
    try await PodLogFeed(log, from: client).read { part in
        switch part {
        case .lines(let lines): show(lines)
        case .missed(let what): writeWarning(what)
        }
    }
}

/// Prints several logs at once, until all have ended. A container without a log is an error only if no container has
/// one. A log that breaks off always is.
package func watchAll(_ client: ClusterClient, _ watches: [(log: PodLogQuery, printer: LinePrinter)]) async throws {
    let reads: [LoopFuture<Void>] = watches.map { log, printer in
        LoopFuture(on: client.loop) { () throws(CoterieError) in
            try await readLog(log, from: client, show: printer.show)
        }
    }
    var errors: [(error: CoterieError, hadBegun: Bool)] = []
    for (read, watch) in zip(reads, watches) {
        do { try await read.value() } catch { errors.append((error, watch.printer.hasShown)) }
    }
    if let failure = errors.first(where: { $0.hadBegun || errors.count == watches.count }) { throw failure.error }
}

/// Prints the log lines of one container.
package final class LinePrinter {
    /// What precedes the members of each line with `--json`.
    package var origin: JSONMembers
    fileprivate private(set) var hasShown: Bool = false
    private let until: String?
    private var output: LogText
    private var errors: LogText

    /// - Parameter until: lines from this time on are left out.
    package init(prefix: String?, showsTimes: Bool = false, until: String? = nil) {
        origin = prefix.map { .pairs(["container": .string($0)]) } ?? []
        output = LogText(origin: prefix, showsTimes: showsTimes)
        errors = output
        self.until = until
    }

    package func show(_ all: LogLines) {
        hasShown = true
        let lines: LogLines = until == nil ? all : all.selected(by: LogPeriod(until: until))
        guard Invocation.options.json else { return writeOut(output.bytes(of: lines)) }
        writeOut(String(decoding: lines.documents(from: origin), as: UTF8.self))
    }

    /// Prints each line as text on the stream to which the container has written it.
    package func showApart(_ lines: LogLines) {
        for line in lines {
            var bytes: [UInt8] = []
            if line.stream == .stdout {
                output.append(line, to: &bytes)
                writeOut(bytes)
            } else {
                errors.append(line, to: &bytes)
                writeErrorBytes(bytes)
            }
        }
    }
}
