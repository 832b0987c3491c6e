// Sends log records in POST requests, as JSON lines or as OTLP. A batch has arrived when the server has accepted each of
// its records or refused it for good. Everything else is tried again, because a wrong password or path can be corrected.
import PatternKit
import EventLoop
import Glibc
import Model
import Transport

final class HTTPLogSink: LogSink {
    private let target: LogTarget
    private let path: String
    private let options: LogSidecarOptions
    /// The file for records that the server will never take; nil without a spool directory.
    private let refusedPath: String?
    private let report: Report
    private let client: HTTPClient
    private let timer: LoopTimer
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(10))
    private var generator: SeededGenerator
    private var closed = false
    /// The kinds of failure that were reported since the last success.
    private var reported = Set<Int>()
    /// The parts of the batch that have not arrived, one for each request. This is a stack: the last element is sent
    /// next.
    private var pieces: [ArraySlice<ArraySlice<UInt8>>] = []
    /// Requests stay below the smallest size that the server has refused.
    private var refusedBytes = Int.max
    private var refusals: (kept: Int, dropped: Int, why: String) = (0, 0, "")
    /// The number of single records that were refused since the last success, and the count at which a test record is
    /// sent to find out whether the server refuses everything.
    private var refusedInRow: Int = 0
    private var refusalsBeforeTest: Int = 0
    private(set) var dropped: (count: Int, why: String)?
    private(set) var failure: String?
    /// The OTLP resource attributes that name the pod's workload. Nothing is sent while this property is nil.
    var workload: [String: String]? {
        didSet { if oldValue == nil && isReady { onReady?() } }
    }

    var onReady: (() -> Void)?
    var onArrived: ((Int) -> Void)?
    /// Never called: the sink keeps its one batch until it has arrived.
    var onLost: (() -> Void)?

    init(
        loop: EventLoop, target: LogTarget, path: String, options: LogSidecarOptions, refusedPath: String?,
        seed: UInt64,
        report: @escaping Report
    ) throws(CoterieError) {
        let tls = target.usesTLS ? ClientTLS(options.tls) : nil
        try tls?.load()
        _ = try HTTPLogSink.headers(target, options)
        self.target = target
        self.path = path
        self.options = options
        self.refusedPath = refusedPath
        self.report = report
        client = HTTPClient(loop: loop, server: target.endpoint, tls: tls)
        timer = LoopTimer(loop: loop)
        generator = SeededGenerator(seed: seed)
    }

    var isReady: Bool { !closed && pieces.isEmpty && workload != nil }
    var isAwaitingAnswer: Bool { !pieces.isEmpty && reported.isEmpty }

    func send(_ batch: [UInt8]) {
        pieces = [batch.split(separator: 10)[...]]
        post()
    }

    func close() {
        closed = true
        onReady = nil
        onArrived = nil
        timer.close()
        client.close()
    }

    /// The header file is read for each request, because tokens are replaced while the pod runs.
    private static func headers(_ target: LogTarget, _ options: LogSidecarOptions) throws(CoterieError) -> [LogHeader] {
        var headers = options.headers
        if let file = options.headerFile {
            let lines = try readFile(file, limit: 65_536).split(separator: 10, omittingEmptySubsequences: false)
            for (index, line) in lines.enumerated() where line.contains(where: { $0 > 32 }) {
                do throws(CoterieError) {
                    headers.append(try LogHeader(text: String(decoding: line, as: UTF8.self)))
                } catch {
                    throw CoterieError(.badInput, "\(file):\(index + 1): \(error.message)", hint: error.hint)
                }
            }
        }
        var own = [LogHeader(name: "Content-Type", value: target.isOTLP ? "application/json" : "application/x-ndjson")]
        if let authorization = target.authorization {
            own.append(LogHeader(name: "Authorization", value: authorization))
        }
        return own.filter { header in !headers.contains { $0.name.lowercased() == header.name.lowercased() } } + headers
    }

    private func body(_ lines: ArraySlice<ArraySlice<UInt8>>) -> [UInt8] {
        if target.isOTLP {
            // Outside a pod, the pod's name is "-", which is syslog's placeholder for an unknown value.
            let pod = options.pod == "-" ? [:] : ["k8s.pod.name": options.pod]
            let found: [String: String] = pod.merging(workload ?? [:]) { own, _ in own }
            return OTLP.request(lines, attributes: options.attributes.merging(found) { own, _ in own })
        }
        var body: [UInt8] = []
        for line in lines {
            body.append(contentsOf: line)
            body.append(10)
        }
        return body
    }

    /// Splits the records of the next request into two requests. Returns false if there is only one record.
    private func split() -> Bool {
        guard let lines = pieces.last, lines.count > 1 else { return false }
        pieces.removeLast()
        pieces += [lines.dropFirst(lines.count / 2), lines.prefix(lines.count / 2)]
        return true
    }

    private func post() {
        guard let lines = pieces.last else { return arrived() }
        let size = lines.reduce(0) { $0 + $1.count }
        if size >= refusedBytes && split() { return post() }
        let body = body(lines)
        request(body) { sink, response in sink.answered(response, body: body, size: size) }
    }

    private func request(_ body: [UInt8], then: @escaping (HTTPLogSink, HTTPClient.Response) -> Void) {
        do throws(CoterieError) {
            let headers = try HTTPLogSink.headers(target, options).map { (name: $0.name, value: $0.value) }
            client.send("POST", path, headers: headers, body: body, timeout: .seconds(30)) { [weak self] result in
                guard let self else { return }
                switch result {
                case .success(let response): then(self, response)
                case .failure(let error):
                    // Try a smaller request after repeated failures: some servers reset the connection before their 413
                    // response can be read.
                    if client.hasSent && !reported.isEmpty { _ = split() }
                    retry(kind: client.hasSent ? 1 : 0, error.message)
                }
            }
        } catch {
            retry(kind: 2, error.message)
        }
    }

    private func answered(_ response: HTTPClient.Response, body: [UInt8], size: Int) {
        let why = "it answers \(response.status) \(excerpt(response.body))".dropLast(response.body.isEmpty ? 1 : 0)
        switch response.status {
        case 200..<300:
            if target.isOTLP, let rejection = OTLP.rejection(in: response.body) {
                report("sidecar: \(target) dropped \(rejection)")
                let count: Int = min(Int(rejection.prefix { $0 != " " }) ?? 1, pieces.last?.count ?? 1)
                drop(count, why: "it dropped \(rejection)")
            }
            pieces.removeLast()
            refusedInRow = 0
            refusalsBeforeTest = 3
        case 400, 413, 422:
            // Halving also isolates one bad record, so that its neighbours arrive.
            if split() {
                if response.status == 413 { refusedBytes = min(refusedBytes, size) }
            } else if response.status != 413 && refusedInRow >= refusalsBeforeTest {
                return testServer(why: String(why))
            } else {
                refuse(body, why: String(why))
            }
            // Skip `succeeded()`, because a refusal does not prove that a failing server has recovered.
            return post()
        default:
            let remedy =
                switch response.status {
                case 401, 403: " (check the credentials: --header or --header-file)"
                case 300..<400, 404, 405, 415: " (check the URL in --to)"
                default: ""
                }
            let pause = response.headers.first { $0.name == "retry-after" }.flatMap {
                HTTPLogSink.pause(retryAfter: $0.value, now: Int64(time(nil)))
            }
            return retry(kind: response.status, why + remedy, notBefore: pause ?? .zero)
        }
        succeeded()
    }

    private func succeeded() {
        backOff.reset()
        if !reported.isEmpty { report("sidecar: \(target) is there again") }
        reported = []
        failure = nil
        post()
    }

    private func refuse(_ body: [UInt8], why: String) {
        if setAside(body) { refusals.kept += 1 } else { refusals.dropped += 1 }
        refusals.why = why
        refusedInRow += 1
        drop(1, why: why)
        pieces.removeLast()
    }

    private func drop(_ count: Int, why: String) { dropped = ((dropped?.count ?? 0) + count, why) }

    /// Sends a simple test record. If the server refuses that too, it presumably refuses everything, so the pod's
    /// records are retried until the server is corrected.
    private func testServer(why: String) {
        let record = LogRecord(
            time: LogRecord.now(), container: options.ownContainer ?? "sidecar", stream: "stderr",
            message: Array("coterie: testing this server, which has refused records".utf8))
        var line: [UInt8] = []
        if target.isOTLP { OTLP.append(record, to: &line) } else { record.appendJSON(pod: options.pod, to: &line) }
        request(body([line.dropLast()])) { sink, response in
            guard (200..<300).contains(response.status) else {
                return sink.retry(kind: 400, "\(why), also to a test record (check the URL and the headers)")
            }
            sink.report("sidecar: \(sink.target) accepts a test record, after refusing one of the pod's: \(why)")
            // The refused record gets another try, because the server may have been corrected just now.
            sink.refusalsBeforeTest = max(sink.refusedInRow, 3) * 10
            sink.succeeded()
        }
    }

    private func retry(kind: Int, _ why: some StringProtocol, notBefore pause: TimeSpan = .zero) {
        failure = String(why)
        if reported.insert(kind).inserted { report("sidecar: \(target) fails: \(why); reading waits for it") }
        timer.start(after: max(pause, backOff.next(using: &generator))) { [weak self] in self?.post() }
    }

    /// The value of `Retry-After`, which is in seconds or a date such as `Fri, 25 Dec 2026 18:00:00 GMT`. At most an hour.
    static func pause(retryAfter text: String, now: Int64) -> TimeSpan? {
        var seconds = Int64(text)
        let words = text.split(separator: " ")
        let months: [Substring] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
        if words.count == 6, let month = months.firstIndex(of: words[2]),
            let time = LogTime.nanoseconds(
                "\(words[3])-\(month < 9 ? "0" : "")\(month + 1)-\(words[1])T\(words[4]).000000000Z")
        {
            seconds = Int64(time / 1_000_000_000) - now
        }
        return seconds.map { .seconds(min(max($0, 0), 3_600)) }
    }

    /// Appends the request body of a refused record to the file `refusedPath`. Returns false if there is no such file,
    /// or it is full or cannot be written.
    private func setAside(_ body: [UInt8]) -> Bool {
        guard let refusedPath else { return false }
        let descriptor = open(refusedPath, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else { return false }
        defer { Glibc.close(descriptor) }
        let size = lseek(descriptor, 0, SEEK_END)
        return size >= 0 && UInt64(size + body.count) <= options.spoolLimit && writeAll(descriptor, body) == nil
    }

    private func arrived() {
        if refusals.kept > 0 {
            report(
                "sidecar: \(target) refuses \(refusals.kept) records: \(refusals.why); they are in \(refusedPath ?? "")"
            )
        }
        if refusals.dropped > 0 {
            let cause = refusedPath.map { "\($0) is full or cannot be written" } ?? "there is no --spool to keep them"
            report(
                "sidecar: \(target) refuses \(refusals.dropped) records: \(refusals.why); they are dropped, because \(cause)"
            )
        }
        refusals = (0, 0, "")
        onArrived?(1)
        if isReady { onReady?() }
    }
}
