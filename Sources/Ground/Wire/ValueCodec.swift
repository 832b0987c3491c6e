// Helpers that several formats share: maps of strings in a canonical order, enums by name, error codes, and integers
// with a limit.
import Model

extension ByteWriter {
    /// Appends the number of pairs, then keys and values in ascending order of keys. Equal maps therefore have equal
    /// bytes.
    public mutating func stringMap(_ map: [String: String]) {
        count(map.count)
        for (key, value) in map.sorted(by: { $0.key < $1.key }) {
            string(key)
            string(value)
        }
    }

    public mutating func strings(_ list: [String]) {
        count(list.count)
        for item in list { string(item) }
    }

    /// Appends text for people, cut to `limit` bytes if necessary, because the reader refuses longer text.
    public mutating func text(_ value: String, max limit: Int) { string(value.clipped(limit)) }

    /// Appends a whole number that is not negative. A negative one is written as 0.
    public mutating func natural(_ value: Int) { varint(UInt64(clamping: value)) }

    public mutating func timeSpan(_ value: TimeSpan) { i64(value.nanoseconds) }
    public mutating func errorCode(_ code: CoterieError.Code) { string(code.rawValue) }
    public mutating func optionalString(_ text: String?) { optional(text) { $0.string($1) } }
}

extension ByteReader {
    public mutating func stringMap(maxCount: Int, keyBytes: Int, valueBytes: Int) throws(WireError) -> [String: String]
    {
        try stringMap(count: try count(max: maxCount, itemBytes: 2)) { reader throws(WireError) in
            (try reader.string(max: keyBytes), try reader.string(max: valueBytes))
        }
    }

    /// Reads a map of strings. Refuses keys that are not in ascending order, and therefore duplicates too.
    mutating func stringMap(count: Int, entry: (inout ByteReader) throws(WireError) -> (String, String))
        throws(WireError) -> [String: String]
    {
        var map: [String: String] = Dictionary(minimumCapacity: count)
        var last: String?
        for _ in 0..<count {
            let at: Int = position
            let (key, value): (String, String) = try entry(&self)
            if let last, last >= key { throw .invalid(at: at, what: "order of keys") }
            (map[key], last) = (value, key)
        }
        return map
    }

    public mutating func strings(maxCount: Int, bytes: Int) throws(WireError) -> [String] {
        let count = try count(max: maxCount)
        var list: [String] = []
        list.reserveCapacity(count)
        for _ in 0..<count { list.append(try string(max: bytes)) }
        return list
    }

    public mutating func natural(max limit: Int) throws(WireError) -> Int {
        let at = position
        let value = try varint()
        guard value <= UInt64(clamping: limit) else { throw .invalid(at: at, what: "number: it is over \(limit)") }
        return Int(value)
    }

    /// Reads a duration that is not negative.
    public mutating func timeSpan() throws(WireError) -> TimeSpan {
        let at = position
        let nanoseconds = try i64()
        guard nanoseconds >= 0 else { throw .invalid(at: at, what: "length of time: it is negative") }
        return TimeSpan(nanoseconds: nanoseconds)
    }

    public mutating func errorCode() throws(WireError) -> CoterieError.Code { try named("error code") }

    /// Reads an enum that is written as its raw text.
    public mutating func named<T: RawRepresentable>(_ what: String) throws(WireError) -> T where T.RawValue == String {
        let at = position
        guard let value = T(rawValue: try string(max: 64)) else { throw .invalid(at: at, what: what) }
        return value
    }

    public mutating func optionalString(max limit: Int) throws(WireError) -> String? {
        try bool() ? try string(max: limit) : nil
    }
}
