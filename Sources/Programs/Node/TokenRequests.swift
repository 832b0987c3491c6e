// Issues and redeems join and login tokens.
//
// A token is backed by a credential whose only permission is `token:join` or `token:login:ROLE`, and perhaps an
// account. These strings are not valid permissions (`Claim`), so they allow no request, even on nodes of earlier
// releases. Expiry, listing and revocation are those of credentials.
//
//     join token  ──redeem──▶ the cluster key
//     login token ──redeem──▶ a new credential with the role
//
// An admin credential can create any credential and compute its key. So a join token also carries a proof that is
// derived from the cluster key, and only clients that have the cluster key or the node's socket are given a join token.
import Client
import Credentials
import Model
import NodeCore
import NodeDocuments
import NodeFiles
import Protocol
import Security
import Wire

/// The commands and reads that the agent has started for tokens.
struct TokenRequests {
    static let verbs: Set<String> = ["join-token", "login-token", "redeem-token"]
    static let joinGrant = "token:join"
    static let loginGrant = "token:login:"
    static let longestSeconds: UInt64 = 7 * 86_400

    /// The id of the latest command. These ids must not collide with those of the queue protocol's commands.
    private var last: UInt64 = 1 << 60
    private var waiting: [UInt64: (CoterieError?) -> Void] = [:]

    mutating func begin(_ done: @escaping (CoterieError?) -> Void) -> UInt64 {
        last += 1
        waiting[last] = done
        return last
    }

    /// Removes and returns the callback of a command; nil if the command was not started for a token.
    mutating func take(_ id: UInt64) -> ((CoterieError?) -> Void)? {
        waiting.isEmpty ? nil : waiting.removeValue(forKey: id)
    }

    static func proof(of id: CredentialID, key: ClusterKey) throws(SecurityError) -> [UInt8] {
        let digest = try ContentHasher.digest(of: Array("coterie join token v1 \(id) ".utf8) + key.bytes)
        let digits = Array(digest.description.utf8.suffix(32))
        return stride(from: 0, to: 32, by: 2).compactMap { UInt8(hexadecimal: digits[$0..<$0 + 2]) }
    }

    /// Compares in constant time.
    static func isProof(_ text: String, of id: CredentialID, keys: [ClusterKey]) -> Bool {
        keys.contains { key in
            guard let wanted = (try? proof(of: id, key: key)).map({ Array(hexadecimal($0).utf8) }),
                wanted.count == text.utf8.count
            else { return false }
            return zip(wanted, text.utf8).reduce(UInt8(0)) { $0 | ($1.0 ^ $1.1) } == 0
        }
    }
}

extension Agent {
    /// Carries out one of ``TokenRequests/verbs``, which the access table has allowed.
    func tokenRequest(_ order: JSONValue, _ id: RequestID, _ authority: Authority) {
        let answer: (Result<JSONValue, CoterieError>) -> Void = { [weak self] result in
            switch result {
            case .success(let document): self?.clients.respond(id, .success(document.utf8))
            case .failure(let error): self?.clients.respond(id, .failure(error))
            }
        }
        switch (order["verb"]?.stringValue, authority) {
        case ("join-token", _): issue(.join, order, answer)
        case ("login-token", _): issue(.login, order, answer)
        case (_, .credential(let credential)):
            // A node that is cut off may not have heard of a revocation, so a linearizable read comes first.
            let checked: (CoterieError?) -> Void = { [weak self] error in
                if let error { answer(.failure(error)) } else { self?.redeem(credential, order, answer) }
            }
            if let read = admissions.add((credential, checked)) { input(.localRead(read)) }
        default: answer(.failure(Agent.noToken))
        }
    }

    private static let noToken = CoterieError(.notAllowed, "this connection was not opened with a valid token")

    /// The addresses of the live members, this node's first.
    private var contacts: [SocketAddress] {
        let others = core.membership.members.filter { core.condition(of: $0.id).isReachable && $0.id != directory.id }
        return [ready.address] + others.map(\.address).sorted().prefix(AccessToken.addressLimit - 1)
    }

