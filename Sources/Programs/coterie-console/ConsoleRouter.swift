// Finds the operation and the caller of a request. The agent's user, and those whom `--users` adds, may read without a
// token; the kernel tells which user owns a local connection. Everybody else, and every write, needs a token. The
// console cannot check a token itself, so it connects to the node with that token, and the node applies the token's
// permissions. A console in a pod has only one caller, the pod, whose permissions the node knows by its socket.
import Client
import EventLoop
import Glibc
import Model
import Security
import Transport
import Wire

final class ConsoleRouter {
    /// The most callers whose clients are kept between requests.
    static let callerLimit = 64
    /// The most tokens that are being checked with the node at the same time.
    static let trialLimit = 16

    private let loop: EventLoop
    private let options: ConsoleOptions
    private let own: Caller
    private var pod: Caller?
    private let timer: LoopTimer
    /// The cached callers, by token.
    private var callers: [String: Caller] = [:]
    private var trials: [String: LoopFuture<Caller>] = [:]
    private let overload: Overload
    /// The number of open requests of each caller, by `Caller.owner`.
    private var requests: SharedLimit<String?>

    private struct Refusal: Error {
        var response: HTTPResponse
    }

    init(loop: EventLoop, options: ConsoleOptions, overload: Overload) throws(CoterieError) {
        self.loop = loop
        self.overload = overload
        requests = SharedLimit(capacity: overload.connectionLimit)
        self.options = options
        let key = try options.keyFile.map { path throws(CoterieError) in try KeyFile.readAccess(path) }
        own = Caller(loop: loop) {
            ClusterClient(
                loop: loop, endpoints: options.addresses, key: key, origin: "--address", timeout: .seconds(5),
                givesUpOnNobody: false)
        }
        timer = LoopTimer(loop: loop)
        timer.start(every: Caller.appenderLife) { [unowned self] in
            for caller in callers.values { caller.closeAppenders(olderThan: loop.now - Caller.appenderLife) }
            pod?.closeAppenders(olderThan: loop.now - Caller.appenderLife)
        }
    }

    private var hasCertificate: Bool { options.certificateFile != nil }

    func serve(_ exchange: WebExchange) {
        loop.spawn { [self] in
            do throws(Refusal) {
                let (operation, variables) = try route(exchange.request)
                let caller: Caller = try await caller(of: exchange, operation.access)
                if operation.access != .everyone {
                    try checkShare(of: caller, for: operation)
                    exchange.connection.isAdmitted = true
                }
                requests.take(caller.owner)
                defer { requests.release(caller.owner) }
                caller.activeRequests = caller.activeRequests + 1
                caller.lastUse = loop.now
                await Call(operation, variables: variables, exchange: exchange, caller: caller).run()
                await exchange.completion()
                caller.activeRequests -= 1
            } catch { exchange.answer(error.response) }
        }
    }

    /// Refuses a caller that has used up its share of the connections. Requests that wait for a job or a lock get a
    /// smaller share, so that the same credential can still put the jobs and release the locks that they wait for.
    private func checkShare(of caller: Caller, for operation: Operation) throws(Refusal) {
        let waitsForOthers: Bool = operation.path.hasSuffix("/reserve") || operation.path.hasSuffix("/acquire")
        guard !requests.admits(caller.owner, ratio: waitsForOthers ? 1 : 3) else { return }
        let who: String = caller.owner.map { $0.isEmpty ? "the cluster key" : $0 } ?? "a reader without a token"
        let reason: String =
            "this caller's share of the node's \(overload.connectionLimit) HTTP connections is in use"
        throw Refusal(response: HTTPResponse(overload.refusal(reason, of: who)))
    }

    private func route(_ request: HTTPRequest) throws(Refusal) -> (operation: Operation, variables: [String]) {
        let found = Operation.matching(request.path)
        let method = request.method == "HEAD" ? "GET" : request.method
        if let match = found.first(where: { $0.operation.method == method }) { return match }
        guard !found.isEmpty else { throw Refusal(response: .text("no such path\n", status: 404)) }
        let methods = found.map(\.operation.method).joined(separator: ", ")
        var response = HTTPResponse.text("this path takes \(methods)\n", status: 405)
        response.headers = [("Allow", methods)]
        throw Refusal(response: response)
    }

