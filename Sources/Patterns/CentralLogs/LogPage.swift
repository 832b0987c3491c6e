// One page of the log lines that match a ``LogQuery``, from one node or merged from all nodes.
import Model
import Wire

struct LogPage {
    /// A page ends with the line that reaches this size.
    static let bytes = 512 << 10

    struct Line {
        var pod: String
        var node: String
        var entry: StoredLogLine

        var key: LogKey { LogKey(time: entry.time, pod: pod, container: entry.container, offset: entry.offset) }
        var size: Int { entry.text.count + entry.container.utf8.count + pod.utf8.count + node.utf8.count + 32 }
    }

    private(set) var lines: [Line] = []
    /// The page has all matching lines up to this key, and more may follow. Nil if no more lines follow.
    private(set) var bound: LogKey?
    /// A time on the answering node's clock. Every line that the node stores after this answer has a later arrival
    /// time.
    var mark: UInt64 = 0
    private var size = 0

    init() {}

    mutating func add(_ line: Line, _ query: LogQuery) {
        guard bound.map({ !query.precedes($0, line.key) }) ?? true else { return }
        lines.append(line)
        size += line.size
        if lines.count > 2 * query.limit || size > 4 * LogPage.bytes { finish(query) }
    }

    mutating func end(at key: LogKey?, _ query: LogQuery) {
        if let key, bound.map({ query.precedes(key, $0) }) ?? true { bound = key }
    }

    mutating func merge(_ other: LogPage, _ query: LogQuery) {
        end(at: other.bound, query)
        for line in other.lines { add(line, query) }
    }

    /// Sorts the lines, and drops duplicates and the lines beyond the page's line and byte limits.
    mutating func finish(_ query: LogQuery) {
        let sorted: [Line] = lines.sorted { query.precedes($0.key, $1.key) }
        lines = []
        size = 0
        for line in sorted where line.key != lines.last?.key {
            if let bound, query.precedes(bound, line.key) { break }
            guard lines.count < query.limit, size < LogPage.bytes else { return bound = lines.last?.key }
            lines.append(line)
            size += line.size
        }
    }

    var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.u64(mark)
        writer.string(bound?.text ?? "")
        for line in lines {
            writer.string(line.pod)
            writer.string(line.node)
            line.entry.encode(into: &writer)
        }
        return writer.bytes
    }

    init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        mark = try reader.u64()
        bound = LogKey(text: try reader.string(max: 8 * StoredLogLine.nameBytes))
        while !reader.isAtEnd {
            lines.append(
                Line(
                    pod: try reader.string(max: StoredLogLine.nameBytes),
                    node: try reader.string(max: StoredLogLine.nameBytes),
                    entry: try StoredLogLine(decoding: &reader)))
        }
    }

    /// The page as JSON. `missing` has the names of the members that did not answer.
    func document(marks: LogMarks, missing: [String]) -> JSONValue {
        let items: [JSONValue] = lines.map { line in
            let entry: StoredLogLine = line.entry
            return [
                "time": .string(LogTime.text(nanoseconds: entry.time)), "pod": .string(line.pod),
                "container": .string(entry.container), "node": .string(line.node),
                "stream": .string(entry.stream == .stdout ? "stdout" : entry.stream == .stderr ? "stderr" : "file"),
                "offset": JSONValue(entry.offset), "text": .string(String(decoding: entry.text, as: UTF8.self)),
            ]
        }
        return [
            "lines": .array(items), "next": JSONValue(bound?.text), "marks": .string(marks.text),
            "missing": .array(missing.map { .string($0) }),
        ]
    }
}