    private func issue(
        _ kind: AccessToken.Kind, _ order: JSONValue, _ answer: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) {
        guard let lifetime = order["seconds"]?.intValue.flatMap({ UInt64(exactly: $0) }),
            (1...TokenRequests.longestSeconds).contains(lifetime)
        else { return answer(.failure(CoterieError(.badInput, "a token is valid for 1s to 7d"))) }
        let role = order["role"]?.stringValue.flatMap(Role.init)
        guard kind == .join || role != nil else {
            return answer(.failure(CoterieError(.badInput, "a login token needs a role")))
        }
        guard let cluster = core.clusterNumber else {
            return answer(
                .failure(CoterieError(.noLeader, "this node belongs to no cluster yet", hint: "see: coterie status")))
        }
        let grant = kind == .join ? TokenRequests.joinGrant : TokenRequests.loginGrant + (role?.rawValue ?? "")
        let addresses = contacts
        let clusterKey = keys.keyring.newest
        let binding: [String] = order["account"]?.stringValue.map { [Credential.accountPrefix + $0] } ?? []
        let warning: String? = kind == .login ? role.flatMap(exposure) : joinWarning
        create(name: "\(kind.rawValue)-token", allow: [grant] + binding, lifetime: lifetime) { created in
            answer(
                created.flatMap { record, key in
                    guard let proof = kind == .join ? try? TokenRequests.proof(of: record.id, key: clusterKey) : []
                    else {
                        return .failure(CoterieError(.failed, "cannot compute the token's proof"))
                    }
                    let token = AccessToken(kind: kind, addresses: addresses, cluster: cluster, key: key, proof: proof)
                    let document: JSONValue = [
                        "token": .string(token.text), "id": .string(record.id.description),
                        "expires": .string(LogTime.seconds(milliseconds: record.expires * 1_000)),
                    ]
                    return .success(warning.map { document.adding("warning", .string($0)) } ?? document)
                })
        }
    }

    private func redeem(
        _ id: CredentialID, _ order: JSONValue, _ answer: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) {
        guard let grant = core.credential(id)?.allow.first,
            (grant == TokenRequests.joinGrant) == (order["kind"] == "join")
        else { return answer(.failure(Agent.noToken)) }
        guard let cluster = core.clusterNumber.map({ hexadecimal($0) }), order["cluster"]?.stringValue == cluster else {
            let error = CoterieError(
                .notAllowed, "the token is for another cluster, or from before this one was restored",
                hint: "get a new token")
            return answer(.failure(error))
        }
        let facts: JSONMembers = .pairs([
            "cluster": ["name": .string(options.cluster), "id": .string(cluster)],
            "addresses": .array(contacts.map { .string($0.description) }),
        ])
        if grant == TokenRequests.joinGrant,
            TokenRequests.isProof(order["proof"]?.stringValue ?? "", of: id, keys: keys.keyring.keys)
        {
            let key = Base64.encode(keys.keyring.newest.bytes)
            return answer(.success(.object(facts + JSONMembers.pairs(["key": .string(key)]))))
        }
        guard let role = Role.allCases.first(where: { grant == TokenRequests.loginGrant + $0.rawValue }) else {
            return answer(.failure(Agent.noToken))
        }
        // Limit the name to `nameBytes` of UTF-8, in which each Unicode scalar takes at most 4 bytes.
        let name = String(
            String.UnicodeScalarView(
                (order["name"]?.stringValue ?? "login").unicodeScalars.prefix(CredentialLimits.nameBytes / 4)))
        let root = (try? CertificateAuthority(keys.keyring).certificate()).map { String(decoding: $0, as: UTF8.self) }
        let members = (try? core.document(.members).get()) ?? .null
        let consoles = SavedLogin.consoles(in: members).map { JSONValue.string($0) }
        let binding: [String] = core.credential(id)?.account.map { [Credential.accountPrefix + $0] } ?? []
        create(name: name, allow: role.claims.map(\.description) + binding, lifetime: AccessToken.loginSeconds) {
            created in
            answer(
                created.map { record, key in
                    let own: JSONMembers = .pairs([
                        "key": .string(key.secretText), "role": .string(role.rawValue), "authority": JSONValue(root),
                        "consoles": .array(consoles),
                        "expires": .string(LogTime.seconds(milliseconds: record.expires * 1_000)),
                    ])
                    return .object(facts + own)
                })
        }
    }

    /// Creates a credential with this node's clock and authority.
    private func create(
        name: String, allow: [String], lifetime: UInt64,
        _ done: @escaping (Result<(Credential, CredentialKey), CoterieError>) -> Void
    ) {
        var system = SystemRandomNumberGenerator()
        let id = CredentialID(system.next())
        guard let key = try? keys.keyring.credential(id) else {
            return done(.failure(CoterieError(.failed, "cannot derive the key of a credential")))
        }
        let record = Credential(
            id: id, name: name, allow: allow, created: seconds, expires: seconds + lifetime, issuer: key.issuer)
        let number = tokens.begin { error in done(error.map { .failure($0) } ?? .success((record, key))) }
        let command = ClientCommand(
            session: SessionID(using: &system), sequence: 1, firstOutstanding: 1, command: .credential(.create(record)))
        input(.local(number, command, .operator))
    }

    /// Returns false if the command was not for a token.
    func tokenCommandEnded(_ id: UInt64, _ result: Result<StateResult, CoterieError>) -> Bool {
        guard let done = tokens.take(id) else { return false }
        switch result {
        case .success(.credential(let outcome)): done(outcome.error)
        case .success: done(CoterieError(.failed, "an answer of the wrong kind"))
        case .failure(let error): done(error)
        }
        return true
    }
}
