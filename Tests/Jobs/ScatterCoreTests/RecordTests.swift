// Record formats, compared with a naive reader that has the whole input, and with Python's csv module.
import Foundation
import Model
import ScatterCore
import Testing

private typealias Kind = ScatterGatherSpec.Sharder

private func run(_ kind: Kind, _ format: RecordFormat, _ input: [UInt8], step: () -> Int) -> (Sharder, [ShardRange]) {
    var sharder = Sharder(kind, format: format)
    var ranges: [ShardRange] = []
    var at = 0
    while at < input.count {
        let end: Int = min(input.count, at + step())
        sharder.feed(input[at..<end]) { ranges.append($0) }
        #expect(ranges.isEmpty || sharder.header != nil)
        at = end
    }
    sharder.finish { ranges.append($0) }
    return (sharder, ranges)
}

/// The header, then the shards.
private func pieces(_ format: RecordFormat, _ text: String, _ kind: Kind = .lines(1)) -> [String] {
    let input: [UInt8] = Array(text.utf8)
    let (sharder, ranges) = run(kind, format, input) { 1 }
    #expect(run(kind, format, input) { 1_000 }.1 == ranges)
    return ([sharder.header].compactMap { $0 } + ranges).map {
        String(decoding: input[Int($0.start)..<Int($0.end)], as: UTF8.self)
    }
}

private struct Naive {
    var header: ShardRange
    /// The ends of the records.
    var ends: [Int]

    init(_ format: RecordFormat, _ input: [UInt8]) {
        let skips: Bool =
            format != .lines && format.records != .nulTerminated && input.starts(with: [0xEF, 0xBB, 0xBF])
        let start: Int = skips ? 3 : 0
        var lines: [Int]
        if case .csv(let delimiter?) = format.records {
            lines = Naive.rows(input, from: start, delimiter: delimiter)
        } else {
            lines = input.indices.filter { input[$0] == (format.records == .nulTerminated ? 0 : 10) }.map { $0 + 1 }
        }
        if input.count > lines.last ?? start { lines.append(input.count) }
        let first: Int = lines.prefix(format.headerLines).last ?? start
        header = ShardRange(UInt64(start), UInt64(first))
        lines = Array(lines.dropFirst(format.headerLines))
        switch format.records {
        case .lineGroups(let count): ends = lines.enumerated().filter { ($0.offset + 1) % count == 0 }.map(\.element)
        case .startingWith(let prefix):
            ends = Array(([first] + lines).filter { input[$0...].starts(with: prefix) }.dropFirst())
        default: ends = lines
        }
        if input.count > ends.last ?? first { ends.append(input.count) }
    }

    private static func rows(_ input: [UInt8], from start: Int, delimiter: UInt8) -> [Int] {
        enum State { case fieldStart, plain, quoted, afterQuote }
        var state = State.fieldStart
        var ends: [Int] = []
        for index in start..<input.count {
            switch (state, input[index]) {
            case (.quoted, 34): state = .afterQuote
            case (.quoted, _): break
            case (.fieldStart, 34), (.afterQuote, 34): state = .quoted
            case (_, delimiter): state = .fieldStart
            case (_, 10), (_, 13):
                state = .fieldStart
                if !input[index...].starts(with: [13, 10]) { ends.append(index + 1) }
            default: state = .plain
            }
        }
        return ends
    }

    func ranges(_ kind: Kind) -> [ShardRange] {
        let first = Int(header.end)
        var cuts: [Int] = [first]
        switch kind {
        case .lines(let count):
            cuts += stride(from: 0, to: ends.count, by: count).map { ends[min($0 + count, ends.count) - 1] }
        case .bytes(let limit):
            while let start = cuts.last, let next = ends.first(where: { $0 > start }) {
                cuts.append(ends.last { $0 > start && UInt64($0 - start) <= limit } ?? next)
            }
        case .shards(let count):
            let total: Int = (ends.last ?? first) - first
            for k in 1...count {
                let target: Int = first + total * k / count
                cuts.append(([first] + ends).min { abs($0 - target) < abs($1 - target) } ?? first)
            }
        case .index, .arguments: break
        }
        return zip(cuts, cuts.dropFirst()).map { ShardRange(UInt64($0), UInt64($1)) }
    }
}

