// The log sidecar against an HTTP server from Python's library, with and without TLS.
import EventLoop
import Glibc
import Model
import Security
import Testing
import Wire

@testable import PatternKit
@testable import Sidecar

@Suite("Log sidecar over HTTP", .serialized)
struct HTTPLogSinkTests {
    private let logs = TestDirectory()
    private let spool = TestDirectory()

    /// Appends the bodies that it accepts to the file `accepted`. `rule` is the body of `answer(headers, body)`, which
    /// returns a status, and may set `extra` headers.
    private final class Server {
        let directory = TestDirectory()
        private(set) var port = 0
        private var child: ChildCommand?

        init(_ test: TestLoop, tls: Bool = false, rule: String) throws {
            try directory.makeCertificate()
            let script = """
                import http.server, os, ssl, time
                os.chdir('\(directory.path)')
                extra, times = {}, []
                def answer(headers, body):
                    \(rule)
                class Handler(http.server.BaseHTTPRequestHandler):
                    protocol_version = 'HTTP/1.1'
                    disable_nagle_algorithm = True
                    def log_message(self, *a): pass
                    def do_POST(self):
                        body = self.rfile.read(int(self.headers['Content-Length']))
                        times.append(time.monotonic())
                        status = answer(self.headers, body) if self.path == '/v1/logs' else 404
                        if status == 200:
                            with open('accepted', 'ab') as f: f.write(body)
                        self.send_response(status)
                        for name, value in {**extra, 'Content-Length': '2'}.items(): self.send_header(name, value)
                        self.end_headers()
                        self.wfile.write(b'{}')
                server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Handler)
                if \(tls ? "True" : "False"):
                    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                    context.maximum_version = ssl.TLSVersion.TLSv1_2
                    context.load_cert_chain('tls.crt', 'tls.key')
                    server.socket = context.wrap_socket(server.socket, server_side=True)
                with open('port', 'w') as f: print(server.server_port, file=f)
                server.serve_forever()
                """
            child = try ChildCommand(loop: test.loop, words: ["/usr/bin/python3", "-c", script], output: .null) { _ in }
            let listens = test.run(within: .seconds(60)) { [directory] in directory.text("port").hasSuffix("\n") }
            try #require(listens)
            port = Int(directory.lines("port")[0]) ?? 0
        }

        var accepted: [JSONValue] { directory.lines("accepted").compactMap { try? JSONValue(parsing: $0) } }
        var messages: [String] { accepted.compactMap { $0["message"]?.stringValue } }

        deinit {
            child?.kill()
            child?.forget()
        }
    }

    private func start(
        _ test: TestLoop, _ target: String, lines: [String],
        _ change: (inout LogSidecarOptions) throws -> Void = { _ in }
    ) throws -> LogSidecar {
        logs.append("app.log", lines.map { "2026-01-02T03:04:05.123456789Z stdout F \($0)\n" }.joined())
        var options = LogSidecarOptions(targets: [try LogTarget(text: target)])
        (options.logsDirectory, options.pod, options.spool, options.grace) = (logs.path, "pod-0", spool.path, .zero)
        options.attributes = [:]
        try change(&options)
        let sidecar = LogSidecar(loop: test.loop, options: options, report: test.report)
        try sidecar.start()
        return sidecar
    }

    private func stop(_ test: TestLoop, _ sidecar: LogSidecar) {
        var stopped = false
        sidecar.stop { stopped = true }
        #expect(test.run { stopped })
    }

    @Test func otlpOverHTTPSWaitsForTheRightToken() throws {
        let test = try TestLoop()
        let server = try Server(
            test, tls: true,
            rule:
                "return 200 if (headers['Authorization'], headers['Content-Type']) == ('Bearer new', 'application/json') else 401"
        )
        spool.append("headers", "Authorization: Bearer old\n")
        let sidecar = try start(test, "otlp+https://127.0.0.1:\(server.port)", lines: ["a\t\"é\"", "b"]) {
            $0.tls.authorities = server.directory.path + "/tls.crt"
            $0.headerFile = spool.path + "/headers"
            $0.attributes = ["service.name": "shop"]
        }
        defer { stop(test, sidecar) }
        #expect(test.run { test.said.contains { $0.contains("401") && $0.contains("--header") } }, "\(test.said)")
        spool.append("new", "Authorization: Bearer new\r\n")
        spool.rename("new", "headers")
        try #require(test.run { !server.accepted.isEmpty }, "\(test.said)")
        func attribute(_ key: String, _ value: String) -> JSONValue {
            ["key": .string(key), "value": ["stringValue": .string(value)]]
        }
        let records: [JSONValue] = ["a\t\"é\"", "b"].map { (text: String) in
            [
                "timeUnixNano": "1767323045123456789", "body": ["stringValue": .string(text)],
                "attributes": [attribute("log.iostream", "stdout")],
            ]
        }
        let resource = [
            attribute("k8s.container.name", "app"), attribute("k8s.pod.name", "pod-0"),
            attribute("service.name", "shop"),
        ]
        let scope: JSONValue = ["scope": ["name": "coterie"], "logRecords": .array(records)]
        let expected: JSONValue = [
            "resourceLogs": [["resource": ["attributes": .array(resource)], "scopeLogs": [scope]]]
        ]
        #expect(server.accepted == [expected])
    }