    // MARK: - Callers

    private func caller(of exchange: WebExchange, _ access: Operation.Access) async throws(Refusal) -> Caller {
        if options.servesPod { return try await podCaller() }
        return access == .token ? try await bearer(of: exchange) : try await reader(of: exchange, access)
    }

    private func podCaller() async throws(Refusal) -> Caller {
        if let pod { return pod }
        let document: JSONValue
        do { document = try await own.client.query(.ownPod) } catch { throw Refusal(response: HTTPResponse(error)) }
        // Another request may have made the caller meanwhile.
        if let pod { return pod }
        let caller: Caller = Caller(loop: loop, owner: document.string("jobOwner")) { [loop, options] in
            ClusterClient(
                loop: loop, endpoints: options.addresses, key: nil, origin: "the pod's socket", timeout: .seconds(10),
                givesUpOnNobody: false)
        }
        caller.holder = ProgramIdentity.current.holder ?? 0
        pod = caller
        return caller
    }

    private func bearer(of exchange: WebExchange) async throws(Refusal) -> Caller {
        guard hasCertificate || exchange.connection.isLoopback else {
            let error = CoterieError(
                .notAllowed, "tokens from other hosts need HTTPS", hint: "start the agent without --http-users any")
            throw Refusal(response: HTTPResponse(error))
        }
        let header = exchange.request.header("authorization") ?? ""
        guard header.lowercased().hasPrefix("bearer "), let token = ConsoleRouter.credential(header) else {
            let error = CoterieError(
                .notAllowed, "this request needs a token",
                hint: "send Authorization: Bearer and the text of a credential's file")
            throw Refusal(response: .unauthorized(error))
        }
        do { return try await caller(token, exchange) } catch {
            throw Refusal(response: error.code == .notAllowed ? .unauthorized(error) : HTTPResponse(error))
        }
    }

    private func reader(of exchange: WebExchange, _ access: Operation.Access) async throws(Refusal) -> Caller {
        let token = ConsoleRouter.credential(exchange.request.header("authorization") ?? "")
        // Treat the Authorization header as a Coterie key only if it looks like one, because a proxy may send a
        // password of its own.
        let hasKey =
            token.map { CredentialKey.isOne($0) || callers[$0] != nil || ConsoleRouter.isClusterKey($0) } ?? false
        let usesKey: Bool =
            access != .everyone && hasKey && options.node != nil && (hasCertificate || exchange.connection.isLoopback)
        // Check the Host header against DNS rebinding. That is unnecessary with a key, which a foreign page does not
        // have, and with HTTPS, because browsers reject a certificate for another name.
        guard usesKey || hasCertificate || ConsoleRouter.isOurs(host: exchange.request.header("host") ?? "") else {
            throw Refusal(
                response: .text(
                    "without a token, this console answers to an address or a name without a dot only\n", status: 403))
        }
        guard access != .everyone else { return own }
        if !usesKey {
            if isKnown(exchange.connection) { return own }
            guard hasCertificate else {
                let message =
                    "this console answers the user who runs the agent, and root; `coterie agent --http-users local` admits every user of this machine\n"
                throw Refusal(response: .text(message, status: 403))
            }
        }
        guard let token else {
            throw challenge("this console asks for a credential: the text of its file is the password, or the token")
        }
        do throws(CoterieError) {
            let caller = try await caller(token, exchange)
            if let refusal = caller.readRefusal, access == .readers { throw refusal }
            return caller
        } catch {
            if error.code == .notAllowed { throw challenge("\(error)") }
            throw Refusal(response: .text("the node does not answer: \(error)\n", status: 503))
        }
    }

    private func isKnown(_ connection: WebConnection) -> Bool {
        // The ssh relay runs as the agent's user, but carries another machine's requests. It marks them by connecting
        // from loopback to the host's outer address, which other clients do not do.
        let isRelayed: Bool = connection.isLoopback && !options.listen.isLoopback && !options.listen.isUnspecified
        return switch options.users {
        case .any: true
        // A console on loopback can be reached only by users of this machine.
        case .local: options.listen.isLoopback || connection.peerUID != nil
        // Refuse if the connection's user is unknown. That happens if it has already ended, or does not come from this
        // machine.
        case .owner: !isRelayed && (connection.peerUID == 0 || connection.peerUID == UInt32(geteuid()))
        }
    }