private func randomInput(_ generator: inout SeededGenerator) -> [UInt8] {
    let special: [UInt8] = Array("\n\n\n\r\"\",;>>\0".utf8) + [0x8A, 0x0B, 0x80]
    let density: Double = [0.02, 0.3, 0.9].randomElement(using: &generator) ?? 0
    let mark: [UInt8] = Array([0xEF, 0xBB, 0xBF].prefix(Int.random(in: 0...4, using: &generator)))
    let count: Int = Int.random(in: 0...(generator.chance(0.2) ? 3 : 700), using: &generator)
    return mark
        + (0..<count).map { _ in generator.chance(density) ? special.randomElement(using: &generator) ?? 0 : 97 }
}

@Suite struct RecordTests {
    @Test(arguments: [
        RecordFormat.Records.lines, .nulTerminated, .csv(delimiter: 44), .csv(delimiter: 59), .startingWith([62]),
        .startingWith([62, 97, 97]), .startingWith([0xEF, 97]), .lineGroups(4), .lineGroups(11),
    ])
    func anyChunkingEqualsTheNaiveReader(records: RecordFormat.Records) throws {
        for seed in 0..<UInt64(120) {
            var generator = SeededGenerator(seed: seed)
            let input: [UInt8] = randomInput(&generator)
            let format = RecordFormat(records, headerLines: Int(seed % 3))
            let naive = Naive(format, input)
            let count: Int = Int.random(in: 1...40, using: &generator)
            for kind in [Kind.lines(count), .lines(1), .shards(count), .bytes(UInt64(count * 3)), .bytes(.max)] {
                let largest: Int = [2, 30, 2_000].randomElement(using: &generator) ?? 1
                let (sharder, ranges) = run(kind, format, input) { Int.random(in: 0...largest, using: &generator) }
                try #require(ranges == naive.ranges(kind), "seed \(seed), \(kind)")
                try #require(sharder.header == naive.header, "seed \(seed)")
            }
        }
    }

    @Test func detectionAndWarningsDoNotDependOnChunking() throws {
        for seed in 0..<UInt64(200) {
            var generator = SeededGenerator(seed: seed)
            let input: [UInt8] = randomInput(&generator)
            for (kind, format) in [(Kind.lines(1), RecordFormat.csv), (.arguments, .csv), (.lines(1), .lines)] {
                let whole = run(kind, format, input) { 1_000 }
                let cut = run(kind, format, input) { Int.random(in: 1...4, using: &generator) }
                try #require(whole.1 == cut.1 && whole.0.warnings == cut.0.warnings, "seed \(seed)")
            }
        }
    }

    /// With this many records, the sharder forgets boundaries and jumps over bytes.
    @Test func thinnedBoundariesDoNotDependOnChunking() {
        let input: [UInt8] = Array((0..<200_000).map { "\($0)\n" }.joined().utf8)
        let ranges: [ShardRange] = run(.shards(7), .lines, input) { 1 << 30 }.1
        #expect(run(.shards(7), .lines, input) { 997 }.1 == ranges)
        #expect(run(.shards(7), RecordFormat(.csv(delimiter: 44)), input) { 4_096 }.1 == ranges)
        #expect(ranges.allSatisfy { abs(Int($0.count) - input.count / 7) < 100 && input[Int($0.end) - 1] == 10 })
    }

    @Test func rowsEndWherePythonEndsThem() throws {
        var generator = SeededGenerator(seed: 7)
        let inputs: [[UInt8]] = (0..<200).map { _ in Array("a;b\n".utf8) + randomInput(&generator).filter { $0 != 0 } }
        let script = """
            import csv, io, sys
            for text in sys.argv[1:]:
                lines = list(io.StringIO(bytes.fromhex(text).decode("latin-1"), newline=""))
                reader = csv.reader(lines, delimiter=";")
                print(*[sum(map(len, lines[:reader.line_num])) for _ in reader])
            """
        let (python, pipe) = (Process(), Pipe())
        python.executableURL = URL(fileURLWithPath: "/usr/bin/env")
        python.arguments = ["python3", "-c", script] + inputs.map { hexadecimal($0) }
        python.standardOutput = pipe
        try python.run()
        let lines = String(decoding: pipe.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self).split(
            separator: "\n")
        python.waitUntilExit()
        try #require(lines.count == inputs.count)
        for (input, line) in zip(inputs, lines) {
            let ends: [UInt64] = [4] + run(.lines(1), .csv, input) { 13 }.1.map(\.end)
            #expect(ends == line.split(separator: " ").compactMap { UInt64($0) })
        }
    }

