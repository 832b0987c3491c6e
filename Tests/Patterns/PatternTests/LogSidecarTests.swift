import EventLoop
import Glibc
import Model
import Testing
import Wire

@testable import PatternKit
@testable import Sidecar

@Suite("Log sidecar", .serialized)
struct LogSidecarTests {
    private let logs = TestDirectory()
    private let spool = TestDirectory()

    private func options(_ target: String) throws -> LogSidecarOptions {
        var options = LogSidecarOptions(targets: [try LogTarget(text: target)])
        options.logsDirectory = logs.path
        options.ownContainer = "sidecar"
        options.pod = "pod-0"
        options.spool = spool.path
        options.grace = .seconds(3)
        return options
    }

    private func line(_ text: String, _ tag: String = "F", stream: String = "stdout") -> String {
        "2026-01-02T03:04:05.123456789Z \(stream) \(tag) \(text)\n"
    }

    private func messages(_ lines: [String]) -> [String] {
        lines.map { (try? JSONValue(parsing: $0))?["message"]?.stringValue ?? "unreadable: \($0)" }
    }

    private func stop(_ test: TestLoop, _ sidecar: LogSidecar) {
        var stopped = false
        sidecar.stop { stopped = true }
        #expect(test.run { stopped })
    }

    @Test func recordsCarryTheirOriginAndPartsAreJoined() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        logs.append("app.log", line("first") + line("sec", "P") + line("err", stream: "stderr") + line("ond"))
        logs.append("sidecar.log", line("own"))
        let sidecar = LogSidecar(loop: test.loop, options: try options("tcp://\(server.address)"), report: test.report)
        try sidecar.start()
        #expect(test.run { server.lines.count == 3 })
        #expect(
            server.lines[0]
                == #"{"time":"2026-01-02T03:04:05.123456789Z","pod":"pod-0","container":"app","stream":"stdout","message":"first"}"#
        )
        #expect(messages(server.lines) == ["first", "err", "second"])
        stop(test, sidecar)
    }

    @Test(arguments: ["plain.tx", "typo/plain.txt"]) func correctedOptionsRepeatNothing(_ typo: String) throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        var options = try options("tcp://\(server.address)")
        for (round, (container, file)) in [("app", "plain.txt"), ("ap", typo), ("app", "plain.txt")].enumerated() {
            logs.append("app.log", line("c\(round)"))
            logs.append("plain.txt", "f\(round)\n")
            (options.containers, options.files) = ([container], ["\(logs.path)/\(file)"])
            let sidecar = LogSidecar(loop: test.loop, options: options, report: test.report)
            try sidecar.start()
            stop(test, sidecar)
        }
        #expect(test.run { server.lines.count >= 6 })
        #expect(messages(server.lines).sorted() == ["c0", "c1", "c2", "f0", "f1", "f2"])
        #expect(!test.hasSaid("moved or compressed"))
    }

    @Test func aTracebackIsOneRecordAcrossARotationAndAnOutage() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        var options = try options("tcp://\(server.address)")
        options.multiline = "^(INFO|ERROR) "
        logs.append("app.log.1", line("ERROR failed", stream: "stderr") + line("Traceback:", stream: "stderr"))
        logs.append("app.log", line("INFO one") + line("KeyError: 1", stream: "stderr") + line("INFO two"))
        server.down()
        let sidecar = LogSidecar(loop: test.loop, options: options, report: test.report)
        try sidecar.start()
        try server.up()
        #expect(test.run { server.lines.count == 3 }, "\(server.lines)")
        logs.append("app.log", line("INFO last") + line("  more"))
        stop(test, sidecar)
        let again = LogSidecar(loop: test.loop, options: options, report: test.report)
        try again.start()
        stop(test, again)
        #expect(test.run { server.lines.count == 4 })
        #expect(
            messages(server.lines) == [
                "INFO one", "ERROR failed\nTraceback:\nKeyError: 1", "INFO two", "INFO last\n  more",
            ])
    }

    @Test func rotationAndRestartsLoseAndRepeatNothingOverTCP() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        var written = 0
        for round in 0..<4 {
            let sidecar = LogSidecar(
                loop: test.loop, options: try options("tcp://\(server.address)"), report: test.report)
            try sidecar.start()
            for _ in 0..<3 {
                for _ in 0..<100 {
                    logs.append("app.log", line("m\(written)"))
                    written += 1
                }
                test.run(for: .milliseconds(5))
            }
            for age in stride(from: round, to: 0, by: -1) { logs.rename("app.log.\(age)", "app.log.\(age + 1)") }
            logs.rename("app.log", "app.log.1")
            for _ in 0..<50 {
                logs.append("app.log", line("m\(written)"))
                written += 1
            }
            stop(test, sidecar)
        }
        #expect(test.run { server.lines.count >= written })
        #expect(messages(server.lines) == (0..<written).map { "m\($0)" })
    }

    @Test(arguments: ["app.log.1", "app.log-20261217", "app-2026-12-17.log"], [false, true])
    func rotationDuringARestartLosesNothing(name: String, copies: Bool) throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        let files = TestDirectory()
        var options = try options("tcp://\(server.address)")
        options.files = ["\(files.path)/app.log"]
        files.append("app.log.bak", "not a rotation\n")
        var written = 0
        func write() {
            files.append("app.log", (written..<written + 10).map { "m\($0)\n" }.joined())
            written += 10
        }
        func ship() throws {
            let sidecar = LogSidecar(loop: test.loop, options: options, report: test.report)
            try sidecar.start()
            stop(test, sidecar)
        }
        write()
        try ship()
        write()
        if copies {
            files.append(name, files.text("app.log"))
            truncate(files.path + "/app.log", 0)
        } else {
            files.rename("app.log", name)
        }
        write()
        try ship()
        try ship()
        #expect(test.run { server.lines.count >= written })
        #expect(messages(server.lines) == (0..<written).map { "m\($0)" })
        #expect(test.said == [])
    }

    @Test func rotationsDuringAnOutageAndARestartLoseNothing() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        server.down()
        let files = TestDirectory()
        var options = try options("tcp://\(server.address)")
        options.files = ["\(files.path)/app.log"]
        var hurried = options
        hurried.grace = .zero
        files.append("app.log", "1\n")
        let first = LogSidecar(loop: test.loop, options: hurried, report: test.report)
        try first.start()
        stop(test, first)
        files.rename("app.log", "app.log-20261217")
        files.append("app.log-20261218", "2\n")
        files.append("app.log-20261218.gz", "compressed\n")
        try server.up()
        let second = LogSidecar(loop: test.loop, options: options, report: test.report)
        try second.start()
        files.append("app.log", "3\n")
        stop(test, second)
        #expect(test.run { server.lines.count >= 3 })
        #expect(messages(server.lines) == ["1", "2", "3"])
    }

    @Test func anUnreadableFileIsReportedOnce() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        logs.append("app.log", line("hidden"))
        chmod(logs.path + "/app.log", 0)
        try withoutRoot([logs, spool]) {
            let sidecar = LogSidecar(
                loop: test.loop, options: try options("tcp://\(server.address)"), report: test.report)
            try sidecar.start()
            stop(test, sidecar)
        }
        #expect(test.said.count == 1 && test.said[0].contains("app.log: Permission denied"), "\(test.said)")
    }

    @Test func aTargetThatWasDownGetsAllOnceOverHTTP() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        var bodies: [UInt8] = []
        var buffer: [UInt8] = []
        var refusals = 2
        server.onBytes = { stream, bytes in
            buffer += bytes
            // Requests come one at a time, each with a body after its head.
            guard let head = try? HTTPHead.cut(buffer, limit: 65_536), let length = try? head.0.contentLength(),
                buffer.count >= head.1 + length
            else { return }
            let body = Array(buffer[head.1..<head.1 + length])
            buffer = []
            #expect(head.0.startLine == "POST /ingest?x=1 HTTP/1.1")
            if refusals > 0 {
                refusals -= 1
                stream.write(Array("HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n"))
            } else {
                bodies += body
                stream.write(Array("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"))
            }
        }
        logs.append("app.log", (0..<500).map { line("m\($0)") }.joined())
        server.down()
        let sidecar = LogSidecar(
            loop: test.loop, options: try options("http://\(server.address)/ingest?x=1"), report: test.report)
        try sidecar.start()
        #expect(test.run { test.said.contains { $0.contains("reading waits") } })
        buffer = []
        try server.up()
        #expect(test.run { bodies.split(separator: 10).count >= 500 }, "\(test.said)")
        #expect(
            messages(bodies.split(separator: 10).map { String(decoding: $0, as: UTF8.self) })
                == (0..<500).map { "m\($0)" })
        stop(test, sidecar)
    }

    @Test func syslogIsCountedAndPlainFilesAreFollowed() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        let files = TestDirectory()
        files.append("access.txt", "GET /\n")
        var options = try options("syslog+tcp://\(server.address)")
        options.files = ["\(files.path)/*.txt"]
        let sidecar = LogSidecar(loop: test.loop, options: options, report: test.report)
        try sidecar.start()
        #expect(test.run { server.received.count > 20 })
        files.append("access.txt", "unfinished")
        stop(test, sidecar)
        #expect(test.run { String(decoding: server.received, as: UTF8.self).hasSuffix("unfinished") })
        var rest = server.received[...]
        var texts: [String] = []
        while let space = rest.firstIndex(of: 32), let count = Int(String(decoding: rest[..<space], as: UTF8.self)) {
            texts.append(String(decoding: rest[(space + 1)...].prefix(count), as: UTF8.self))
            rest = rest[(space + 1)...].dropFirst(count)
        }
        #expect(rest.isEmpty)
        #expect(texts.count == 2)
        #expect(texts.allSatisfy { $0.hasPrefix("<14>1 20") && $0.contains(" pod-0 access.txt - file - ") })
    }
}
