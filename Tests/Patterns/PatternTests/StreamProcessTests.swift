import EventLoop
import Glibc
import Model
import PatternKit
import Testing

/// A real child, and all that it has reported.
private final class Driven {
    let test: TestLoop
    let child: StreamProcess
    var ids: [UInt64] = []
    var answers: [[UInt8]] = []
    var errors: [UInt8] = []
    var stalls: [CoterieError] = []
    var exit: StreamProcess.Exit?

    var texts: [String] { answers.map { String(decoding: $0, as: UTF8.self) } }

    init(_ script: String, _ framing: StreamProcess.Framing = .lines, sizeLimit: Int = 64 << 20) throws {
        test = try TestLoop()
        let environment: [String] = ChildProcess.currentEnvironment.filter { !$0.hasPrefix("PYTHONUNBUFFERED=") }
        var options = ChildProcess.Options(program: "/bin/sh", arguments: ["-c", script], environment: environment)
        options.error = .pipe
        child = try StreamProcess(
            loop: test.loop, options: options, framing: framing, sizeLimit: sizeLimit, timeout: .milliseconds(200))
        child.onAnswer = { [unowned self] id, bytes in
            ids.append(id)
            answers.append(bytes)
        }
        child.onStandardError = { [unowned self] in errors += $0 }
        child.onStall = { [unowned self] in stalls.append($0) }
        child.onExit = { [unowned self] in exit = $0 }
    }

    deinit {
        child.kill()
        test.loop.close()
    }

    func send(_ texts: String...) throws {
        for (index, text) in texts.enumerated() { try child.send(UInt64(index), Array(text.utf8)) }
    }

    func wait(until condition: @escaping () -> Bool) throws {
        try #require(test.run(within: .seconds(60), until: condition))
    }

    func end() throws -> StreamProcess.Exit {
        try wait { self.exit != nil }
        return try #require(exit)
    }
}

@Suite struct StreamProcessTests {
    @Test func linesAreAnsweredInOrder() throws {
        let run = try Driven("echo ready >&2; exec sed -u 's/^/>/'")
        try run.send("", "a\nb\n", "no newline", "", "\n", "c\r\n")
        try run.wait { run.ids.count == 6 }
        #expect(run.texts == ["", ">a\n>b\n", ">no newline\n", "", ">\n", ">c\r\n"])
        #expect(run.ids == [0, 1, 2, 3, 4, 5])
        run.child.closeInput()
        let exit = try run.end()
        #expect(exit.status == .exited(0) && exit.unanswered.isEmpty && exit.fault == nil)
        #expect(run.errors == Array("ready\n".utf8))
        #expect(throws: CoterieError.self) { try run.send("late") }
    }

    @Test(arguments: [StreamProcess.Framing.lines, .frames])
    func aFastSenderIsHeldBack(framing: StreamProcess.Framing) throws {
        let run = try Driven("exec cat", framing)
        var generator = SeededGenerator(seed: 1)
        let requests: [[UInt8]] = (0..<20_000).map { index in
            let count: Int = index % 4_000 == 7 ? 1_500_000 : Int.random(in: 0...200, using: &generator)
            return [UInt8](repeating: UInt8(truncatingIfNeeded: count == 1_500_000 ? 65 : index), count: count) + [10]
        }
        var (next, pauses) = (0, 0)
        func pump() {
            while next < requests.count {
                guard !run.child.isCongested else { return pauses += 1 }
                #expect(throws: Never.self) { try run.child.send(UInt64(next), requests[next]) }
                next += 1
            }
            run.child.closeInput()
        }
        run.child.onDrain = pump
        pump()
        #expect(try run.end().unanswered.isEmpty)
        let isSame: Bool = run.answers == requests && run.ids == Array(0..<20_000)
        #expect(isSame)
        #expect(pauses >= 5)
    }

    @Test func framesMayArriveByteByByte() throws {
        let run = try Driven("exec dd bs=1 2>/dev/null", .frames)
        try run.send("", "a\n\0b", String(repeating: "x", count: 300), "")
        try run.wait { run.ids.count == 4 }
        #expect(run.texts == ["", "a\n\0b", String(repeating: "x", count: 300), ""])
    }

    @Test func aCrashNamesTheUnansweredRequests() throws {
        let run = try Driven("read a; echo $a; read b; printf half; echo oops >&2; exit 3")
        try run.send("one", "two", "three")
        let exit = try run.end()
        #expect(run.texts == ["one\n"])
        #expect(exit.status == .exited(3) && exit.unanswered == [1, 2] && exit.fault == nil)
        #expect(run.errors == Array("oops\n".utf8))
    }

