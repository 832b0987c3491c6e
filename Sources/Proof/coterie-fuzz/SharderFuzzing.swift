// Fuzzes the sharder, which splits a job's input into shards. The first five bytes of an input choose the kind of
// sharder, its size parameter, the record format, the number of header lines, and the size of the chunks in which the
// input is fed.
import Model
import ScatterCore

enum SharderFuzzing {
    private static let records: [(format: RecordFormat.Records, example: String)] = [
        (.lines, "one\ntwo\r\n\nthree and more\nfour"), (.nulTerminated, "a\0b c\0\0d\n\0"),
        (.csv(delimiter: nil), "\u{FEFF}id;name\r\n1;\"x\r\ny\"\r\n2;\"a \"\"b\"\"\"\r3;c\n4;d\r"),
        (.csv(delimiter: 44), "a,b\n\"1\n\",2\n3,x\"y\n\"4"),
        (.startingWith(Array(">>".utf8)), "note\n>>a\nAC\n>x\n>>b\n>>c\nGT"),
        (.lineGroups(2), "@a\nAC\n@b\nGT\n@c\n"),
    ]

    static let examples: [[UInt8]] = records.enumerated().flatMap { index, records in
        (UInt8(0)..<4).map { kind in [kind, 2, UInt8(index), kind % 2, kind] + Array(records.example.utf8) }
    }

    private struct Outcome: Equatable {
        var header: ShardRange?
        var shards: [ShardRange] = []
        var warnings: [InputWarning] = []
    }

    @Sendable static func check(_ bytes: [UInt8]) {
        guard bytes.count >= 5 else { return }
        let number: Int = Int(bytes[1] % 32) + 1
        let input: [UInt8] = Array(bytes[5...])
        let kinds: [ScatterGatherSpec.Sharder] = [.lines(number), .bytes(UInt64(number)), .shards(number), .arguments]
        let kind: ScatterGatherSpec.Sharder = kinds[Int(bytes[0]) % kinds.count]
        let format = RecordFormat(records[Int(bytes[2]) % records.count].format, headerLines: Int(bytes[3] % 3))
        let whole: Outcome = cut(input, kind, format, chunkBytes: max(1, input.count))
        for chunkBytes in [1, Int(bytes[4] % 16) + 2] {
            precondition(cut(input, kind, format, chunkBytes: chunkBytes) == whole, "the shards depend on the chunks")
        }
        guard let header = whole.header else { preconditionFailure("the header is unknown after the end") }
        precondition(
            header.start == 0 || input.starts(with: [0xEF, 0xBB, 0xBF]) && header.start == 3, "bytes are skipped")
        checkCoverage(whole.shards, from: header.end, to: UInt64(input.count), gap: kind == .arguments ? 1 : 0)
        guard kind != .arguments else { return }

        let records: [ShardRange] = cut(input, .lines(1), format, chunkBytes: max(1, input.count)).shards
        let boundaries: Set<UInt64> = Set(records.map(\.end) + [header.end])
        for shard in whole.shards {
            precondition(boundaries.contains(shard.end), "a shard ends within a record")
            let count: Int = records.count { shard.start <= $0.start && $0.end <= shard.end }
            switch kind {
            case .lines:
                precondition(count == number || count < number && shard.end == input.count, "wrong record count")
            case .bytes: precondition(count == 1 || shard.count <= number && count > 0, "a shard is too large or empty")
            default: precondition(whole.shards.count == number, "wrong number of shards")
            }
        }
    }

    /// Checks that the shards cover the input after the header, without overlap.
    /// - Parameter gap: 1 if the shards leave out their terminators, otherwise 0.
    private static func checkCoverage(_ shards: [ShardRange], from start: UInt64, to end: UInt64, gap: UInt64) {
        var next: UInt64 = start
        for shard in shards {
            precondition(
                shard.start == next && (shard.start...end).contains(shard.end), "shards overlap or leave a gap")
            next = shard.end + gap
        }
        precondition(next == end || next == end + gap, "the end of the input is in no shard")
    }

    private static func cut(
        _ input: [UInt8], _ kind: ScatterGatherSpec.Sharder, _ format: RecordFormat, chunkBytes: Int
    ) -> Outcome {
        var (sharder, outcome) = (Sharder(kind, format: format), Outcome())
        for start in stride(from: 0, to: input.count, by: chunkBytes) {
            sharder.feed(input[start..<min(start + chunkBytes, input.count)]) { outcome.shards.append($0) }
        }
        sharder.finish { outcome.shards.append($0) }
        outcome.header = sharder.header
        outcome.warnings = sharder.warnings
        return outcome
    }
}
