import JobFiles
import Model
import ScatterCore
import Testing

private func read(_ bytes: some Sequence<UInt8>, files: [String] = [], leaf: String = "true") throws -> SampleSheet {
    var spec = ScatterGatherSpec(name: "j", leaf: leaf, sharder: .arguments)
    spec.fileColumns = files
    return try SampleSheet(Array(bytes), name: "s.csv", for: spec)
}

@Suite struct SampleSheetTests {
    private let rows = [["id": "007", "note": "é, x"], ["id": "1e3", "note": ""]]

    @Test(arguments: [
        "id,note\n007,\"é, x\"\n1e3,\n", "\u{FEFF}id;note\r\n007;é, x\r\n1e3;", "id\tnote\r007\té, x\r1e3\t\r",
        "sep=|\r\nid|note\r\n007|é, x\r\n1e3|\r\n\u{1A}",
        "\n;;\n\"id\";\"note\";\n007;\"é, x\";\n;;\n \n1e3;\"\";\n;;\n",
        "id, note\n007, \"é, x\"\n1e3, \n",
    ])
    func dialectsGiveTheSameRows(text: String) throws {
        let sheet = try read(text.utf8)
        #expect(sheet.rows.map(\.bundle.variables) == rows && sheet.warnings.isEmpty)
    }

    @Test func excelsUnicodeText() throws {
        let units = "\u{FEFF}id\tnote\r\n007\té, x\r\n1e3\t\r\n".utf16
        for shifts: [UInt16] in [[0, 8], [8, 0]] {
            let bytes = units.flatMap { unit in shifts.map { UInt8(truncatingIfNeeded: unit >> $0) } }
            #expect(try read(bytes).rows.map(\.bundle.variables) == rows)
        }
    }

