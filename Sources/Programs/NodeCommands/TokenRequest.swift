// Asks a node for a token, and exchanges a token for what it grants.
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Security
import Transport
import Wire

/// The name of this user's account; nil for root. A statically linked program cannot query a directory service such as
/// LDAP, so LOGNAME and USER are the fallback.
package var ownAccount: String? {
    guard geteuid() != 0 else { return nil }
    return getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? environment("LOGNAME")
        ?? environment("USER")
}

extension ClusterKey {
    /// Reads the cluster key from the answer to a redeemed join token.
    package init(granted grant: JSONValue) throws(CoterieError) {
        guard let key = Base64.decode(grant.string("key")).flatMap({ try? ClusterKey($0) }) else {
            throw CoterieError(.failed, "the node's answer contains no key")
        }
        self = key
    }
}

package struct TokenRequest: Sendable {
    package static let usualLifetime: TimeSpan = .seconds(3_600)

    var kind: AccessToken.Kind
    var role: Role?
    var lifetime: TimeSpan?
    var account: String?

    package init(kind: AccessToken.Kind, role: Role? = nil, lifetime: TimeSpan? = nil, account: String? = nil) {
        self.kind = kind
        self.role = role
        self.lifetime = lifetime
        self.account = account
    }

    /// Returns `{"token","id","expires"}`.
    package func send(_ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError) -> JSONValue {
        let order: JSONValue = [
            "verb": .string(kind.rawValue + "-token"), "role": JSONValue(role?.rawValue),
            "seconds": JSONValue(Int64((lifetime ?? TokenRequest.usualLifetime).seconds.rounded(.up))),
            "account": JSONValue(account),
        ]
        return try await tokenRequest(order, client, loop)
    }

    package func print() throws {
        try Invocation.withClientAndLoop { client, loop in TokenRequest.show(try await send(client, loop)) }
    }

    package static func show(_ token: JSONValue) {
        Invocation.show(token) { $0.string("token") + "\n" }
        if !Invocation.options.json {
            writeError("token \(token.string("id")) is valid until \(token.string("expires"))")
            if let warning = token["warning"]?.stringValue { writeError("coterie: \(warning)") }
        }
    }
}

/// Sends an admin request about tokens, and retries while there is no leader. At worst, a retry leaves an unused
/// credential.
private func tokenRequest(_ order: JSONValue, _ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError)
    -> JSONValue
{
    let deadline = loop.now + Invocation.options.timeout
    while true {
        do { return try await client.admin(order, deadline: Invocation.options.timeout) } catch {
            guard error.code == .noLeader, loop.now < deadline else { throw error }
            await loop.sleep(.milliseconds(100))
        }
    }
}

extension AccessToken {
    /// Reads the argument of a command: the token, or `-` for standard input.
    static func read(_ argument: String, kind: Kind) throws(CoterieError) -> AccessToken {
        guard argument == "-" else { return try AccessToken(argument, kind: kind) }
        return try AccessToken(String(decoding: try readFile("/dev/stdin", limit: 4_096), as: UTF8.self), kind: kind)
    }

    /// The node addresses from `--address`, which replace those in a token. COTERIE_ADDRESS is ignored, because it is
    /// meant for another cluster than the token's.
    static var givenAddresses: GivenAddresses? { Invocation.options.hasAddressFlag ? Invocation.options.given : nil }

    /// Returns what the cluster grants for this token, and its members. `name` names the credential of a login.
    package func redeem(name: String? = nil, loop: EventLoop) async throws(CoterieError) -> (
        grant: JSONValue, members: [JSONValue]
    ) {
        let endpoints = try AccessToken.givenAddresses?.lookUp() ?? addresses
        // By default, allow two seconds for each address, which is how long it takes to give up on one that does not
        // answer.
        let timeout =
            Invocation.options.timeoutGiven ? Invocation.options.timeout : .seconds(2) * (endpoints.count + 1)
        let client = ClusterClient(
            loop: loop, endpoints: endpoints, key: key,
            origin: AccessToken.givenAddresses == nil ? "the token" : "--address", timeout: timeout)
        defer { client.close() }
        let members: JSONValue
        do { members = try await client.query(.members) } catch {
            let isRefused = error.code == .notAllowed
            let tunnel: String? = addresses.first { kind == .login && !$0.isLoopback }.map {
                "; if only ssh reaches it, keep this running: \(ClusterHints.tunnel(to: $0)), and log in with --address 127.0.0.1:\($0.port)"
            }
            throw CoterieError(
                error.code, isRefused ? "the token is refused: \(error.message)" : error.message,
                hint: isRefused
                    ? "get a new one on a member with: coterie token " + kind.rawValue
                    : "check that the node runs, and that its port is open for TCP and UDP" + (tunnel ?? ""))
        }
        let order = redemption.adding("name", JSONValue(name))
        return (try await tokenRequest(order, client, loop), members.list("members"))
    }
}