    @Test func csvAsSpreadsheetsWriteIt() {
        #expect(
            pieces(.csv, "\u{FEFF}\"a\nb\";c\r\n1;\"x\r\n\"\"y\"\r\n2,\"5;z\r3;4")
                == ["\"a\nb\";c\r\n", "1;\"x\r\n\"\"y\"\r\n", "2,\"5;z\r", "3;4"])
        #expect(pieces(.csv, "a, net\tb\n5\" nail,\"\t\"x\ny\"\n") == ["a, net\tb\n", "5\" nail,\"\t\"x\ny\"\n"])
        #expect(pieces(.csv, "\"a;b;c\",d\n1,\"\n\"\n2;\"\n") == ["\"a;b;c\",d\n", "1,\"\n\"\n", "2;\"\n"])
        #expect(pieces(.csv, "a,b") == ["a,b"])
        #expect(pieces(.csv, "") == [""])
    }

    @Test func sequencesStayWhole() {
        #expect(pieces(RecordFormat(.startingWith([62])), "\n>a\nA>C\nG\n>b\nT") == ["", "\n>a\nA>C\nG\n", ">b\nT"])
        #expect(
            pieces(RecordFormat(.lineGroups(4)), "@a\nAC\n+\n@@\n@b\nG\n+\nI\n", .bytes(3))
                == ["", "@a\nAC\n+\n@@\n", "@b\nG\n+\nI\n"])
    }

    @Test func argumentsLoseTheirTerminators() {
        #expect(pieces(RecordFormat(.nulTerminated), "a\nb\0\0c", .arguments) == ["", "a\nb", "", "c"])
        #expect(pieces(.csv, "h\n\"a\nb\"\nc\r", .arguments) == ["h\n", "\"a\nb\"", "c"])
        let marked: [UInt8] = Array("\u{FEFF}a\r".utf8)
        #expect(RecordFormat.lines.argument(marked, at: ShardRange(0, 5)) == [97])
        #expect(RecordFormat.lines.argument(marked, at: ShardRange(9, 14)) == marked.dropLast())
        #expect(RecordFormat(.nulTerminated).argument(marked, at: ShardRange(0, 5)) == marked)
    }

    @Test func suspiciousInputIsReported() {
        func warnings(_ input: some Sequence<UInt8>, _ kind: Kind = .shards(2), _ format: RecordFormat = .lines)
            -> [InputWarning]
        { run(kind, format, Array(input)) { 1 }.0.warnings }
        #expect(warnings([0x1F, 0x8B, 8, 0, 10, 1]) == [.foreign(.compressed(.gzip))])
        #expect(warnings([0x28, 0xB5, 0x2F, 0xFD, 10, 1]) == [.foreign(.compressed(.zstd))])
        #expect(warnings([0x1F, 0x8B, 8, 0, 10, 1], .shards(1)) == [])
        let csv = "\u{FEFF}\"id\",note\n1,\"a\n\"\"b\"\n".utf8
        #expect(warnings(csv) == [.multilineCSV(at: 15)])
        #expect(warnings(csv, .shards(2), .csv) == [])
        #expect(warnings("a,b\n1,\"x\n2,y\n".utf8, .lines(1), .csv) == [.unclosedQuote(at: 6)])
        for text in ["a,b\n\"x\",5\" nail\n", "{\"a\":1,\"b\":2}\n{\"c\":3,\"\n\"\n", "Prose\n\"Hello\nthere\"\n"] {
            #expect(warnings(text.utf8) == [], "\(text)")
        }
    }
}
