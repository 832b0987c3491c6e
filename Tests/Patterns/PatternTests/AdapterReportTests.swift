// Whole documents through the adapter, and logs that turn out to be such documents.
import EventLoop
import Glibc
import Model
import Testing
import Wire

@testable import Adapter
@testable import PatternKit

@Suite("Adapter reports", .serialized)
struct AdapterReportTests {
    private let input = TestDirectory()
    private let output = TestDirectory()
    private let test: TestLoop

    init() throws { test = try TestLoop() }

    private func reports(_ from: String, _ to: String, fields: [String] = [], records: String? = nil) throws
        -> RecordAdapterOptions
    {
        var options = RecordAdapterOptions(input, output, try .formats(from, to), isReport: true)
        options.shape.fields = try fields.map { try RecordShape.Field(text: $0) }
        if let records { options.shape.path = try RecordShape.path(text: records) }
        return options
    }

    private func table(middle: Int) -> String {
        "id,n\n" + (0..<500).map { "\($0),\($0 == 250 ? middle : 0)\n" }.joined()
    }

    @Test func aReportReplacesItsOutputAndKeepsItsDirectory() throws {
        let adapter = try test.start(try reports("json", "csv"))
        for day in ["mon", "tue"] {
            mkdir("\(input.path)/\(day)", 0o755)
            input.append("\(day)/r.json", #"[{"day":"\#(day)"},{"day":"x","late":1}]"#)
        }
        #expect(test.run { output.text("tue/r.json") == "day,late\ntue,\nx,1\n" }, "\(test.said)")
        input.overwrite("tue/r.json", #"{"day":"new"}"#)
        #expect(test.stop(adapter) == 0)
        #expect(output.text("mon/r.json") == "day,late\nmon,\nx,1\n" && output.text("tue/r.json") == "day\nnew\n")
    }

    @Test func aFieldThatNoRecordHasIsAFaultAlsoAfterARestartAndCanRejectTheReport() throws {
        var options = try reports("json", "csv", fields: ["id", "total"])
        input.append("r", #"[{"id":1},{"id":2,"total":5}]"#)
        #expect(try test.adaptOnce(options) == 0 && !test.hasSaid("no record has"))
        input.replace("r", #"[{"id":3,"amount":5}]"#)
        options.requiresFields = true
        #expect(try test.adaptOnce(options) == 1 && output.text("r") == "id,total\n1,\n2,5\n")
        options.requiresFields = false
        #expect(try test.adaptOnce(options) == 0 && output.text("r") == "id,total\n3,\n")

        let adapter = try test.start(options)
        #expect(test.run { adapter.activeNotices[.cannotConvert]?.contains("no record has the field total") == true })
        input.replace("r", "[]")
        #expect(test.run { adapter.activeNotices.isEmpty })
        test.stop(adapter)
    }

    @Test(arguments: [true, false]) func outputsCanHaveOtherNamesAndDelimiters(isReport: Bool) throws {
        var options = RecordAdapterOptions(input, output, try .formats("json", "csv"), isReport: isReport)
        options.outName = try OutputName(text: "old-{stem}.csv")
        options.outDelimiter = UInt8(ascii: ";")
        for line in [#"{"a":"x;y","b":"1,5"}"#, #"{"b":2,"a":1}"#] {
            input.append("r.1.in", line + "\n")
            #expect(try test.adaptOnce(options) == 0)
        }
        #expect(output.names() == ["old-r.1.csv"] && output.text("old-r.1.csv") == "a;b\n\"x;y\";1,5\n1;2\n")

        options.outName = try OutputName(text: "all.csv")
        input.append("s.in", "{}\n")
        try test.adaptOnce(options)
        #expect(test.hasSaid("s.in is left out"))
        for text in ["", "../x", ".x", "{other}"] { #expect(throws: CoterieError.self) { try OutputName(text: text) } }
    }

    @Test func outputsAmongTheInputsAreNotConvertedAgain() throws {
        input.append("a", "n\n1\n")
        for pattern in ["", "/*", "/*/*"] {
            var options = try reports("csv", "csv")
            (options.watch, options.out) = ([input.path + pattern], input.path + "/out")
            #expect(try test.adaptOnce(options) == 0)
            #expect(directoryEntries(options.out).filter { !$0.hasPrefix(".") } == ["a"])
        }
    }

    @Test(arguments: [false, true])
    func aFileWaitsForItsWriterButNotForTheStop(isCommand: Bool) throws {
        var options =
            isCommand ? RecordAdapterOptions(input, output, .convert(command: "cat")) : try reports("csv", "csv")
        input.append("a.in", "n\n1\n")
        let writer = open(input.path + "/a.in", O_WRONLY | O_APPEND | O_CLOEXEC)
        let adapter = try test.start(options)
        #expect(test.run { test.hasSaid("a.in waits: a program has it open for writing") })
        #expect(test.stop(adapter) == 1 && output.names() == [])
        #expect(writeAll(writer, Array("2\n")) == nil)
        close(writer)
        options.settle = .seconds(3_600)
        #expect(try test.adaptOnce(options) == 0 && output.text("a.in") == "n\n1\n2\n")
    }

    @Test func aReportThatIsRenamedIntoPlaceNeedNotSettle() throws {
        var options = try reports("lines", "template:{}")
        options.settle = .milliseconds(300)
        let adapter = try test.start(options)
        #expect(
            test.run {
                input.append(".new", "x\n")
                usleep(20_000)
                input.rename(".new", "a")
                return output.text("a") == "x\n"
            })
        test.stop(adapter)
    }

    @Test func aCommandThatHangsDoesNotHoldUpTheStop() throws {
        var options = RecordAdapterOptions(input, output, .convert(command: "sleep 600"))
        options.grace = .milliseconds(100)
        input.append("a.in", "x")
        #expect(try test.adaptOnce(options) == 1 && test.hasSaid("no progress"))
        #expect(directoryEntries(output.path) == [".coterie-adapter.checkpoints"])
    }

    @Test(arguments: [
        (#"[{"n":2},"#, "array without its end"), (#"[{"n":2},{"n""#, "object without its end"),
        ("{\"n\":2}\nError: disk full\n", "line 2: not a JSON object"),
    ])
    func aBrokenReportKeepsTheLastOutput(text: String, cause: String) throws {
        var options = try reports("json", "csv")
        input.append("a", #"[{"n":1}]"#)
        try test.adaptOnce(options)
        input.replace("a", text)
        #expect(try test.adaptOnce(options) == 1 && test.hasSaid(cause), "\(test.said)")
        #expect(output.text("a") == "n\n1\n")
        options.skipsBadRecords = true
        #expect(try test.adaptOnce(options) == 0 && output.text("a") == "n\n2\n")
    }

    @Test(arguments: [
        ("csv", "n\n", ""), ("json", "[]", ""), ("csv", "", "it is empty"), ("json", "\n", "it is empty"),
        ("csv", "N,x\n2,3\n", #"line 2: none of the fields that --field names is among ["N", "x"]"#),
    ])
    func onlyAReportThatHasNoRowsEmptiesItsOutput(from: String, text: String, refusal: String) throws {
        output.append("a", "n\n1\n")
        input.append("a", text)
        let code = try test.adaptOnce(try reports(from, "csv", fields: ["n"]))
        #expect(refusal.isEmpty ? code == 0 : code == 1 && test.hasSaid(refusal), "\(test.said)")
        #expect(output.text("a") == (refusal.isEmpty ? "n\n" : "n\n1\n"))
    }

    @Test(arguments: ["null", "[]"])
    func nullIsNotAnEmptyReport(rows: String) throws {
        output.append("a", "n\n1\n")
        input.append("a", #"{"rows":\#(rows)}"#)
        let code = try test.adaptOnce(try reports("json", "csv", fields: ["n"], records: "rows"))
        #expect(rows == "[]" ? code == 0 : code == 1 && test.hasSaid("null in the field rows"), "\(test.said)")
        #expect(output.text("a") == (rows == "[]" ? "n\n" : "n\n1\n"))
    }

    @Test(arguments: [
        ("c,n\nab1,10\n123,20\n", #"n{c="ab1"} 10|n{c="123"} 20"#, "c has both numbers and texts"),
        ("c,n\n007,10\nab1,20\n", #"n{c="007"} 10|n{c="ab1"} 20"#, "c has both numbers and texts"),
        ("c,n\na,N/A\nb,2\n", #"n{c="b"} 2"#, "n is left out"),
        ("c,n\nh,1\nh,0\n", #"n{c="h"} 0"#, #"same series, such as n{c="h"}"#),
    ])
    func aColumnHasOneTypeAndEachRowItsSeries(text: String, series: String, warning: String) throws {
        input.append("a", text)
        #expect(try test.adaptOnce(try reports("csv", "prometheus")) == 0 && test.hasSaid(warning), "\(test.said)")
        #expect(output.lines("a").dropFirst().joined(separator: "|") == series)
    }

    @Test func aLabelThatBecomesANumberInALogIsReported() throws {
        let options = RecordAdapterOptions(input, output, try .formats("csv", "prometheus"))
        input.append("a.in", "c,n\nab1,10\nab1,11\n")
        try test.adaptOnce(options)
        #expect(test.said == [])
        input.append("a.in", "123,20\n")
        try test.adaptOnce(options)
        #expect(test.hasSaid("the field c was a label"))
    }

    @Test(arguments: [false, true])
    func seriesThatOutliveTheirInputAreReported(isReport: Bool) throws {
        input.append("a.in", "n\n1\n")
        let adapter = try test.start(
            RecordAdapterOptions(input, output, try .formats("csv", "prometheus"), isReport: isReport))
        #expect(test.run { output.lines("a.in").last == "n 1" })
        unlink(input.path + "/a.in")
        #expect(test.run { test.hasSaid("a.in is gone; its last series stay") })
        #expect(test.stop(adapter) == 0 && output.lines("a.in").last == "n 1")
    }

    @Test func otherOptionsConvertAgainAndTheSameDoNot() throws {
        input.append("a", "x,y\n1,2\n")
        try test.adaptOnce(try reports("csv", "csv", fields: ["y"]))
        let first = fileIdentity(output.path + "/a")
        try test.adaptOnce(try reports("csv", "csv", fields: ["y"]))
        #expect(fileIdentity(output.path + "/a") == first)
        try test.adaptOnce(try reports("csv", "json-array", fields: ["n=y:number", "x"]))
        #expect(output.text("a") == "[\n{\"n\":2,\"x\":\"1\"}\n]\n")
    }

    @Test func aChangeWithTheOldSizeAndTimeIsConverted() throws {
        let options = RecordAdapterOptions(input, output, .convert(command: "cat"))
        for text in ["one", "two"] {
            input.overwrite("a.in", text)
            utimensat(
                AT_FDCWD, input.path + "/a.in", [timespec](repeating: timespec(tv_sec: 9, tv_nsec: 0), count: 2), 0)
            test.run(for: .milliseconds(20))
            try test.adaptOnce(options)
            #expect(output.text("a.in") == text)
        }
    }

    @Test func checkpointsOfEarlierReleasesHold() throws {
        input.append("whole.in", "x\n")
        input.append("log.in", "1\n")
        for name in ["whole.in", "log.in"] {
            let file = try #require(FoundFile(path: "\(input.path)/\(name)", name: name))
            var checkpoint = Checkpoint(file: file.identity, offset: 2, headLength: 0, headChecksum: 0, name: name)
            checkpoint.modified = file.stamp.modified
            if name == "log.in" { checkpoint.tailChecksum = CRC32C.checksum(Array("1\n")) }
            try CheckpointFile(path: output.path + "/.coterie-adapter.checkpoints").save(checkpoint)
            input.append("log.in", name == "log.in" ? "2\n" : "")
            var options = RecordAdapterOptions(
                input, output, name == "log.in" ? try .formats("lines", "template:{}") : .convert(command: "cat"))
            options.watch = [file.path]
            try test.adaptOnce(options)
        }
        #expect(output.names() == ["log.in"] && output.text("log.in") == "2\n")
    }

    // MARK: - Logs that are rewritten

    @Test(arguments: [false, true])
    func oneChangedDigitInALogIsNoticed(isRunning: Bool) throws {
        let options = RecordAdapterOptions(input, output, try .formats("csv", "template:{id},{n}"))
        input.append("a.in", table(middle: 1))
        var adapter = try test.start(options)
        for middle in 2...3 {
            if !isRunning { test.stop(adapter) }
            let file = open(input.path + "/a.in", O_WRONLY | O_CLOEXEC)
            #expect(writeAll(file, Array(table(middle: middle))) == nil)
            close(file)
            if !isRunning { adapter = try test.start(options) }
            #expect(test.run { output.lines("a.in").contains("250,\(middle)") })
        }
        test.stop(adapter)
        #expect(output.lines("a.in").count == 1_500)
        #expect(test.said.count { $0.contains("--report") } == (isRunning ? 1 : 2))
    }

    @Test func seriesGoWithAReplacedFileAndStayAfterARotation() throws {
        let adapter = try test.start(RecordAdapterOptions(input, output, try .formats("csv", "prometheus")))
        func expect(_ series: String...) {
            #expect(test.run { output.lines("a.in").dropFirst() == series[...] }, "\(output.text("a.in"))")
        }
        input.append("a.in", "q,n\nmail,900\nsms,1\n")
        expect(#"n{q="mail"} 900"#, #"n{q="sms"} 1"#)
        input.replace("a.in", "q,n\nsms,2\n")
        expect(#"n{q="sms"} 2"#)
        input.overwrite("a.in", "")
        expect()
        input.append("a.in", "q,n\nfax,3\n")
        expect(#"n{q="fax"} 3"#)
        input.rename("a.in", "a.in.1")
        input.append("a.in", "q,n\nmail,4\n")
        expect(#"n{q="fax"} 3"#, #"n{q="mail"} 4"#)
        test.stop(adapter)
    }

    // MARK: - Fields and templates

    private static let orders = #"""
        {"version":2,"data":{"rows":[{"id":1,"customer":{"name":"Acme, Inc."},"total":12.50,"tags":["a"]},
        {"id":2,"customer":{"name":"The \"Best\"\nShop\\"},"total":7}]}}
        """#

    @Test(arguments: [false, true])
    func fieldsAreSelectedRenamedAndOrdered(isReport: Bool) throws {
        var options = try reports(
            "json", "csv", fields: ["total", "name=customer.name", "v=$.version", "tag=tags.0"], records: ".data.rows[]"
        )
        options.isReport = isReport
        input.append("a", AdapterReportTests.orders)
        #expect(try test.adaptOnce(options) == 0)
        #expect(output.text("a") == "total,name,v,tag\n12.50,\"Acme, Inc.\",2,a\n7,\"The \"\"Best\"\"\nShop\\\",2,\n")
        #expect(test.hasSaid("a record has no field tags.0"))
    }

    @Test func aWrongPathOrNumberIsNamed() throws {
        input.append("a", AdapterReportTests.orders)
        #expect(try test.adaptOnce(try reports("json", "csv", records: "rows")) == 1)
        #expect(test.hasSaid(#"no field rows among ["version", "data"]"#))
        #expect(
            try test.adaptOnce(try reports("json", "csv", fields: ["customer.name:number"], records: "data.rows")) == 1)
        #expect(test.hasSaid("record 1 of data.rows: the field customer.name is not a plain number"))
        input.replace("a", #"{"rows":[{"n":1}]}"#)
        #expect(try test.adaptOnce(try reports("json", "csv")) == 0 && test.hasSaid("use --records"))
    }

    @Test func aDocumentMayBeLargerThanARecordOrEmpty() throws {
        var options = try reports("json", "csv", fields: ["n"], records: "rows")
        options.recordLimit = 1_000
        let rows = (0..<200).map { #"{"n":\#($0),"pad":"\#(String(repeating: "x", count: 500))"}"# }
        input.append("large", #"{"rows":[\#(rows.joined(separator: ","))]}"#)
        input.append("empty", #"{"rows":[]}"#)
        #expect(try test.adaptOnce(options) == 0)
        #expect(output.lines("large") == ["n"] + (0..<200).map { "\($0)" } && output.text("empty") == "n\n")
    }

    @Test(arguments: [
        ("{id},{customer.name%}", "csv"), (#"{id};"{customer.name%}""#, "csv"),
        (#"{{"id":{id},"name":{customer.name%}}}"#, "json"), (#"{{"id":{id},"name":"{customer.name%}"}}"#, "json"),
    ])
    func templatesEscapeOrWarn(template: String, format: String) throws {
        input.append("a", AdapterReportTests.orders)
        func convert(_ escape: String) throws {
            try test.adaptOnce(
                try reports("json", "template:" + template.replacing("%", with: escape), records: "data.rows"))
        }
        try convert(":" + format)
        #expect(test.said == [])
        let read =
            format == "csv"
            ? "[r[1] for r in csv.reader(f, delimiter='\(template.contains(";") ? ";" : ",")', strict=True)]"
            : "[json.loads(l)['name'] for l in f]"
        let script = "import csv, json, sys; f = open(sys.argv[1], newline=''); print(json.dumps(\(read)))"
        #expect(
            try test.output(of: ["python3", "-c", script, output.path + "/a"])
                == #"["Acme, Inc.", "The \"Best\"\nShop\\"]"# + "\n")
        try convert("")
        #expect(test.said.count == 1 && test.hasSaid("{customer.name:\(format)}"))
    }
}
