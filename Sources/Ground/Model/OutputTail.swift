/// The last part of a command's output, in bounded memory. The last lines usually explain a failure.
public struct OutputTail: Sendable {
    private let limit: Int
    private var kept: [UInt8] = []
    /// The number of bytes so far, also those that are no longer kept.
    public private(set) var total: Int = 0

    /// - Parameter limit: the number of bytes to keep.
    public init(limit: Int) { self.limit = limit }

    public var bytes: [UInt8] { last(limit) }

    public func last(_ count: Int) -> [UInt8] { Array(kept.suffix(min(count, limit))) }

    public mutating func append(_ bytes: UnsafeRawBufferPointer) {
        total += bytes.count
        kept.append(contentsOf: bytes.suffix(limit))
        // Remove old bytes only when twice the limit is reached, so that each byte is moved at most once.
        if kept.count > 2 * limit { kept.removeFirst(kept.count - limit) }
    }
}

extension String {
    /// Decodes the last part of a command's output, at most `limit` bytes. Replaces invalid UTF-8.
    public init(ending bytes: some BidirectionalCollection<UInt8>, limit: Int) {
        // Drop the rest of a character that was cut in two.
        let whole = bytes.suffix(limit).drop { $0 & 0xC0 == 0x80 }
        self = String(decoding: whole, as: UTF8.self).ending(bytes: limit)
    }

    /// At most the last `limit` bytes of UTF-8. If the text is cut, the partial first line is dropped too, unless that
    /// would leave less than half of `limit`.
    public func ending(bytes limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var start = utf8.index(utf8.endIndex, offsetBy: -limit)
        while start < utf8.endIndex, utf8[start] & 0xC0 == 0x80 { utf8.formIndex(after: &start) }
        let half = utf8.index(utf8.endIndex, offsetBy: -limit / 2)
        if start < half, let feed = utf8[start..<half].firstIndex(of: 10) { start = utf8.index(after: feed) }
        return String(self[start...])
    }
}

extension String {
    /// Cuts the string to at most `bytes` bytes of UTF-8, never within a scalar.
    public func clipped(_ bytes: Int) -> String {
        guard utf8.count > bytes else { return self }
        var out = String.UnicodeScalarView()
        var used = 0
        for scalar in unicodeScalars {
            used += UTF8.width(scalar)
            if used > bytes { break }
            out.append(scalar)
        }
        return String(out)
    }
}
