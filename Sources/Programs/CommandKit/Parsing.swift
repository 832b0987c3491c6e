// Parses the values of flags: durations and pairs. Reports errors in them.
import ArgumentParser
import PatternKit
import Model

@Sendable package func parseDuration(_ text: String) throws -> TimeSpan {
    guard let span = TimeSpan(text: text) else {
        throw ValidationError("'\(text)' is not a duration such as 250ms, 3s or 5m")
    }
    return span
}

@Sendable package func parsePositiveDuration(_ text: String) throws -> TimeSpan {
    let span = try parseDuration(text)
    guard span > .zero else { throw ValidationError("'\(text)' must be longer than nothing") }
    return span
}

@Sendable package func parseSize(_ text: String) throws -> UInt64 {
    guard let size = ByteSize.parse(text) else { throw ValidationError("not a size such as 64KiB or 1MiB") }
    return size
}

/// Makes the parser of a whole number.
package func parseNumber(in range: ClosedRange<Int>) -> @Sendable (String) throws -> Int {
    { text in
        if let number = Int(text), range.contains(number) { return number }
        let most = range.upperBound == .max ? "" : " and at most \(range.upperBound)"
        throw ValidationError("not a whole number of at least \(range.lowerBound)\(most)")
    }
}

@Sendable package func parseEndpoint(_ text: String) throws -> Endpoint {
    guard let endpoint = Endpoint(text: text) else { throw ValidationError("not an address such as HOST:PORT") }
    return endpoint
}

/// Parses `K=V` pairs. If a key occurs twice, the last value counts.
package func parsePairs(_ texts: [String], for what: String) throws(CoterieError) -> [String: String] {
    var pairs: [String: String] = [:]
    for text in texts {
        guard let equals = text.firstIndex(of: "="), equals != text.startIndex else {
            throw CoterieError(.badInput, "\(what) \(text): not of the form KEY=VALUE")
        }
        pairs[String(text[..<equals])] = String(text[text.index(after: equals)...])
    }
    return pairs
}

extension String {
    package var trimmingSpaces: String {
        var text = Substring(self)
        while let first = text.first, first.isWhitespace { text.removeFirst() }
        while let last = text.last, last.isWhitespace { text.removeLast() }
        return String(text)
    }
}