    private func challenge(_ message: String) -> Refusal { Refusal(response: ConsoleRouter.challenge(message)) }

    static func challenge(_ message: String) -> HTTPResponse {
        var response = HTTPResponse.text(message + "\n", status: 401)
        response.headers = [("WWW-Authenticate", "Basic realm=\"coterie\"")]
        return response
    }

    private static func isClusterKey(_ token: String) -> Bool {
        token.utf8.count == 2 * ClusterKey.byteCount && token.allSatisfy(\.isHexDigit)
    }

    private func caller(_ token: String, _ exchange: WebExchange) async throws(CoterieError) -> Caller {
        guard exchange.connection.isLoopback || CredentialKey.isOne(token) else {
            throw CoterieError(
                .notAllowed, "this is no credential", hint: "the cluster key is a token on loopback only")
        }
        if let known = callers[token] { return known }
        guard trials[token] != nil || trials.count < ConsoleRouter.trialLimit else {
            throw CoterieError(.busy, "too many credentials are being tried")
        }
        let trial =
            trials[token]
            ?? LoopFuture(on: loop) { [self] () throws(CoterieError) in
                defer { trials[token] = nil }
                return try await admit(token)
            }
        trials[token] = trial
        return try await trial.value()
    }

    /// Asks the node whether it accepts the token, and whether that allows `read`.
    private func admit(_ token: String) async throws(CoterieError) -> Caller {
        guard let key = try? KeyFile.parse(Array(token.utf8), from: "the token") else {
            throw CoterieError(.notAllowed, "this is no credential")
        }
        guard let node = options.node else {
            throw CoterieError(.notAllowed, "this console takes no tokens", hint: "start it with --node")
        }
        let owner = (key as? CredentialKey).map { "credential \($0.id)" } ?? ""
        let caller = Caller(loop: loop, token: token, owner: owner) { [loop] in
            let client = ClusterClient(loop: loop, endpoints: [node], key: key, origin: "--node", timeout: .seconds(10))
            client.hasDirectRoutes = true
            return client
        }
        do { _ = try await caller.client.query(.status) } catch {
            caller.readRefusal = error
            if let failure = error.code == .notAllowed ? await caller.tokenRefusal() : error {
                caller.close()
                throw failure
            }
        }
        if callers.count >= ConsoleRouter.callerLimit,
            let oldest = callers.values.filter({ $0.activeRequests == 0 }).min(by: { $0.lastUse < $1.lastUse })
        {
            oldest.close()
            callers[oldest.token] = nil
        }
        (callers[token], caller.lastUse) = (caller, loop.now)
        return caller
    }

    /// The credential in an `Authorization` header: the password of `Basic` with any user, or the token of `Bearer`.
    static func credential(_ header: String) -> String? {
        let parts = header.split(separator: " ", maxSplits: 1).map(String.init)
        guard parts.count == 2 else { return nil }
        switch parts[0].lowercased() {
        case "bearer": return parts[1]
        case "basic":
            guard let bytes = Base64.decode(parts[1]), let colon = bytes.firstIndex(of: UInt8(ascii: ":")) else {
                return nil
            }
            return String(decoding: bytes[(colon + 1)...], as: UTF8.self)
        default: return nil
        }
    }

    /// Protects against DNS rebinding: a foreign web page can make a browser send requests here under a name of the
    /// page's own domain, and then read the answers. Such a name contains a dot. IP addresses, `localhost` and short
    /// names of a local network cannot be forged in this way.
    static func isOurs(host authority: String) -> Bool {
        if authority.hasPrefix("[") { return true }
        let name = authority.prefix { $0 != ":" }
        let isAddress = name.utf8.allSatisfy { ($0 >= 48 && $0 <= 57) || $0 == 46 }
        return !name.isEmpty && (isAddress || !name.contains("."))
    }
}
