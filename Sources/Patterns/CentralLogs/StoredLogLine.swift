// A line of a log as the cluster stores it, and the pod that it comes from.
import Model
import Wire

/// A pod, as its node knew it. The node sets this, so no pod can write under another's name.
public struct LogSource: Hashable, Sendable {
    public var pod: String
    public var node: String
    /// The pod's workloads, such as `deployment/web`. The pod of a CronJob has two: its Job and the CronJob.
    public var workloads: [String]
    public var labels: [String: String]

    public init(pod: String, node: String, workloads: [String], labels: [String: String]) {
        self.pod = pod
        self.node = node
        self.workloads = workloads
        self.labels = labels
    }

    func encode(into writer: inout ByteWriter) {
        writer.string(pod)
        writer.string(node)
        writer.count(workloads.count)
        for workload in workloads { writer.string(workload) }
        writer.count(labels.count)
        for (key, value) in labels.sorted(by: { $0.key < $1.key }) {
            writer.string(key)
            writer.string(value)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let limit: Int = StoredLogLine.nameBytes
        self.init(pod: try reader.string(max: limit), node: try reader.string(max: limit), workloads: [], labels: [:])
        for _ in 0..<(try reader.count(max: 2)) { workloads.append(try reader.string(max: limit)) }
        for _ in 0..<(try reader.count(max: 1 << 16)) {
            let key: String = try reader.string(max: limit)
            labels[key] = try reader.string(max: limit)
        }
    }
}

/// One log line, encoded as `length u32 | time u64 | offset varint | stream u8 | container | text`.
public struct StoredLogLine: Hashable, Sendable {
    public enum Stream: UInt8, Sendable { case stdout, stderr, file }

    static let nameBytes = 4_096
    static let textBytes = 5 << 18
    /// A batch ends with the entry that reaches this size.
    static let batchBytes = 512 << 10

    /// Nanoseconds since 1970.
    public var time: UInt64
    /// The line's position in its log file. It orders lines with the same time, and distinguishes two lines with equal
    /// text from one line that was sent twice.
    public var offset: UInt64
    public var stream: Stream
    /// The container's name. For the stream `file`, this is the file's name instead.
    public var container: String
    public var text: ArraySlice<UInt8>

    public init(time: UInt64, offset: UInt64, stream: Stream, container: String, text: ArraySlice<UInt8>) {
        self.time = time
        self.offset = offset
        self.stream = stream
        self.container = container
        self.text = text
    }

    public func encode(into writer: inout ByteWriter) {
        let start: Int = writer.count
        writer.u32(0)
        writer.u64(time)
        writer.varint(offset)
        writer.u8(stream.rawValue)
        writer.string(container)
        writer.raw(text)
        writer.patch(u32: UInt32(writer.count - start - 4), at: start)
    }

    init(decoding outer: inout ByteReader) throws(WireError) {
        let at: Int = outer.position
        let size: Int = Int(try outer.u32())
        var reader = ByteReader(try outer.raw(size))
        (time, offset) = (try reader.u64(), try reader.varint())
        guard let stream = Stream(rawValue: try reader.u8()), size <= StoredLogLine.textBytes, time < 1 << 63 else {
            throw .invalid(at: at, what: "log entry")
        }
        (self.stream, container) = (stream, try reader.string(max: StoredLogLine.nameBytes))
        text = reader.rest()
    }

    /// Cuts entries that this process has encoded into batches that a node accepts.
    public static func batches(of entries: [UInt8]) -> [[UInt8]] {
        var (reader, start, batches): (ByteReader, Int, [[UInt8]]) = (ByteReader(entries), 0, [])
        while let size = try? reader.u32(), (try? reader.raw(Int(size))) != nil {
            guard reader.isAtEnd || reader.position - start >= batchBytes else { continue }
            batches.append(Array(entries[start..<reader.position]))
            start = reader.position
        }
        return batches
    }
}

/// The order of stored lines. Lines with equal keys are copies of each other.
struct LogKey: Hashable, Comparable, Sendable {
    var time: UInt64
    var pod = ""
    var container = ""
    var offset: UInt64 = 0

    static func < (a: LogKey, b: LogKey) -> Bool {
        a.time != b.time ? a.time < b.time : (a.pod, a.container, a.offset) < (b.pod, b.container, b.offset)
    }

    /// The key as text that needs no escaping in a URL.
    var text: String { "\(time)-\(offset)-\(hexadecimal(Array(pod.utf8)))-\(hexadecimal(Array(container.utf8)))" }
}

extension LogKey {
    init?(text: String) {
        func name(_ digits: Substring) -> String? {
            let digits = Array(digits.utf8)
            let bytes: [UInt8] = stride(from: 0, to: digits.count - 1, by: 2).compactMap {
                UInt8(hexadecimal: digits[$0...$0 + 1])
            }
            return bytes.count * 2 == digits.count ? String(decoding: bytes, as: UTF8.self) : nil
        }
        let parts: [Substring] = text.split(separator: "-", omittingEmptySubsequences: false)
        guard parts.count == 4, let time = UInt64(parts[0]), let offset = UInt64(parts[1]), let pod = name(parts[2]),
            let container = name(parts[3])
        else { return nil }
        self.init(time: time, pod: pod, container: container, offset: offset)
    }
}
