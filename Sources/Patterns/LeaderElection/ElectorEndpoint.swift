// The HTTP endpoint of the elector: the app asks localhost who leads. The idea is the leader-election sidecar of Burns
// and Oppenheimer. One rule makes it safe: each answer has a local deadline, which counts from the time at which the
// last successful renewal was *sent*, and lies a little before the cluster can grant the lease to another pod. After
// the deadline the answer is "in doubt", never this pod's own name.
import PatternKit
import EventLoop
import Model
import Transport
import Wire

/// The leader of an election, and until when this process may rely on that.
public struct ElectionView: Hashable, Sendable {
    /// The leader's name as the app sees it (a pod's name).
    public var holder: String
    /// Whether this pod is the leader.
    public var isSelf: Bool
    /// The fencing token of the leader's lease.
    public var token: UInt64
    /// The view is invalid from this time on. If this pod leads, that is 7/8 of the TTL after it sent the last request
    /// that acquired or renewed the lease.
    public var deadline: MonotonicTime

    public init(holder: String, isSelf: Bool, token: UInt64, deadline: MonotonicTime) {
        self.holder = holder
        self.isSelf = isSelf
        self.token = token
        self.deadline = deadline
    }
}

/// Tells the endpoint about the election. All calls are made on the event loop.
public protocol ElectionSource: AnyObject {
    /// The latest view; nil if nothing is known or nobody leads. The endpoint checks the deadline itself.
    var current: ElectionView? { get }
    /// Set by the endpoint. Call it after each change of `current`.
    var onChange: (() -> Void)? { get set }
    /// Releases the lease. `current` must stop naming this pod before the request is sent.
    func resign(_ done: @escaping (CoterieError?) -> Void)
    /// Asks the cluster whether `token` is still the newest that it has granted.
    func check(token: UInt64, _ done: @escaping (Result<Bool, CoterieError>) -> Void)
}

public struct ElectorOptions: Sendable {
    /// `--election`. The endpoint itself does not use it.
    public var election = ""
    /// `--ttl`: how long the lease lasts without a renewal.
    public var ttl: TimeSpan = .seconds(10)
    public var listen: SocketAddress = .loopback(port: 4040)
    public var limits = HTTPServer.Limits()
    public var inherited: InheritedListeners = .current

    public init() {}
}

/// The answer to a request, computed without any I/O.
enum ElectorAnswer: Equatable {
    case reply(status: Int, body: JSONValue)
    case watch
    case resign
    case check(token: UInt64)

    static func route(_ request: HTTPRequest, view: ElectionView?, now: MonotonicTime) -> ElectorAnswer {
        // Refuse requests from web pages. A page in a browser can reach localhost through a host name of its own (DNS
        // rebinding), or send a POST without reading the answer.
        if let host = request.header("host"), !isLocal(host) {
            return .error(403, "the host must be localhost or 127.0.0.1")
        }
        if let origin = request.header("origin") {
            let authority = origin.split(separator: "/", omittingEmptySubsequences: true).last.map(String.init) ?? ""
            guard isLocal(authority) else { return .error(403, "cross-origin requests are refused") }
        }
        func only(_ method: String, _ answer: ElectorAnswer) -> ElectorAnswer {
            request.method == method ? answer : .error(405, "only \(method) is allowed here")
        }
        let state = state(view, now)
        switch request.path {
        case "/":
            guard let valid = state.valid else { return only("GET", .error(503, "the leader is in doubt")) }
            return only("GET", .reply(status: 200, body: ["name": .string(valid.holder)]))
        case "/v1": return only("GET", .reply(status: state.valid == nil ? 503 : 200, body: state.body))
        case "/v1/watch": return only("GET", .watch)
        case "/v1/resign": return only("POST", .resign)
        case "/v1/check":
            guard let text = request.parameter("token"), let token = UInt64(text) else {
                return only("GET", .error(400, "?token=N is needed"))
            }
            return only("GET", .check(token: token))
        default: return .error(404, "no such path")
        }
    }

    static func error(_ status: Int, _ message: String) -> ElectorAnswer {
        .reply(status: status, body: ["error": .string(message)])
    }

