// `--filter` with commands that drop records, add records or fail.
import Model
import Testing

@testable import Adapter

@Suite("Adapter filters", .serialized)
struct AdapterFilterTests {
    private let input = TestDirectory()
    private let output = TestDirectory()
    private let test: TestLoop

    init() throws { test = try TestLoop() }

    private func options(_ command: String) -> RecordAdapterOptions {
        RecordAdapterOptions(input, output, .filter(command: command))
    }

    private func failing(with code: Int) -> RecordAdapterOptions {
        options("while read -r l; do case $l in bad*) exit \(code);; esac; echo \"$l\"; done")
    }

    @Test(arguments: [("grep --line-buffered -v drop", 1), ("sed -u '/drop/d; p'", 2), ("sed /drop/d", 1)])
    func filesAreNeverMixed(command: String, copies: Int) throws {
        for i in 0..<12 { input.append("\(i).in", "drop\n" + (i == 0 ? "" : "keep \(i)\n")) }
        #expect(try test.adaptOnce(options(command)) == 0, "\(test.said)")
        for i in 0..<12 {
            #expect(output.lines("\(i).in") == Array(repeating: "keep \(i)", count: i == 0 ? 0 : copies))
        }
    }

    @Test func linesThatComeLateStayWithTheirFile() throws {
        let adapter = try test.start(options("while read -r l; do echo \"$l\"; sleep 0.2; echo \"$l again\"; done"))
        for name in ["a", "b"] {
            input.append("\(name).in", "\(name)\n")
            #expect(test.run { !output.text("\(name).in").isEmpty })
        }
        test.stop(adapter)
        try test.adaptOnce(options("cat"))
        #expect(output.text("a.in") == "a\na again\n" && output.text("b.in") == "b\nb again\n")
    }

    @Test func aFilterThatAnswersEachLineKeepsItsState() throws {
        let adapter = try test.start(options("n=0; while read -r l; do n=$((n+1)); echo $n; done"))
        for count in 1...3 {
            input.append("a.in", "x\n")
            #expect(test.run { output.lines("a.in").count == count })
        }
        #expect(test.stop(adapter) == 0 && output.lines("a.in") == ["1", "2", "3"])
    }

    @Test(arguments: [0, 3])
    func aRecordThatKeepsFailingIsSetAside(code: Int) throws {
        input.append("a.in", "bad 1\none\ntwo\nbad 4\nthree\nbad 6\n")
        input.append("b.in", "other\n")
        let adapter = try test.start(failing(with: code))
        #expect(test.run(within: .seconds(60)) { output.lines(".a.in.failed").count == 3 }, "\(test.said)")
        #expect(test.stop(adapter) == 0)
        #expect(output.lines("a.in") == ["one", "two", "three"] && output.lines("b.in") == ["other"])
        #expect(
            output.lines(".a.in.failed") == ["bad 1", "bad 4", "bad 6"] && test.hasSaid("a.in:4: the filter keeps"))
    }

    @Test func ifEveryRecordFailsNothingAdvances() throws {
        input.append("a.in", "bad 1\nbad 2\nbad 3\n")
        #expect(try test.adaptOnce(failing(with: 1)) == 1 && test.hasSaid("this file does not advance"))
        #expect(output.text(".a.in.failed") == "")
        #expect(try test.adaptOnce(options("cat")) == 0 && output.text("a.in") == "bad 1\nbad 2\nbad 3\n")
    }

    @Test func aNewFormatIsNotSetAsideWithoutEnd() throws {
        input.append("a.in", "good\n" + (0..<50).map { "bad \($0)\n" }.joined())
        #expect(try test.adaptOnce(failing(with: 1)) == 1 && output.lines(".a.in.failed").count == 10)
    }

    @Test func grepIsRecognizedOnlyAtTheEnd() {
        for command in ["grep -E 'a|b'", "cut -f1 | stdbuf -oL /bin/grep \"x;\"", #"LC_ALL=C grep a\|b"#] {
            #expect(FilterProcess.endsWithGrep(command))
        }
        for command in ["grep x | python3 f.py", "echo 'a | grep'", ""] {
            #expect(!FilterProcess.endsWithGrep(command))
        }
    }
}
