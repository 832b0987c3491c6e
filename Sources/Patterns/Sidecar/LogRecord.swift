// A log record and its two encodings: a JSON line, or a syslog message (RFC 5424) after its length (RFC 6587).
import Glibc
import Model

struct LogRecord: Equatable {
    /// In the format of RFC 3339.
    var time: String
    var container: String
    /// `stdout`, `stderr`, or `file`.
    var stream: String
    /// The text without the line ending.
    var message: [UInt8]

    /// Appends `{"time","pod","container","stream","message"}` and a line feed. Invalid UTF-8 is replaced, because JSON
    /// cannot contain it.
    func appendJSON(pod: String, to out: inout [UInt8]) {
        func field(_ head: StaticString, _ value: some Collection<UInt8>) {
            head.withUTF8Buffer { out.append(contentsOf: $0) }
            appendJSONString(value, to: &out)
        }
        field("{\"time\":\"", time.utf8)
        field("\",\"pod\":\"", pod.utf8)
        field("\",\"container\":\"", container.utf8)
        field("\",\"stream\":\"", stream.utf8)
        if isASCII(message) {
            field("\",\"message\":\"", message)
        } else {
            field("\",\"message\":\"", String(decoding: message, as: UTF8.self).utf8)
        }
        out.append(contentsOf: "\"}\n".utf8)
    }

    /// Appends `LENGTH <PRI>1 TIME POD CONTAINER - STREAM - MESSAGE`. The facility is "user"; the severity is "error"
    /// for stderr, else "informational".
    func appendSyslog(pod: String, to out: inout [UInt8]) {
        var line: [UInt8] = []
        line.reserveCapacity(message.count + 128)
        line.append(contentsOf: (stream == "stderr" ? "<11>1 " : "<14>1 ").utf8)
        line.append(contentsOf: LogRecord.syslogTime(time).utf8)
        line.append(32)
        line.append(contentsOf: LogRecord.syslogName(pod, limit: 255))
        line.append(32)
        line.append(contentsOf: LogRecord.syslogName(container, limit: 48))
        line.append(contentsOf: " - ".utf8)
        line.append(contentsOf: LogRecord.syslogName(stream, limit: 32))
        line.append(contentsOf: " - ".utf8)
        line.append(contentsOf: message)
        out.append(contentsOf: String(line.count).utf8)
        out.append(32)
        out.append(contentsOf: line)
    }

    /// RFC 5424 allows six digits for the fraction of a second, but our logs have nine.
    static func syslogTime(_ time: String) -> String {
        guard let point = time.utf8.firstIndex(of: 46) else { return time }
        let fraction = time[time.index(after: point)...].prefix { $0.isASCII && $0.isNumber }
        return fraction.count <= 6 ? time : String(time[...point] + fraction.prefix(6) + time[fraction.endIndex...])
    }

    private static func syslogName(_ name: String, limit: Int) -> [UInt8] {
        let printable = name.utf8.prefix(limit).map { $0 > 32 && $0 < 127 ? $0 : 95 }
        return printable.isEmpty ? [45] : printable
    }

    /// The present time in UTC, as the node writes it into logs.
    static func now() -> String {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return LogTime.text(nanoseconds: UInt64(clamping: time.tv_sec * 1_000_000_000 + time.tv_nsec))
    }
}

func isASCII(_ bytes: [UInt8]) -> Bool {
    var all: UInt8 = 0
    for byte in bytes { all |= byte }
    return all < 0x80
}

/// Appends the content of a JSON string with its escapes. Bytes from 0x80 on are copied, so the input must be valid
/// UTF-8.
func appendJSONString(_ bytes: some Collection<UInt8>, to out: inout [UInt8]) {
    let done: Void? = bytes.withContiguousStorageIfAvailable { buffer in
        var plain = 0
        for (i, byte) in buffer.enumerated() where byte < 32 || byte == 0x22 || byte == 0x5C || byte == 127 {
            out.append(contentsOf: buffer[plain..<i])
            appendJSONEscape(byte, to: &out)
            plain = i + 1
        }
        out.append(contentsOf: buffer[plain...])
    }
    if done == nil { appendJSONString(Array(bytes), to: &out) }
}

private func appendJSONEscape(_ byte: UInt8, to out: inout [UInt8]) {
    switch byte {
    case 0x22: out.append(contentsOf: "\\\"".utf8)
    case 0x5C: out.append(contentsOf: "\\\\".utf8)
    case 10: out.append(contentsOf: "\\n".utf8)
    case 13: out.append(contentsOf: "\\r".utf8)
    case 9: out.append(contentsOf: "\\t".utf8)
    default:
        out.append(contentsOf: "\\u00".utf8)
        out.append(contentsOf: hexadecimal([byte]).utf8)
    }
}
