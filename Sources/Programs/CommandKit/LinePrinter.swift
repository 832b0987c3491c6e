// Follows the logs of containers, and prints their lines.
import Client
import Model
import Protocol
import Wire

/// Watches several logs at once, until all have ended. A container without a log is an error only if no container has
/// one.
package func watchAll(_ client: ClusterClient, _ watches: [(log: PodLogQuery, printer: LinePrinter)]) async throws {
    var errors: [CoterieError] = []
    var open = watches.count
    if open == 0 { return }
    await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
        for watch in watches {
            _ = client.startWatch(
                .podLog(watch.log), onItem: { watch.printer.show($0) },
                onEnd: { error in
                    if let error { errors.append(error) }
                    open -= 1
                    if open == 0 { continuation.resume() }
                })
        }
    }
    if errors.count == watches.count, let first = errors.first { throw first }
}

/// Prints the log lines of one container, and joins the parts of a long line.
package final class LinePrinter {
    private let prefix: String?
    private let showsTimes: Bool
    private let until: String?
    private var isOpen = false

    /// - Parameter until: lines from this time on are left out.
    package init(prefix: String?, showsTimes: Bool = false, until: String? = nil) {
        self.prefix = prefix
        self.showsTimes = showsTimes
        self.until = until
    }

    package func show(_ item: JSONValue) {
        if let until, item.string("time") >= until { return }
        guard !Invocation.options.json else {
            guard let prefix, case .object(let members) = item else { return writeOut(item.text() + "\n") }
            return writeOut(JSONValue.object(JSONMembers.pairs(["container": .string(prefix)]) + members).text() + "\n")
        }
        let time: String = showsTimes && !isOpen ? item.string("time") + " " : ""
        show(text: Array((time + item.string("text")).utf8), isPartial: item["partial"] == .bool(true), to: 1)
    }

    package func show(text: [UInt8], isPartial: Bool, to descriptor: Int32) {
        var out: [UInt8] = []
        if !isOpen, let prefix { out += Array("[\(prefix)] ".utf8) }
        out += text
        if !isPartial { out.append(10) }
        isOpen = isPartial
        if descriptor == 2 { writeErrorBytes(out) } else { writeOut(out) }
    }
}
