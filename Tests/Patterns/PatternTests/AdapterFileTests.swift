// Files as spreadsheets and programs save them, through the whole adapter.
import EventLoop
import Glibc
import Model
import Testing

@testable import Adapter
@testable import PatternKit

@Suite("Adapter files", .serialized)
struct AdapterFileTests {
    private let input = TestDirectory()
    private let output = TestDirectory()

    private func options(from: String, to: String = "json") throws -> RecordAdapterOptions {
        var options = RecordAdapterOptions(
            watch: ["\(input.path)/*.in"], out: output.path,
            work: .records(from: try RecordSource(text: from), to: try RecordForm(text: to)))
        options.settle = .milliseconds(50)
        return options
    }

    /// Starts an adapter and stops it, which processes everything. Returns its messages.
    @discardableResult
    private func adapt(_ options: RecordAdapterOptions) throws -> String {
        let test = try TestLoop()
        let adapter = RecordAdapter(loop: test.loop, options: options, report: test.report)
        try adapter.start()
        var stopped = false
        adapter.stop { stopped = true }
        #expect(test.run { stopped })
        return test.said.joined(separator: "\n")
    }

    @Test(arguments: [
        ("csv", "id,name\n1,é\n2,b"), ("csv", "\u{FEFF}id;name\r\n1;é\r\n2;b\r\n"), ("csv", "id\tname\r1\té\r2\tb\r"),
        ("csv", "sep=|\nid|name\n1|é\n\n2|b\n"), ("csv", ",,\nid,name,\n1,é,\n2,b,\n"),
        ("json", "[\n  {\n    \"id\": \"1\",\n    \"name\": \"é\"\n  },\n  {\"id\":\"2\",\"name\":\"b\"}\n]"),
        ("json", #"{"id":"1","name":"é"}{"id":"2","name":"b"}"#), ("logfmt", "id=1 name=\"\\u00e9\"\rid=2 name=b"),
    ])
    func savedFilesGiveTheCleanResult(from: String, text: String) throws {
        input.append("a.in", text)
        #expect(try adapt(try options(from: from, to: "csv")) == "")
        #expect(output.text("a.in") == "id,name\n1,é\n2,b\n")
    }

    @Test(
        arguments: [
            ([0xFF, 0xFE, 0x61, 0, 10, 0], "UTF-16"), ([0x50, 0x4B, 3, 4, 10], "workbook"),
            ([0xD6, 0, 0x6C, 0, 10, 0], "UTF-16LE"), ([0x28, 0xB5, 0x2F, 0xFD, 10], "compressed with zstd"),
            ([0x61, 10, 0xE9, 10], "--encoding"),
            (Array("Report\na;b\n1;2\n"), "--skip-lines"), (Array("Report,,\na,b,c\n"), "--skip-lines"),
            (Array("a,b;c\n1,2;3\n"), "--delimiter"), (Array("a,a\n1,2\n"), "named a_2"),
            (Array("a, b\n1, 2\n"), "spaces around"), (Array("a,b\n,\n"), "only empty fields"),
            (Array("a,b\n1,\"2\n3,4\n"), "a.in:2: waiting for the rest of the last record: a quote without its end"),
        ] as [([UInt8], String)])
    func doubtsAreReported(bytes: [UInt8], cause: String) throws {
        input.append("a.in", bytes: bytes)
        let said = try adapt(try options(from: "csv"))
        #expect(said.contains(cause), "\(said)")
    }

    @Test func optionsSayWhatTheFileCannot() throws {
        input.append(
            "a.in", bytes: Array("Report\nort;code;wert\nK") + [0xF6, 0x80] + Array(";200;1,5\nx;500;NaN\nx;200; 7\n"))
        var options = try options(from: "csv", to: "prometheus")
        options.reading.skipLines = 1
        options.reading.encoding = .windows1252
        options.series.labels = [try .init(text: "place=ort"), try .init(text: "code")]
        options.series.hasDecimalComma = true
        #expect(try adapt(options) == "")
        #expect(
            output.lines("a.in") == [
                "# TYPE wert gauge", #"wert{place="Kö€",code="200"} 1.5"#, #"wert{place="x",code="500"} NaN"#,
                #"wert{place="x",code="200"} 7"#,
            ])
    }

