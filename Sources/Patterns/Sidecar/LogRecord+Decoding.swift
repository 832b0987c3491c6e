// Turns the batches of a TCP target back into records, for the lines that go to the cluster's log store instead.
import Wire

extension LogRecord {
    /// The records of a batch that `appendSyslog` or `appendJSON` has written.
    static func records(in batch: [UInt8], isSyslog: Bool) -> [LogRecord] {
        guard isSyslog else {
            return batch.split(separator: 10).compactMap { line in
                guard let record = try? JSONValue(parsing: line) else { return nil }
                func text(_ name: String) -> String { record[name]?.stringValue ?? "" }
                return LogRecord(
                    time: text("time"), container: text("container"), stream: text("stream"),
                    message: Array(text("message").utf8))
            }
        }
        var records: [LogRecord] = []
        var rest: ArraySlice<UInt8> = batch[...]
        while let space = rest.firstIndex(of: 32), let length = Int(String(decoding: rest[..<space], as: UTF8.self)) {
            // PRIORITY TIME POD CONTAINER - STREAM - MESSAGE
            let fields: [ArraySlice<UInt8>] = rest[(space + 1)...].prefix(length)
                .split(separator: 32, maxSplits: 7, omittingEmptySubsequences: false)
            rest = rest[(space + 1)...].dropFirst(length)
            guard fields.count == 8 else { continue }
            func text(_ index: Int) -> String { String(decoding: fields[index], as: UTF8.self) }
            // Syslog has only six digits of the second's fraction.
            let time: String = text(1).dropLast() + "000Z"
            records.append(LogRecord(time: time, container: text(3), stream: text(5), message: Array(fields[7])))
        }
        return records
    }
}
