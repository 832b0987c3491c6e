// A request for a page of stored log lines. The node's query `stored-logs?…` and the HTTP route `/v1/logs` take the
// same parameters.
import Manifests
import Model
import Wire

public struct LogQuery: Sendable {
    public static let largestLimit = 5_000

    /// The query string, as it is passed to other nodes.
    let text: String
    private(set) var limit = 1_000
    /// Pages run from the newest line to the oldest.
    private(set) var isBackward = false
    /// Selects only the lines that come after this key, in the direction of the pages.
    private(set) var cursor: LogKey?
    /// For a client that follows the logs: how far earlier answers have covered each node. Only lines that a node
    /// stored after that point are selected.
    private(set) var marks = LogMarks()
    private(set) var container: String?
    private var pod: String?
    private var workload: String?
    private var selector: LabelSelector?
    private var since: UInt64 = 0
    private var until: UInt64 = .max

    public init(_ text: String) throws(CoterieError) {
        self.text = text
        for pair in text.split(separator: "&") {
            let name = pair.prefix { $0 != "=" }
            let value = String(
                decoding: percentDecodedBytes(Array(pair.dropFirst(name.count + 1).utf8)), as: UTF8.self)
            func need<Value>(_ parsed: Value?, _ what: String) throws(CoterieError) -> Value {
                guard let parsed else { throw CoterieError(.badInput, "\(name)=\(value): expected \(what)") }
                return parsed
            }
            let time = "a time such as 2026-01-02T03:04:05Z"
            switch name {
            case "pod": pod = value
            case "workload": workload = try need(value.contains("/") ? value.lowercased() : nil, "KIND/NAME")
            case "selector": selector = try LabelSelector(value)
            case "container": container = value
            case "since": since = try need(LogQuery.nanoseconds(value), time)
            case "until": until = try need(LogQuery.nanoseconds(value), time)
            case "limit":
                let range: ClosedRange<Int> = 1...LogQuery.largestLimit
                limit = try need(Int(value).flatMap { range.contains($0) ? $0 : nil }, "1 to \(range.upperBound)")
            case "last": isBackward = try need(["0": false, "1": true][value], "0 or 1")
            case "after": cursor = try need(LogKey(text: value), "the next of an earlier answer")
            case "marks": marks = try need(LogMarks(text: value), "the marks of an earlier answer")
            default: throw CoterieError(.badInput, "unknown parameter \(name)")
            }
        }
    }

    /// This query without the pods that have the label, whose name must need no escaping.
    public func excluding(label: String) throws(CoterieError) -> LogQuery {
        // Of several selectors, the last one counts.
        let last: Substring? = text.split(separator: "&").last { $0.hasPrefix("selector=") }
        return try LogQuery("\(text)&\(last.map { $0 + "," } ?? "selector=")!\(label)")
    }

    /// Parses a time of RFC 3339, with any fraction and offset.
    public static func nanoseconds(_ text: String) -> UInt64? {
        var (rest, fraction): (Substring, Substring) = (text.dropFirst(19), "")
        if rest.first == "." {
            fraction = rest.dropFirst().prefix { $0.isASCII && $0.isNumber }
            rest = rest.dropFirst(fraction.count + 1)
        }
        let clock = text.prefix(19).uppercased().map { $0 == " " ? "T" : $0 }
        guard let local = LogTime.nanoseconds(String(clock) + "." + (fraction + "000000000").prefix(9) + "Z"),
            local < 1 << 63
        else { return nil }
        if rest.uppercased() == "Z" { return local }
        let parts: [Substring] = rest.dropFirst().split(separator: ":")
        guard rest.count == 6, rest.first == "+" || rest.first == "-", parts.count == 2, let hours = UInt8(parts[0]),
            let minutes = UInt8(parts[1]), hours < 24, minutes < 60
        else { return nil }
        let offset: UInt64 = (UInt64(hours) * 60 + UInt64(minutes)) * 60_000_000_000
        return rest.first == "-" ? local + offset : local - min(local, offset)
    }

    public func selects(_ source: LogSource) -> Bool {
        (pod == nil || pod == source.pod) && (workload.map(source.workloads.contains) ?? true)
            && (selector?.selects { source.labels[$0] } ?? true)
    }

    func precedes(_ a: LogKey, _ b: LogKey) -> Bool { isBackward ? b < a : a < b }

    func includes(_ key: LogKey) -> Bool {
        key.time >= since && key.time < until && (cursor.map { precedes($0, key) } ?? true)
    }

    /// For lines whose times lie in `times`, returns the first key that one of them can have in the query's sort order.
    /// Nil if the query excludes the whole range.
    func start(of times: ClosedRange<UInt64>) -> LogKey? {
        guard times.upperBound >= since, times.lowerBound < until else { return nil }
        if let cursor, isBackward ? times.lowerBound > cursor.time : times.upperBound < cursor.time { return nil }
        return LogKey(time: isBackward ? times.upperBound + 1 : times.lowerBound)
    }
}

/// How far a client that follows the logs has read each node's store, as an arrival time on that node. Using the lines'
/// own times would miss lines that arrive late, for example after an outage.
struct LogMarks: Sendable {
    private var stamps: [UInt64: UInt64] = [:]

    init() {}

    init?(text: String) {
        for pair in text.split(separator: "-") {
            let numbers: [UInt64?] = pair.split(separator: ".").map { UInt64($0, radix: 36) }
            guard numbers.count == 2, let node = numbers[0], let stamp = numbers[1] else { return nil }
            stamps[node] = stamp
        }
    }

    var text: String {
        stamps.sorted { $0.key < $1.key }.map { String($0.key, radix: 36) + "." + String($0.value, radix: 36) }
            .joined(separator: "-")
    }

    /// The mark of a node. A node that has not answered yet starts at the oldest mark. Only 32 bits of the node's id
    /// are used, which is enough and keeps the URL short.
    subscript(node: NodeID) -> UInt64 {
        get { stamps[node.low & 0xFFFF_FFFF] ?? stamps.values.min() ?? 0 }
        set { stamps[node.low & 0xFFFF_FFFF] = newValue }
    }
}

/// Decodes escapes such as `%41`. Malformed ones stay as they are.
public func percentDecodedBytes(_ bytes: [UInt8]) -> [UInt8] {
    var decoded: [UInt8] = []
    var rest = bytes[...]
    while let byte = rest.popFirst() {
        if byte == 0x25, rest.count >= 2, let value = UInt8(hexadecimal: rest.prefix(2)) {
            decoded.append(value)
            rest = rest.dropFirst(2)
        } else {
            decoded.append(byte)
        }
    }
    return decoded
}
