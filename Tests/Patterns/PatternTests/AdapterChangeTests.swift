import Glibc
import Model
import Testing

@testable import Adapter
@testable import PatternKit

@Suite("An adapter that restarts with other options")
struct AdapterChangeTests {
    private let input = TestDirectory()
    private let output = TestDirectory()

    /// `text` has the output's form or a filter, and then fields, `;` as the delimiter, `latin1` or `report`.
    private func options(_ text: String) throws -> RecordAdapterOptions {
        let words: [String] = text.split(separator: " ").map(String.init)
        let isFilter: Bool = words[0] == "sed"
        var options = RecordAdapterOptions(
            input, output, isFilter ? .filter(command: text) : try .formats("logfmt", words[0]))
        for word in words.dropFirst() where !isFilter {
            switch word {
            case ";": options.outDelimiter = UInt8(ascii: ";")
            case "latin1": options.reading.encoding = .windows1252
            case "report": options.isReport = true
            default: options.shape.fields.append(try RecordShape.Field(text: word))
            }
        }
        return options
    }

    /// Converts one record with `old` and another with `new`. Returns the output as it was between them.
    private func change(_ test: TestLoop, _ old: String, _ new: String, isUpgrade: Bool) throws -> [String] {
        input.append("a.in", "id=1 who=x\n")
        #expect(try test.adaptOnce(options(old)) == 0)
        let earlier: [String] = output.lines("a.in")
        // Earlier releases leave the same files, except for this one.
        if isUpgrade { unlink(output.path + "/.coterie-adapter.layouts") }
        input.append("a.in", "id=2 who=y\n")
        #expect(try test.adaptOnce(options(new)) == 0)
        return earlier
    }

    @Test(
        arguments: [
            ["csv id name=who", "csv id person=who", "id,person", "2,y"],
            ["csv id", "csv id who", "id,who", "2,y"],
            ["csv id who", "csv id", "id", "2"],
            ["csv id who", "csv who id", "who,id", "y,2"],
            ["csv", "csv ;", "id;who", "2;y"],
            ["csv", "json", #"{"id":"2","who":"y"}"#],
            ["json", "csv", "id,who", "2,y"],
            ["logfmt", "csv", "id,who", "2,y"],
            ["json", "logfmt", "id=2 who=y"],
            ["csv", "prometheus", "# TYPE id gauge", #"id{who="y"} 2"#],
            ["prometheus", "csv", "id,who", "2,y"],
            ["template:{id},{who}", "template:{id};{who}", "2;y"],
            ["csv", "csv report", "id,who", "1,x", "2,y"],
            ["csv report", "csv", "id,who", "1,x", "2,y"],
        ], [false, true])
    func anotherLayoutBeginsANewOutput(_ row: [String], isUpgrade: Bool) throws {
        let test = try TestLoop()
        let earlier: [String] = try change(test, row[0], row[1], isUpgrade: isUpgrade)
        #expect(output.lines("a.in") == Array(row[2...]))
        #expect(!earlier.isEmpty && output.lines("a.in.old-1") == earlier)
        #expect(test.hasSaid("the earlier output is \(output.path)/a.in.old-1"))
        input.append("a.in", "id=3 who=z\n")
        try test.adaptOnce(options(row[1]))
        #expect(!output.names().contains("a.in.old-2"))
    }

    @Test(arguments: [
        ["csv id", "csv", "id,who", "2,y"],
        ["csv", "csv latin1", "id,who", "2,y"],
        ["template:{id},{who}", "template:{who},{id}", "y,2"],
        ["prometheus id", "prometheus n=id", "# TYPE n gauge", "n 2"],
        ["sed -u s/id/a/", "sed -u s/id/b/", "b=2 who=y"],
    ])
    func aChangeThatTheContentDoesNotShowIsNoticed(_ row: [String]) throws {
        try anotherLayoutBeginsANewOutput(row, isUpgrade: false)
    }

    @Test(
        arguments: [
            ["csv"], ["csv ;"], ["csv who id"], ["json"], ["logfmt"], ["prometheus"], ["template:<{id}|{who}>"],
            ["sed -u s/id/a/"], ["json id", "json who"], ["csv a=id", "csv a=who latin1"], ["csv", "csv id who"],
        ], [false, true])
    func theSameLayoutContinuesItsOutput(_ row: [String], isUpgrade: Bool) throws {
        let earlier: [String] = try change(try TestLoop(), row[0], row[row.count - 1], isUpgrade: isUpgrade)
        #expect(!earlier.isEmpty && Array(output.lines("a.in").dropLast()) == earlier)
        #expect(!output.names().contains("a.in.old-1"))
    }

    @Test(arguments: ["/*.ni", "/typo/*.in"], [false, true])
    func aCorrectedWatchRepeatsNothing(_ typo: String, isRewritten: Bool) throws {
        let test = try TestLoop()
        var options: RecordAdapterOptions = try options("csv id")
        for (id, pattern) in ["/*.in", typo, typo, "/*.in"].enumerated() {
            if isRewritten && id == 1 { input.overwrite("a.in", "") }
            input.append("a.in", "id=\(id)\n")
            options.watch = [input.path + pattern]
            #expect(try test.adaptOnce(options) == 0)
        }
        #expect(output.lines("a.in") == ["id", "0", "1", "2", "3"])
        #expect(test.hasSaid("rewritten or replaced") == isRewritten)
    }

    @Test(arguments: ["logfmt", "json"]) func aCorrectedFormatConvertsWhatWasSkipped(_ first: String) throws {
        let test = try TestLoop()
        var options: RecordAdapterOptions = try options("csv id")
        for (id, from) in [first, "json", "json", "logfmt", "json", "logfmt"].enumerated() {
            input.append("a.in", "id=\(id)\n")
            options.work = try .formats(from, "csv")
            #expect(try test.adaptOnce(options) == 0)
        }
        #expect(output.lines("a.in") == ["id", "0", "1", "2", "3", "4", "5"])
        #expect(!test.hasSaid("rewritten or replaced"))
    }

    @Test func onlyOtherOptionsReadTheLastSkippedRecordsAgain() throws {
        input.append("a.in", "id=0\n{\"id\":1}\nid=2\n")
        for (from, isTold) in [("json", true), ("json", false), ("logfmt", true), ("lines", false)] {
            let test = try TestLoop()
            #expect(try test.adaptOnce(RecordAdapterOptions(input, output, .formats(from, "logfmt"))) == 0)
            #expect(test.hasSaid("skipped") == isTold)
        }
        #expect(output.lines("a.in") == ["id=1", "id=2"])
    }

    @Test func aReportIsConvertedAgain() throws {
        input.append("a.in", "id=1 who=x\n")
        for text in ["csv report id", "csv report ; person=who id"] { try TestLoop().adaptOnce(options(text)) }
        #expect(output.lines("a.in") == ["person;id", "x;1"] && !output.names().contains("a.in.old-1"))
    }

    @Test func eachChangeKeepsItsOutputWithoutWhatACrashLeft() throws {
        let test = try TestLoop()
        _ = try change(test, "csv id", "csv who", isUpgrade: false)
        input.append("a.in", "id=3 who=z\n")
        output.append("a.in", "z\n")
        try test.adaptOnce(options("csv id"))
        #expect(
            ["a.in.old-1", "a.in.old-2", "a.in"].flatMap { output.lines($0) } == ["id", "1", "who", "y", "id", "3"])
    }
}
