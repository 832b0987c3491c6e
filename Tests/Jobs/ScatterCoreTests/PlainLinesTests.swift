// A checked job tells tables, FASTQ and FASTA from plain lines, however the input arrives.
import Model
import ScatterCore
import Testing

private func doubt(
    _ text: String, _ kind: ScatterGatherSpec.Sharder = .shards(2), _ format: RecordFormat = .lines
) -> InputWarning? {
    let bytes = Array(text.utf8)
    let found = [bytes.count < 1000 ? 1 : 61, bytes.count].map { step in
        var sharder = Sharder(kind, format: format, isChecked: true)
        for at in stride(from: 0, to: bytes.count, by: step) { sharder.feed(bytes[at...].prefix(step)) { _ in } }
        sharder.finish { _ in }
        return sharder.doubt
    }
    #expect(found[0] == found[1])
    return found[0]
}

private func lines(_ count: Int, _ line: (Int) -> String) -> String { (1...count).map { line($0) + "\n" }.joined() }

@Suite struct PlainLinesTests {
    @Test(arguments: [
        ("id,amount\n1,7\n", 1), ("\u{FEFF}\"id\";\"price\"\r\na;1,5\r\nb;NA\r\n", 1), (",n\n0,5\n1,7", 1),
        ("day\tnote\n2024-06-04\tx\n", 1), ("x\ty\nrow\t1\t2\nline\t3\t4\n", 1),
        ("land,2019,2020,2021\nPeru,1,2,3\n", 1), ("Sales,,\n\nid,name,n\n1,Ng,2\n", 3),
        ("sample,reads\n" + lines(5) { "S\($0),r\($0).fq" }, 1),
    ])
    func aHeaderIsFound(text: String, row: Int) { #expect(doubt(text) == .table(headerRow: row, .delimited)) }

    @Test func aHeaderIsFoundBelowManyComments() {
        let comments = lines(300) { "##contig=<ID=\($0),note=\"a, b\">" }
        let rows = lines(30) { "chr1\t\($0)\t.\tA" }
        for names in ["#CHROM\tPOS\tID\tREF\n", "CHROM\tPOS\tID\tREF\n"] {
            #expect(doubt(comments + names + rows) == .table(headerRow: 301, .belowComments))
        }
        #expect(doubt(comments + rows) == nil && doubt(comments) == nil)
        #expect(doubt("#id,n\n" + lines(30) { "#\($0),7" }) == .table(headerRow: 1, .oneColumn))
    }

    @Test func aHeaderIsFoundWithoutDelimiters() {
        #expect(doubt("x y\n" + lines(3) { "\($0)  7" }) == .table(headerRow: 1, .spaced))
        let column = "amount\n" + lines(10) { "\($0)" }
        #expect(doubt(column) == .table(headerRow: 1, .oneColumn) && doubt(column, .arguments) == nil)
    }

    @Test(arguments: [
        "1,7\n2,8\n", "a,NA\nb,1\nc,2\n", "X\t100\n1\t200\n", "apple,pear\nplum,fig\n", "auto\n1\n2\n",
        lines(30) { #"{"id":\#($0),"text":"a, b"}"# }, lines(30) { "2015-07-29 17:41:44,\($0) - INFO started" },
        "from a import b, c\n\"\"\"Two\nlines\"\"\"\nx = 1\n",
        "from typing import Final\n" + lines(5) { "A: Final = \($0)" },
        "> Is it done?\nYes\n", "@@ -1 +1 @@\n-a\n+b\n c\n", "@ann\n@bob\n", "a\t\"\nb\tx\nc\t\"\nd\ty\ne\tz\n",
    ])
    func plainLinesPass(text: String) { #expect(doubt(text) == nil) }

    @Test func sequencesAreFound() {
        let reads = lines(3) { "@r\($0)\r\nACGT\r\n+\r\n@III\r" }
        #expect(doubt(reads) == .sequences(.fastq) && doubt(reads, .lines(6)) == .sequences(.fastq))
        #expect(doubt(reads, .lines(1), RecordFormat(.startingWith([64]))) == .sequences(.fastq))
        #expect(doubt(reads, .lines(8)) == nil && doubt(reads, .shards(1)) == nil)
        #expect(doubt(reads + "\r\n", .lines(1), RecordFormat(.lineGroups(4))) == nil)
        let long = String(repeating: "ACGT", count: 20_000)
        #expect(doubt("@r\n\(long)\n+\n\(long)\n") == .sequences(.fastq))
        for text in [">a\n\(long)\n>b\nAC\n", "; old\n>p 1\nMKV*\n"] { #expect(doubt(text) == .sequences(.fasta)) }
    }

    @Test(arguments: 0..<8) func aLineBreakInACellIsFoundAfterManyRows(shift: Int) {
        let start = lines(100) { _ in #""a ""b""",c"# } + String(repeating: "x", count: shift) + ","
        #expect(doubt(start + "\"two\nlines\"\n\"a\",b\n") == .multilineCSV(at: UInt64(start.utf8.count)))
        #expect(doubt(start + "5\" nail\nb,6\" nail\n") == nil)
    }

    @Test func inputThatIsNotCutPasses() {
        #expect(doubt("id,n\n1,2\n", .lines(2)) == nil && doubt("id,n\n1,2\n", .bytes(100)) == nil)
        #expect(doubt("a\rb\r") == nil && doubt("a\rb\r", .arguments) == .carriageReturns)
    }
}