    /// The JSON body of `/v1`, and the view if it is still valid.
    static func state(_ view: ElectionView?, _ now: MonotonicTime) -> (valid: ElectionView?, body: JSONValue) {
        guard let view, now < view.deadline else {
            return (nil, ["leader": false, "name": nil, "token": 0, "expiresInMilliseconds": 0])
        }
        return (
            view,
            [
                "leader": .bool(view.isSelf), "name": .string(view.holder), "token": JSONValue(view.token),
                "expiresInMilliseconds": .int((view.deadline - now).milliseconds),
            ]
        )
    }

    static func isLocal(_ authority: String) -> Bool {
        var host = authority[...]
        if let colon = host.lastIndex(of: ":"), !host.hasSuffix("]") {
            guard host[host.index(after: colon)...].utf8.allSatisfy({ $0 >= 48 && $0 <= 57 }) else { return false }
            host = host[..<colon]
        }
        return ["localhost", "127.0.0.1", "[::1]"].contains(host.lowercased())
    }
}

public final class ElectorEndpoint {
    private let loop: EventLoop
    private let options: ElectorOptions
    private let source: any ElectionSource
    private let report: Report
    private var server: HTTPServer?
    /// The open `/v1/watch` requests, numbered in order of arrival.
    private var watchers: [UInt64: HTTPExchange] = [:]
    private var nextWatcher: UInt64 = 0
    /// Fires at the deadline of `told`, the view that was last reported to the watchers.
    private let expiry: LoopTimer
    private var told: ElectionView?
    /// Whether any request has arrived.
    private(set) var wasAsked = false

    public init(
        loop: EventLoop, options: ElectorOptions, source: any ElectionSource,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.source = source
        self.report = report
        expiry = LoopTimer(loop: loop)
    }

    public func start() throws(CoterieError) {
        let listener = try openListener(loop: loop, at: options.listen, environment: options.inherited)
        server = HTTPServer(loop: loop, listener: listener, limits: options.limits) { [weak self] exchange in
            self?.serve(exchange)
        }
        source.onChange = { [weak self] in self?.changed() }
        changed()
    }

    /// Nil before ``start()``.
    public var localAddress: SocketAddress? { server?.localAddress }

    public func stop() {
        source.onChange = nil
        expiry.close()
        server?.close()
        server = nil
    }

    private func serve(_ exchange: HTTPExchange) {
        wasAsked = true
        switch ElectorAnswer.route(exchange.request, view: source.current, now: loop.now) {
        case .reply(let status, let body): exchange.answer(.json(body, status: status))
        case .watch: addWatcher(exchange)
        case .resign:
            source.resign { error in
                if let error {
                    exchange.answer(.json(["error": .string(error.description)], status: 503))
                } else {
                    exchange.answer(.json(["resigned": true]))
                }
            }
        case .check(let token):
            source.check(token: token) { result in
                switch result {
                case .success(let valid):
                    exchange.answer(
                        .json(["valid": .bool(valid), "token": JSONValue(token)], status: valid ? 200 : 409))
                case .failure(let error):
                    exchange.answer(.json(["error": .string(error.description)], status: 503))
                }
            }
        }
    }

    private func addWatcher(_ exchange: HTTPExchange) {
        let number = nextWatcher
        nextWatcher += 1
        watchers[number] = exchange
        exchange.onStreamLost = { [weak self] in self?.watchers[number] = nil }
        exchange.beginStream(HTTPResponse(type: "application/x-ndjson", body: currentLine()))
    }

    private func currentLine() -> [UInt8] { ElectorAnswer.state(source.current, loop.now).body.utf8 + [10] }

    private func changed() {
        let now = loop.now
        let valid = ElectorAnswer.state(source.current, now).valid
        // Notify the watchers when the leader or the token changes, or the leader becomes unknown. A mere renewal is
        // not reported.
        let news = valid?.holder != told?.holder || valid?.isSelf != told?.isSelf || valid?.token != told?.token
        told = valid
        if let valid {
            expiry.start(after: valid.deadline - now) { [weak self] in self?.changed() }
        } else {
            expiry.stop()
        }
        guard news else { return }
        let line = currentLine()
        for (_, watcher) in watchers.sorted(by: { $0.key < $1.key }) { watcher.send(line) }
    }
}
