import Model
import ScatterCore
import Testing

@Suite struct ShardMessagesTests {
    /// The same rules, one character at a time.
    private func expected(_ bytes: [UInt8]) -> String {
        let lines = bytes.dropLast(bytes.last == 10 ? 1 : 0).split(separator: 10, omittingEmptySubsequences: false)
        let controls: [ClosedRange<UInt32>] = [0...8, 11...31, 0x7F...0x9F, 0x2028...0x202E, 0x2066...0x2069]
        var text = ""
        for line in lines {
            text += "> "
            for scalar in String(decoding: line.split(separator: 13).last ?? [], as: UTF8.self).unicodeScalars {
                let isControl = controls.contains { $0.contains(scalar.value) }
                text += isControl ? "\\u" + String(scalar.value + 0x10000, radix: 16).dropFirst() : String(scalar)
            }
            text += "\n"
        }
        return text
    }

    @Test func noControlCharacterSurvivesAtAnyPosition() {
        var generator = SeededGenerator(seed: 1)
        let words = [
            "\n", "\r", "\t", "a", "plain text ~", "\u{1B}[2J", "\u{9B}", "\u{A0}", "\u{202E}", "\u{2069}", "€",
            "\u{7F}",
        ]
        for _ in 0..<3_000 {
            var bytes: [UInt8] = []
            for _ in 0...Int.random(in: 0..<12, using: &generator) {
                let choice = Int.random(in: 0..<words.count + 3, using: &generator)
                bytes += choice < words.count ? Array(words[choice].utf8) : [.random(in: 0...255, using: &generator)]
            }
            #expect(ShardMessages.text(of: bytes, prefix: "> ") == Array(expected(bytes).utf8), "\(bytes)")
        }
    }
}
