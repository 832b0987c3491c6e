// One HTTP request, after the router has determined its operation and its caller.
import API
import Client
import EventLoop
import Glibc
import Model
import Protocol
import Wire

final class Call {

    let exchange: WebExchange
    let caller: Caller
    /// The variables of the path, as they were sent.
    let variables: [String]
    private(set) var parameters: JSONValue = .null
    private(set) var body: JSONValue = .null
    /// The key that makes a repeated request take effect only once; nil without the header `Idempotency-Key`.
    private(set) var key: CommandKey?
    private let operation: Operation

    init(_ operation: Operation, variables: [String], exchange: WebExchange, caller: Caller) {
        self.operation = operation
        self.variables = variables
        self.exchange = exchange
        self.caller = caller
    }

    var loop: EventLoop { caller.loop }
    var client: ClusterClient { caller.client }
    var console: Console { Console(caller) }
    /// The first variable of the path.
    var name: String { percentDecoded(variables[0]) }

    var api: ClusterAPI {
        var api = ClusterAPI(client: client, loop: loop, caller: "http") { UInt64(max(0, time(nil))) }
        api.key = key
        return api
    }

    func run() async {
        do {
            if operation.access == .token { try await check() }
            if let document = try await operation.run(self) {
                exchange.answer(.json(document, status: operation.status))
            }
        } catch {
            guard !exchange.hasResponse else { return exchange.abort() }
            exchange.answer(await response(to: CoterieError(any: error)))
        }
    }

    /// Runs a request that waits for the body's `waitMilliseconds`, or until the client leaves.
    func waiting<Value>(_ request: (TimeSpan?) async throws -> Value) async throws -> Value {
        guard let wait = body.number("waitMilliseconds"), wait > 0 else { return try await request(nil) }
        // Keeping the unsafe task reference is safe here, because the callback is removed before this function returns.
        withUnsafeCurrentTask { task in exchange.onLost = { task?.cancel() } }
        defer { exchange.onLost = nil }
        return try await request(.milliseconds(Int64(wait)))
    }

    private func check() async throws {
        var members: JSONMembers = []
        for pair in (exchange.request.query ?? "").split(separator: "&") {
            // HTTP libraries write a space in a query as +.
            let value: [Character] = pair.drop { $0 != "=" }.dropFirst().map { $0 == "+" ? " " : $0 }
            let name = String(pair.prefix { $0 != "=" })
            let text = percentDecoded(String(value))
            guard let field = operation.parameters.first(where: { $0.name == name }) else {
                throw CoterieError(.badInput, "unknown parameter \(name.prefix(80))", hint: "see /openapi.json")
            }
            let number: Int64? = if case .integer = field.schema { Int64(text) } else { nil }
            members.value(name, number.map { .int($0) } ?? .string(text))
        }
        parameters = .object(members)
        try APISchema.object(operation.parameters).check(parameters, at: "")
        guard
            try contentEncoding() == nil || ["/input", "/shards", "/direct"].contains(where: operation.path.hasSuffix)
                || operation.method == "PUT" && operation.path.hasSuffix("/values/{name}")
                || parameters["pieces"] != nil
        else {
            throw CoterieError(
                .badInput, "only a job's input may have a Content-Encoding", hint: "send the body uncompressed")
        }
        guard case .json(let schema) = operation.body else { return try setKey(body: []) }
        let bytes = try await exchange.readAll(limit: Limit.jsonBytes.maximum)
        do { body = bytes.isEmpty ? .object([]) : try JSONValue(parsing: bytes) } catch {
            throw CoterieError(.badInput, "the body has \(error)")
        }
        try schema.check(body, at: "")
        try setKey(body: body.sortingKeys.utf8)
    }

    /// Sets ``key`` from the `Idempotency-Key` header and the request, including `body`. An operation that reads its
    /// body by itself must call this again with that body.
    func setKey(body: @autoclosure () -> [UInt8]) throws {
        let request = exchange.request
        guard operation.method != "GET", let text = request.header("idempotency-key"), !text.isEmpty else { return }
        guard text.utf8.count <= Limits.nameBytes else {
            throw CoterieError(.badInput, "Idempotency-Key is longer than \(Limits.nameBytes) bytes")
        }
        let route: String = "\(request.method) \(request.path)"
        let asked: [UInt8] = Array("\n\(route)\n\(parameters.sortingKeys.text())\n".utf8) + body()
        if let slash = text.lastIndex(of: "/"), let number = UInt32(text[slash...].dropFirst()) {
            key = try CommandKey(name: Array("\(caller.token)\n\(text[..<slash])".utf8), number: number, request: asked)
        } else {
            key = try CommandKey(name: Array("\(caller.token)\n\(text)\n\(route)".utf8), number: 0, request: asked)
        }
    }

    private func response(to error: CoterieError) async -> HTTPResponse {
        if error.code == .notAllowed, let refusal = await caller.tokenRefusal() { return .unauthorized(refusal) }
        var response = HTTPResponse(error)
        if error.code == .tooLarge { response.status = 413 }
        return response
    }
}

extension JSONValue {
    /// This value with all keys sorted, so that a repeated request matches even if the client orders its members
    /// differently.
    fileprivate var sortingKeys: JSONValue {
        switch self {
        case .array(let items): .array(items.map(\.sortingKeys))
        case .object(let members):
            .object(members.sorted { $0.key < $1.key }.map { .init($0.key, $0.value.sortingKeys) })
        default: self
        }
    }
}

extension CoterieError {
    init(any error: any Error) { self = error as? CoterieError ?? CoterieError(.failed, "\(error)") }

    var document: JSONValue {
        ["error": ["code": .string(code.rawValue), "message": .string(message), "hint": JSONValue(hint)]]
    }
}

extension HTTPResponse {
    init(_ error: CoterieError) {
        let status =
            switch error.code {
            case .notFound: 404
            case .badInput, .tooLarge: 400
            case .notAllowed: 403
            case .conflict: 409
            case .noCluster, .noLeader, .unavailable, .busy: 503
            case .deadline, .outcomeUnknown: 504
            case .failed, .partial, .interrupted: 500
            }
        self = .json(error.document, status: status)
    }

    static func unauthorized(_ error: CoterieError) -> HTTPResponse {
        var response = HTTPResponse.json(error.document, status: 401)
        response.headers = [("WWW-Authenticate", "Bearer realm=\"coterie\"")]
        return response
    }
}
