// Reads values whose size a user decides. The error names the limit, so a decoder's refusal can be shown to that user.
import Model

extension WireError {
    /// The error for whoever has sent the request that could not be decoded.
    public var refusal: CoterieError {
        guard case .overLimit(let limit, let found) = self else {
            return CoterieError(.badInput, "malformed request: \(self)")
        }
        return limit.refusal(found: found)
    }

    fileprivate func naming(_ limit: Limit) -> WireError {
        guard case .tooLong(_, let length, _) = self else { return self }
        return .overLimit(limit, found: length)
    }
}

extension ByteReader {
    public mutating func count(max limit: Limit, itemBytes: Int = 1) throws(WireError) -> Int {
        do { return try count(max: limit.maximum, itemBytes: itemBytes) } catch { throw error.naming(limit) }
    }

    public mutating func slice(max limit: Limit) throws(WireError) -> ArraySlice<UInt8> {
        do { return try slice(max: limit.maximum) } catch { throw error.naming(limit) }
    }

    public mutating func array(max limit: Limit) throws(WireError) -> [UInt8] { Array(try slice(max: limit)) }

    public mutating func string(max limit: Limit) throws(WireError) -> String {
        do { return try string(max: limit.maximum) } catch { throw error.naming(limit) }
    }

    public mutating func optionalString(max limit: Limit) throws(WireError) -> String? {
        try bool() ? try string(max: limit) : nil
    }

    public mutating func strings(maxCount: Limit, bytes: Limit) throws(WireError) -> [String] {
        var list: [String] = []
        for _ in 0..<(try count(max: maxCount)) { list.append(try string(max: bytes)) }
        return list
    }

    public mutating func stringMap(maxCount: Limit, keyBytes: Limit, valueBytes: Limit) throws(WireError)
        -> [String: String]
    {
        try stringMap(count: try count(max: maxCount, itemBytes: 2)) { reader throws(WireError) in
            (try reader.string(max: keyBytes), try reader.string(max: valueBytes))
        }
    }
}
