// Input that is not what the job assumes gets a warning, and ordinary text gets none.
import Foundation
import Model
import ScatterCore
import Testing
import Wire

private func warnings(
    _ input: some Sequence<UInt8>, _ kind: ScatterGatherSpec.Sharder = .lines(1 << 30), _ format: RecordFormat = .lines
) -> [InputWarning] {
    let bytes = Array(input)
    let found = [1, max(1, bytes.count)].map { step in
        var sharder = Sharder(kind, format: format)
        for at in stride(from: 0, to: bytes.count, by: step) { sharder.feed(bytes[at...].prefix(step)) { _ in } }
        sharder.finish { _ in }
        return sharder.warnings
    }
    #expect(found[0] == found[1])
    return found[0]
}

@Suite struct InputWarningTests {
    @Test(arguments: [
        ("gzip -c a", "--decompress"), ("zstd -c a", "--decompress"), ("xz -1c a", "--decompress"),
        ("bzip2 -c a", "--decompress"), ("tar -c a", "tar -xOf"), ("tar --format=pax -c a", "tar -xOf"),
        ("xz -F lzma -1c a", "xz -dc"), ("python3 -m zipfile -c z a; cat z", "unzip -p"),
        ("iconv -t UTF-16 a", "-f UTF-16 "), ("iconv -t UTF-32 a", "-f UTF-32 "),
        ("iconv -t UTF-16LE a", "-f UTF-16LE"),
        ("iconv -t UTF-16BE a", "-f UTF-16BE"), ("iconv -t UTF-32LE a", "-f UTF-32LE"), (#"tr '\n' '\r' <a"#, "tr '"),
        (#"printf '\4\42\115\30d@'"#, "lz4 -dc"), (#"printf '7z\274\257\47\34\0'"#, "7z x"),
        (#"printf 'PAR1\25\4'"#, "Parquet"), (#"printf '\37\235\220'"#, "gzip -dc"),
    ])
    func otherFormatsAreNamedUnlessOneShardIsAskedFor(command: String, remedy: String) throws {
        let (shell, pipe) = (Process(), Pipe())
        shell.executableURL = URL(fileURLWithPath: "/bin/sh")
        shell.arguments = ["-ec", #"d=$(mktemp -d); trap 'rm -r "$d"' EXIT; cd "$d"; seq 30 >a; "# + command]
        shell.standardOutput = pipe
        try shell.run()
        let input = pipe.fileHandleForReading.readDataToEndOfFile()
        shell.waitUntilExit()
        for kind in [.lines(1 << 30), .bytes(10), .shards(2), .arguments] as [ScatterGatherSpec.Sharder] {
            #expect(warnings(input, kind).map { "\($0)".contains(remedy) } == [true])
        }
        #expect(warnings(input, .shards(1)) == [])
    }

    @Test(arguments: [
        "BZh", "BZh9 is a header\n", "BZh91AY&SY begins bzip2 data\n", "PK\tchr1\nPK\n", "PAR1\t10001\t2781479\n",
        "7z x a.7z\n", "LZIP\n", "BAM\tCRAM\n", "Rar!\n", "Obj\n", "SQLite format 3\n", "ARROW1\n", "P*M\n",
        String(repeating: "m", count: 257) + "ustard\n", "a\r\nb\r\n", "a\r", "a\r\n", "10%\r100%\ndone\n", "",
    ])
    func ordinaryTextGetsNone(text: String) {
        #expect(warnings(text.utf8, .lines(1)) == [] && Compression(beginning: text.utf8) == nil)
    }

    @Test(arguments: [.lines(1), .bytes(3), .shards(1), .shards(2)] as [ScatterGatherSpec.Sharder])
    func anIncompleteLastRecordIsReported(kind: ScatterGatherSpec.Sharder) {
        let format = RecordFormat(.lineGroups(3), headerLines: 1)
        for whole in ["", "h", "h\n", "h\n1\n2\n3\n", "h\n1\n2\n3"] {
            #expect(warnings(whole.utf8, kind, format) == [])
        }
        for cut in ["h\n1\n2\n", "h\n1\n2\n3\n1\n2"] {
            #expect(warnings(cut.utf8, kind, format) == [.incompleteRecord(lines: 2, of: 3)])
        }
    }

    @Test func columnNamesBelowTheFirstRowAreReportedHoweverTheInputArrives() {
        var format = RecordFormat.csv
        format.isHeaderAssumed = true
        for above in ["Sales\n", "Details\t\tValues\n"] {
            let table = (above + "id\tname\tamount\n1\tNg\t7.25\n2\tLee\t8\n").utf8
            #expect(warnings(table, .lines(1), format) == [.lateColumnNames(row: 2)])
            #expect(warnings(table, .lines(1), .csv) == [])
        }
        #expect(warnings("id,,amount\n1,a,2\n3,b,4\n".utf8, .lines(1), format) == [])
    }

    @Test func aRecordOptionThatFindsNoRecordIsReported() {
        let (zeros, fasta) = (RecordFormat(.nulTerminated), RecordFormat(.startingWith([62])))
        #expect(warnings("a\nb\n".utf8, .arguments, zeros) == [.noZeroByte])
        for items in ["a\0b\0c\0d\0", "a\nb\0", "a\n"] { #expect(warnings(items.utf8, .arguments, zeros) == []) }
        #expect(warnings("@a\nAC\n".utf8, .lines(1), fasta) == [.noRecordStart])
        #expect(warnings(">a\nAC\n".utf8, .lines(1), fasta) == [])
        #expect(warnings(">a\rAC\r>b\rG\n".utf8, .lines(1), fasta) == [.carriageReturns])
        #expect(warnings("a,b\r1,2\r".utf8, .lines(1), .csv) == [])
    }
}
