// Entries of a container's log in the form in which they are stored and sent: `TIME STREAM P|F TEXT` and a line feed.
// The first three fields have a fixed width.
import Model

/// An entry of a container's log.
public struct LogLine: Sendable {
    static let headBytes: Int = 40

    /// The entry with its line feed.
    let bytes: ArraySlice<UInt8>

    var timeBytes: ArraySlice<UInt8> { bytes.prefix(30) }
    /// The time in the format of ``Model/LogTime``.
    public var time: String { String(decoding: timeBytes, as: UTF8.self) }
    public var stream: LogStream { bytes[bytes.startIndex + 36] == UInt8(ascii: "t") ? .stdout : .stderr }
    /// The line continues in the stream's next entry.
    public var isPartial: Bool { bytes[bytes.startIndex + 38] == UInt8(ascii: "P") }
    /// The text without its line feed.
    public var text: ArraySlice<UInt8> { bytes[bytes.startIndex + LogLine.headBytes..<bytes.endIndex - 1] }

    /// The entry as JSON, after the members of `origin`.
    public func document(from origin: [JSONValue.Member] = []) -> JSONValue {
        .object(
            origin + [
                .init("time", .string(time)), .init("stream", .string(stream.rawValue)),
                .init("text", .string(String(decoding: text, as: UTF8.self))), .init("partial", .bool(isPartial)),
            ])
    }
}

/// Consecutive entries. Iteration passes over what is too short for an entry, and over an unfinished one at the end.
public struct LogLines: Sequence, Sendable {
    public struct Iterator: IteratorProtocol {
        let bytes: [UInt8]
        var offset: Int = 0

        public mutating func next() -> LogLine? {
            while let feed = bytes.withUnsafeBufferPointer({ $0[offset...].firstIndex(of: 10) }) {
                defer { offset = feed + 1 }
                if feed - offset >= LogLine.headBytes { return LogLine(bytes: bytes[offset...feed]) }
            }
            return nil
        }
    }

    public private(set) var bytes: [UInt8]

    public init(_ bytes: [UInt8] = []) { self.bytes = bytes }

    /// The inverse of ``LogLine/document(from:)``.
    public init(document: JSONValue) {
        func text(_ key: String) -> String { document[key]?.stringValue ?? "" }
        bytes = Array(
            "\(text("time")) \(text("stream")) \(document["partial"] == true ? "P" : "F") \(text("text"))\n".utf8)
    }

    public func makeIterator() -> Iterator { Iterator(bytes: bytes) }

    /// The size without an unfinished entry at the end.
    public var wholeBytes: Int { bytes.lastIndex(of: 10).map { $0 + 1 } ?? 0 }
    public var lastTime: String? { reduce(nil) { _, line -> LogLine? in line }?.time }

    public func selected(by period: LogPeriod) -> LogLines {
        var selected = LogLines()
        selected.bytes.reserveCapacity(bytes.count)
        for line in self where period.contains(line) { selected.bytes.append(contentsOf: line.bytes) }
        return selected
    }
}

/// A range of times in the format of ``Model/LogTime``, without its end.
public struct LogPeriod: Sendable {
    private let start: [UInt8]
    private let end: [UInt8]?

    public init(from: String = "", until: String? = nil) {
        start = Array(from.utf8)
        end = until.map { Array($0.utf8) }
    }

    /// All times after this one.
    public init(after time: String) { self.init(from: time + " ") }

    func contains(_ line: LogLine) -> Bool {
        line.timeBytes.withUnsafeBufferPointer { time in
            !time.lexicographicallyPrecedes(start) && end.map(time.lexicographicallyPrecedes) ?? true
        }
    }
}