    @Test func theOrderOfKeysMakesNoSecondSeries() throws {
        for record in [#"{"b":"x\"","a":"y","n":1}"#, #"{"a":"y","n":2,"b":"x\""}"#] {
            input.append("a.in", record + "\n")
            try adapt(try options(from: "json", to: "prometheus"))
        }
        #expect(output.lines("a.in") == ["# TYPE n gauge", #"n{b="x\"",a="y"} 2"#])
    }

    @Test func rowsThatReplaceEachOtherAreReported() throws {
        input.append("a.in", "path,code,hits\n/,200,50\n/,500,3\n")
        #expect(try adapt(try options(from: "csv", to: "prometheus")).contains("--label"))
    }

    @Test func aLastLineIsTakenOnceAndWaitsForItsWriter() throws {
        let options = try options(from: "csv", to: "template:{b}")
        input.append("a.in", "a;b\r\n1;one")
        try adapt(options)
        input.append("a.in", "\r\n2;tw")
        let writer = open(input.path + "/a.in", O_WRONLY | O_APPEND | O_CLOEXEC)
        #expect(try adapt(options).contains("waits for its end"))
        #expect(output.text("a.in") == "one\n")
        #expect(writeAll(writer, Array("o\r\n3;thr".utf8)) == nil)
        close(writer)
        try adapt(options)
        input.append("a.in", "ee\r\n")
        #expect(try adapt(options).contains("a.in:4: the line went on"))
        #expect(output.lines("a.in") == ["one", "two", "thr", "three"])
    }

    @Test func aLastLineComesWithoutAStop() throws {
        let test = try TestLoop()
        let adapter = RecordAdapter(
            loop: test.loop, options: try options(from: "lines", to: "template:{}"), report: test.report)
        try adapter.start()
        defer { adapter.stop() }
        input.append("a.in", "one\ntwo")
        #expect(test.run { output.text("a.in") == "one\ntwo\n" })
    }

    @Test func aFileRewrittenWithTheSameBeginningIsReadAgain() throws {
        let options = try options(from: "json", to: "template:{n}")
        for n in 1...2 {
            truncate(input.path + "/a.in", 0)
            input.append("a.in", #"{"pad":"\#(String(repeating: "x", count: 600))","n":\#(n)}"#)
            try adapt(options)
        }
        #expect(output.lines("a.in") == ["1", "2"])
    }

    @Test func rotationDuringARestartLosesNothing() throws {
        let options = try options(from: "csv", to: "template:{b}")
        input.append("a.in", "a,b\n0,1\n")
        try adapt(options)
        input.append("a.in", "0,2\n")
        input.rename("a.in", "a.in-20261217")
        input.append("a.in", "b,a\n3,0\n")
        try adapt(options)
        unlink(input.path + "/a.in")
        try adapt(options)
        input.append("a.in", "b\n4\n")
        try adapt(options)
        #expect(output.lines("a.in") == ["1", "2", "3", "4"])
    }

    @Test(arguments: [false, true])
    func manyFilesNeedFewDescriptors(isFiltered: Bool) throws {
        var options = try options(from: "lines", to: "template:{}")
        if isFiltered { options.work = .filter(command: "cat") }
        for i in 0..<400 { input.append("\(i).in", "\(i)\n") }
        let test = try TestLoop()
        let adapter = RecordAdapter(loop: test.loop, options: options, report: test.report)
        try adapter.start()
        defer { adapter.stop() }
        func all(_ suffix: String) -> Bool {
            (0..<400).reversed().allSatisfy { output.text("\($0).in") == "\($0)\n\(suffix)" }
        }
        #expect(test.run(within: .seconds(60)) { all("") }, "\(test.said)")
        for i in 0..<400 { input.append("\(i).in", "more") }
        #expect(test.run(within: .seconds(60)) { all("more\n") }, "\(test.said)")
        let inputs = Set(input.names().compactMap { fileIdentity("\(input.path)/\($0)") })
        #expect(
            directoryEntries("/proc/self/fd").compactMap { fileIdentity("/proc/self/fd/\($0)") }.count(
                where: inputs.contains) <= 128)
    }

    @Test func anUnreadableFileIsReportedOnce() throws {
        input.append("a.in", "x\n")
        chmod(input.path + "/a.in", 0)
        let said = try withoutRoot([input, output]) { try adapt(try options(from: "lines")) }
        #expect(said.split(separator: "\n").count == 1 && said.contains("a.in: Permission denied"), "\(said)")
        #expect(try withoutRoot([input, output]) { try TestLoop().adaptOnce(try options(from: "lines")) } == 1)
    }
}
