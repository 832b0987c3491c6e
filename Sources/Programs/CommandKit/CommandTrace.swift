// Implements `--trace`, which shows how long each step of a state change took: from this program through the node and
// the leader to the disks, and back. The nodes measure only for a connection that asks for it, each on its own clock.
import Client
import EventLoop
import Model
import Wire

final class CommandTrace {
    /// The most changes whose traces are printed. Further changes are only counted.
    private static let shown = 10
    /// How long to wait for the leader's timings, which may arrive after the command's answer.
    private static let timeout = TimeSpan.milliseconds(300)

    private let client: ClusterClient
    private let loop: EventLoop
    private let connecting: TimeSpan

    init(_ client: ClusterClient, _ loop: EventLoop) async throws {
        self.client = client
        self.loop = loop
        let began = loop.now
        _ = try await client.admin(["verb": "trace"])
        connecting = loop.now - began
        client.commandTimes = []
    }

    /// Prints the traces on standard error, so that the command's own output stays as it is.
    func report() async {
        let times = client.commandTimes ?? []
        client.commandTimes = nil
        guard !times.isEmpty else {
            return writeError("trace: this command changes nothing, so there is nothing to trace")
        }
        let answered = times.prefix(CommandTrace.shown).count { $0 != nil }
        let deadline = loop.now + CommandTrace.timeout
        var traces: [JSONValue] = []
        while true {
            traces = ((try? await client.admin(["verb": "traces"])) ?? .null).list("traces")
            let isWhole = traces.prefix(answered).allSatisfy { $0["milliseconds"]?["commit"]?.isNull == false }
            if traces.count >= answered && isWhole || loop.now >= deadline { break }
            await loop.sleep(.milliseconds(10))
        }
        if traces.isEmpty { return writeError("trace: the connection has moved to another node, which knows nothing") }
        for (trace, time) in zip(traces, times).prefix(CommandTrace.shown) {
            guard let time else { continue }
            if Invocation.options.json {
                writeError(CommandTrace.document(trace, time).text())
            } else {
                for line in CommandTrace.lines(trace, time, connecting) { writeError(line) }
            }
        }
        if times.count > CommandTrace.shown { writeError("trace: \(times.count - CommandTrace.shown) more changes") }
    }

    private static func milliseconds(_ span: TimeSpan) -> Double { Double(span.nanoseconds / 1_000) / 1_000 }

    static func document(_ trace: JSONValue, _ time: TimeSpan) -> JSONValue {
        guard case .object(let members) = trace else { return .null }
        return ["trace": .object(JSONMembers.pairs(["clientMilliseconds": .double(milliseconds(time))]) + members)]
    }

    /// The trace of one change as text, with a line for each step. The steps add up to the total time.
    static func lines(_ trace: JSONValue, _ time: TimeSpan, _ connecting: TimeSpan) -> [String] {
        let parts = trace["milliseconds"] ?? .null
        func part(_ key: String) -> Double { parts[key]?.doubleValue ?? 0 }
        func line(_ value: Double, _ text: String) -> String {
            let number = fixed(max(0, value), digits: 2)
            return String(repeating: " ", count: max(0, 9 - number.count)) + number + " ms  " + text
        }
        let node = trace.string("node")
        let leader = trace.string("leader")
        let total = milliseconds(time)
        var lines = [
            "trace: \(trace.string("action")) took \(fixed(total, digits: 2)) ms, after \(fixed(milliseconds(connecting), digits: 2)) ms to connect"
        ]
        lines.append(line(total - part("total"), "between this program and \(node)"))
        if part("unsent") > 0.005 { lines.append(line(part("unsent"), "until \(node) knew a leader")) }
        let rest = part("total") - part("unsent") - part("gathering") - part("commit")
        guard parts["commit"]?.isNull == false else {
            return lines + [line(rest, "in the cluster; \(leader) said no more about it")]
        }
        lines.append(
            line(rest, node == leader ? "in \(node), which leads" : "between \(node) and \(leader), which leads"))
        lines.append(line(part("gathering"), "until the next log entry began"))
        let disk = parts["sync"]?.doubleValue.map { "\(leader)'s own disk took \(fixed($0, digits: 2)) ms" }
        lines.append(
            line(part("commit"), "until a majority had it on disk (\(disk ?? "\(leader)'s own disk was slower"))"))
        return lines
    }
}

/// A number with this many digits after the point.
package func fixed(_ value: Double, digits: Int) -> String {
    var scale = 1.0
    for _ in 0..<digits { scale *= 10 }
    let scaled = Int64((value.magnitude * scale).rounded())
    let (whole, rest) = scaled.quotientAndRemainder(dividingBy: Int64(scale))
    let sign = value < 0 && scaled > 0 ? "-" : ""
    return digits == 0
        ? "\(sign)\(whole)" : "\(sign)\(whole).\(String(repeating: "0", count: digits - String(rest).count))\(rest)"
}