    @Test(arguments: [",", ";", "\\t"])
    func readsWhatPythonWrites(delimiter: String) throws {
        let box = try Sandbox(
            #"""
            python3 - <<'END'
            import csv, random
            rng = random.Random(1)
            rows = [[str(n), *("".join(rng.choices('a é,;\t|"\'\r\n\\$`=', k=rng.randrange(6))) for _ in "ab")] for n in range(300)]
            with open("sheet", "w", newline="", encoding="utf-8") as file:
                csv.writer(file, delimiter="\#(delimiter)").writerows([["n", "a", "b"], *rows])
            open("cells", "wb").write("".join(cell + "\0" for row in rows for cell in row).encode())
            END
            """#)
        let bundles = try read(box.bytes("sheet")).rows.map(\.bundle)
        let cells = bundles.flatMap { bundle in ["n", "a", "b"].map { (bundle.variables[$0] ?? "?") + "\0" } }
        #expect(try Array(cells.joined().utf8) == box.bytes("cells"))
        #expect(bundles.allSatisfy { ShardBundle.decode(($0.encoded + [0, 1])[...])?.head == $0 })
        #expect(bundles.allSatisfy { !$0.label.utf8.contains { $0 < 32 } })
    }

    @Test(arguments: [
        ("id,PATH\n1,2", "would set PATH"), ("id,LD PRELOAD\n1,2", "would set LD_PRELOAD"), ("IFS\n1", "would set IFS"),
        ("BASH_ENV\n1", "would set BASH_ENV"), ("COTERIE_OUT\n1", "would set COTERIE_OUT"),
        ("a b,a-b\n1,2", "the same variable as column 1"), ("Run 7,\nid,note\n1,2", "line 2: the row has 2 cells"),
        ("a,b\n\"x\ny\",2\n3", "line 4: the row has 1 cell"), ("a,b\n1,2\na,b", "line 3: the row repeats"),
        ("a,b\n1,2\n\u{FEFF}a,b", "line 3: the row repeats"),
        ("a,b\n1,2\n\u{FEFF}\"a\",\"b\"", "line 3: the row repeats"),
        ("a,b\n1,\"2\n3,4", "line 2: a quote is not closed"), ("a\n\"1\"2", "text follows"), ("a,b\n", "has no rows"),
        ("", "has no rows"), ("a\0\n\0", "UTF-16LE"), ("id\n\0", "zero bytes"), ("PK\u{3}\u{4}", "workbook"),
        ("a,%\n1,2", "no ASCII letter"),
    ])
    func mistakesAreNamed(text: String, message: String) {
        let error = #expect(throws: CoterieError.self) { try read(text.utf8) }
        #expect(error?.message.contains(message) == true, "\(String(describing: error))")
    }

    @Test(arguments: ["gzip", "xz", "zstd", "bzip2"]) func aCompressedSheetIsNamed(packer: String) throws {
        let box = try Sandbox("printf 'a,b\\n1,2\\n' | \(packer) -c >sheet")
        let error = #expect(throws: CoterieError.self) { try read(box.bytes("sheet")) }
        #expect(error?.message == "s.csv is compressed with \(packer)")
        #expect(error?.hint == "decompress it with \(packer) -dc")
    }

    @Test func anotherEncodingIsNotGuessed() {
        let error = #expect(throws: CoterieError.self) { try read(Array("a\n1\nM".utf8) + [0xFC]) }
        #expect(error?.message.hasPrefix("s.csv, line 3:") == true)
    }

    @Test func odditiesAreReported() throws {
        let sheet = try read(",Sample ID,2nd\n#0,a ,b\n1,c,d\n".utf8)
        let variables = [["Sample_ID": "a ", "_2nd": "b"], ["Sample_ID": "c", "_2nd": "d"]]
        #expect(sheet.rows.map(\.bundle.variables) == variables)
        #expect(sheet.warnings.count == 4 && sheet.warnings[0].contains("\"Sample ID\" is $Sample_ID"))
    }

    @Test func aTotalAndANameInAnotherCaseAreReported() throws {
        let sheet = try read("Sample,path,n\na,b,1\nTotal,,1\n".utf8, leaf: #"echo "${sample}.sam" $PATH $n $N"#)
        #expect(
            sheet.warnings == [
                "s.csv, line 3: the row looks like a total, but is a shard (remove it if it is one)",
                "s.csv: the leaf uses $sample, but the column is $Sample",
            ])
    }

    @Test(arguments: ["\n", "\r\n"]) func rowsWithinAStrayQuoteAreReported(end: String) throws {
        let lines = ["s\tn", "a\t\"5 inch", "b\tx", "c\t6\"", "d\ty"]
        let warnings = try read(lines.joined(separator: end).utf8).warnings
        #expect(warnings.map { $0.hasPrefix("s.csv, line 2: a quote joins 3 lines") } == [true])
        #expect(try read("s,n\na,\"two\(end)lines\"\n".utf8).warnings.isEmpty)
    }

    @Test func filesGetPlacesOfTheirOwn() throws {
        let sheet = try read("r1,r 2\n./a/x,./a/x\n/p/x,../q/x\n/p/-y,\n".utf8, files: ["r1", "r 2"])
        #expect(sheet.rows.map { $0.paths.map(\.place) } == [["a/x"], ["r1/x", "r_2/x"], ["-y"]])
        #expect(sheet.rows.map { $0.bundle.variables["r1"] } == ["./a/x", "r1/x", "./-y"])
        for (text, column) in [("a\n1", "b"), ("a\n..", "a")] {
            #expect(throws: CoterieError.self) { try read(text.utf8, files: [column]) }
        }
    }

    @Test(arguments: [
        ("s/*/", ["a", "b"], 0), ("s/[ab]", ["a", "b"], 0), ("s/{a,b}/", ["a", "b"], 0), ("s/*", ["note"], 1),
        ("s/a/", ["x"], 0),
    ])
    func patternsChooseFolders(pattern: String, places: [String], warnings: Int) throws {
        let box = try Sandbox("mkdir -p s/a s/b; touch s/a/x s/note")
        var count = 0
        let files = try FileGlob.expand([box.path + "/" + pattern]) { _ in count += 1 }
        #expect(files.map(\.head.path) == places && count == warnings)
    }
}