    @Test(arguments: [(false, "self-signed"), (true, "mismatch")])
    func aServerThatIsNotTrustedGetsNothing(knowsAuthority: Bool, cause: String) throws {
        let test = try TestLoop()
        let server = try Server(test, tls: true, rule: "return 200")
        let sidecar = try start(test, "https://127.0.0.1:\(server.port)/v1/logs", lines: ["secret"]) {
            guard knowsAuthority else { return }
            $0.tls.authorities = server.directory.path + "/tls.crt"
            $0.tls.serverName = "other.example.test"
        }
        defer { stop(test, sidecar) }
        #expect(test.run { test.said.contains { $0.contains(cause) } }, "\(test.said)")
        #expect(server.accepted.isEmpty)
    }

    @Test func batchesAreSplitAndOnlyRefusedRecordsAreSetAside() throws {
        let test = try TestLoop()
        let server = try Server(
            test,
            rule:
                "return 401 if headers['Authorization'] != 'Basic dTpwQHc=' else 413 if len(body) > 4000 else 400 if b'poison' in body else 200"
        )
        let (good, huge) = ((0..<200).map { "m\($0)" }, String(repeating: "x", count: 5_000))
        let lines = Array(good[..<50]) + ["poison"] + Array(good[50..<150]) + [huge] + Array(good[150...])
        let sidecar = try start(test, "http://u:p%40w@127.0.0.1:\(server.port)/v1/logs", lines: lines)
        defer { stop(test, sidecar) }
        #expect(
            test.run(within: .seconds(60)) { test.said.contains { $0.contains("refuses 2 records") } }, "\(test.said)")
        #expect(server.messages == good)
        let refused = try #require(spool.names().first { $0.hasSuffix(".refused") })
        #expect(
            try spool.lines(refused).map { try JSONValue(parsing: $0)["message"]?.stringValue } == ["poison", huge])
        #expect(!test.said.joined().contains("p%40w"))
    }

    private func exitCode(_ test: TestLoop, _ sidecar: LogSidecar) -> Int32? {
        var code: Int32?
        sidecar.onExit = { code = $0 }
        sidecar.stop()
        #expect(test.run(within: .seconds(60)) { code != nil })
        return code
    }

    @Test func theStopLastsAsLongAsLinesArrive() throws {
        let test = try TestLoop()
        let server = try Server(test, rule: "time.sleep(0.1); return 200")
        let lines = (0..<2_000).map { "\($0) " + String(repeating: "x", count: 1_000) }
        let sidecar = try start(test, "http://127.0.0.1:\(server.port)/v1/logs", lines: lines) {
            $0.grace = .milliseconds(50)
        }
        #expect(exitCode(test, sidecar) == 0 && server.messages == lines, "\(test.said)")
    }

    @Test(arguments: [
        ("return 503", "bytes of logs have not reached"), ("return 400 if b'bad' in body else 200", "refuses 1"),
    ])
    func aLossGivesAnExitCode(rule: String, message: String) throws {
        let test = try TestLoop()
        let server = try Server(test, rule: rule)
        let sidecar = try start(test, "http://127.0.0.1:\(server.port)/v1/logs", lines: ["bad", "good"])
        #expect(exitCode(test, sidecar) == 1 && test.hasSaid(message), "\(test.said)")
    }

    @Test func aServerThatRefusesEverythingLosesNothing() throws {
        let test = try TestLoop()
        let server = try Server(
            test, rule: "open('asked', 'a').write('x\\n'); return 200 if os.path.exists('corrected') else 400")
        let lines = (0..<200).map { "m\($0)" }
        let sidecar = try start(test, "http://127.0.0.1:\(server.port)/v1/logs", lines: lines)
        #expect(test.run { test.hasSaid("it answers 400 {}, also to a test record") }, "\(test.said)")
        #expect(server.directory.lines("asked").count < 20)
        server.directory.append("corrected", "")
        #expect(test.run(within: .seconds(60)) { server.messages.last == "m199" }, "\(test.said)")
        #expect(exitCode(test, sidecar) == 0 && server.messages.filter { $0.hasPrefix("m") } == lines)
    }

    @Test func workloadsHaveTheAttributesOfKubernetes() {
        #expect(
            OTLP.attributes(workloads: ["job/night-1", "cronjob/night"]) == [
                "k8s.job.name": "night-1", "k8s.cronjob.name": "night", "coterie.workload": "cronjob/night",
            ])
        #expect(OTLP.attributes(workloads: ["workqueue/mail"]) == ["coterie.workload": "workqueue/mail"])
    }

    @Test func retryAfterIsHonoured() throws {
        let test = try TestLoop()
        let server = try Server(
            test,
            rule:
                "extra['Retry-After'] = '1'; return 429 if len(times) == 1 else 200 if times[1] - times[0] > 0.9 else 400"
        )
        let sidecar = try start(test, "http://127.0.0.1:\(server.port)/v1/logs", lines: ["one"])
        defer { stop(test, sidecar) }
        #expect(test.run { server.messages == ["one"] }, "\(test.said)")
        #expect(HTTPLogSink.pause(retryAfter: "Fri, 02 Jan 2026 03:04:05 GMT", now: 1_767_323_040) == .seconds(5))
        #expect(HTTPLogSink.pause(retryAfter: "999999999999", now: 0) == .seconds(3_600))
        #expect(HTTPLogSink.pause(retryAfter: "soon", now: 0) == nil)
    }

    @Test func recordsThatACollectorDropsAreNoticed() {
        let body = #"{"partialSuccess":{"rejectedLogRecords":"3","errorMessage":"too\nold"}}"#
        #expect(OTLP.rejection(in: Array(body)) == "3 records: too old")
        #expect(OTLP.rejection(in: Array(#"{"partialSuccess":{}}"#)) == nil)
    }
}