    @Test func theLastAnswerMayLackItsNewline() throws {
        let run = try Driven("read a; printf $a")
        try run.send("one")
        #expect(try run.end().unanswered.isEmpty)
        #expect(run.texts == ["one\n"])
    }

    @Test func killingInACallbackLosesNoRequest() throws {
        let run = try Driven("exec cat")
        run.child.onAnswer = { id, _ in
            run.ids.append(id)
            run.child.kill()
        }
        try run.send("a", "b", "c")
        let exit = try run.end()
        #expect(run.ids == [0] && exit.unanswered == [1, 2] && exit.status == .signaled(SIGKILL))
    }

    @Test(arguments: [
        ("read a; printf 'a\\nextra\\n'; exec cat", "answers no request: \"extra\\n\""),
        ("echo Loading; exec sleep 100", "answers no request: \"Loading\\n\""),
        ("read a; head -c 5000 /dev/zero; exec cat", "exceeds the limit of 1000 bytes"),
        ("exec sleep 100 >&-", "closed its standard output"),
    ])
    func breakingTheProtocolIsAFault(script: String, message: String) throws {
        let run = try Driven(script, sizeLimit: 1_000)
        try run.send("a")
        let exit = try run.end()
        #expect(exit.fault?.message.contains(message) == true, "\(String(describing: exit.fault))")
        #expect(run.ids.isEmpty && exit.unanswered == [0])
    }

    @Test func anAnswerInPiecesMayExceedTheLimitOfAFrame() throws {
        let answers = #"\200\0\0\3abc\200\0\0\2de\0\0\0\1f\0\0\0\1g"#
        let run = try Driven("head -c 10 >/dev/null; printf '\(answers)'; exec cat", .frames, sizeLimit: 3)
        run.child.onPiece = { [unowned run] in run.answers.append($0) }
        try run.send("a", "b")
        try run.wait { run.ids.count == 2 }
        #expect(run.texts == ["abc", "de", "f", "g"] && run.ids == [0, 1])
    }

    @Test func framesHaveALimit() throws {
        let run = try Driven("head -c 5 >/dev/null; echo hello; exec cat", .frames, sizeLimit: 1_000)
        #expect(throws: CoterieError.self) { try run.child.send(9, [UInt8](repeating: 0, count: 1_001)) }
        try run.send("a")
        let exit = try run.end()
        #expect(exit.fault?.message.contains("1751477356 bytes, \"hell\"") == true)
        #expect(exit.unanswered == [0])
    }

    @Test func aMissingProgramIsNamed() throws {
        let test = try TestLoop()
        defer { test.loop.close() }
        let error = #expect(throws: CoterieError.self) {
            try StreamProcess(loop: test.loop, options: .init(program: "/no/such"), framing: .lines)
        }
        #expect(error?.message.hasPrefix("cannot run /no/such") == true)
    }

    @Test(arguments: [
        "sed s/x/y/", "cat | tr x y | cat", "python3 -c 'import sys\nfor line in sys.stdin: print(line.strip())'",
        "python3 -c 'import os, select\nwhile select.select([0], [], []) and os.read(0, 9): pass\nprint(\"a\")'",
    ])
    func bufferingIsDiagnosed(script: String) throws {
        let run = try Driven(script)
        try run.send("a")
        try run.wait { !run.stalls.isEmpty }
        #expect(run.stalls[0].hint?.contains("python3 -u") == true && run.ids.isEmpty)
        run.child.closeInput()
        #expect(try run.end().unanswered.isEmpty)
        #expect(run.texts == ["a\n"] && run.stalls.count == 1)
    }

    @Test(arguments: [
        "sleep 0.6; exec cat", "read a; sleep 0.6; echo $a", "cat | { read a; sleep 0.6; echo $a; }",
        "cat | { read a; timeout --foreground 0.6 sh -c 'while :; do :; done'; echo $a; }",
        "python3 -uc 'import os, threading, time\nos.read(0, 9)\n"
            + "threading.Thread(target=os.read, args=(0, 9), daemon=True).start()\n"
            + "time.sleep(0.6)\nos.write(1, b\"a\\n\")'",
    ])
    func slownessIsNotDiagnosed(script: String) throws {
        let run = try Driven(script)
        try run.send("a")
        try run.wait { run.texts == ["a\n"] }
        #expect(run.stalls.isEmpty)
    }
}
