// A shard's standard error as clients show it.
import Wire

public enum ShardMessages {
    /// The lines with control characters escaped, each after `prefix` and with a line feed. A line that was redrawn with
    /// carriage returns, as by a progress bar, keeps only its last state.
    public static func text(of standardError: [UInt8], prefix: String) -> [UInt8] {
        let prefix: [UInt8] = Array(ControlCharacters.escaped(prefix, keepsLayout: false).utf8)
        var out: [UInt8] = []
        out.reserveCapacity(standardError.count / 2 * 3)
        if standardError.count >= AttemptFacts.errorLimit {
            out += prefix + "(only the last \(AttemptFacts.errorLimit >> 20) MiB is kept)\n".utf8
        }
        var repaired = String(decoding: standardError, as: UTF8.self)
        repaired.withUTF8 { text in
            let raw = UnsafeRawBufferPointer(text)
            var (start, shown): (Int, Range<Int>) = (0, 0..<0)
            while start < text.count {
                let end: Int = raw.find(10, 13, 13, from: start) ?? text.count
                if end > start { shown = start..<end }
                start = end + 1
                guard start >= text.count || text[end] == 10 else { continue }
                out.append(contentsOf: prefix)
                ControlCharacters.append(UnsafeBufferPointer(rebasing: text[shown]), to: &out, keepsLayout: true)
                out.append(10)
                shown = 0..<0
            }
        }
        return out
    }

    /// The lines of ``text(of:prefix:)``, without a prefix.
    public static func lines(of standardError: [UInt8]) -> [String] {
        text(of: standardError, prefix: "").split(separator: 10, omittingEmptySubsequences: false).dropLast().map {
            String(decoding: $0, as: UTF8.self)
        }
    }
}
