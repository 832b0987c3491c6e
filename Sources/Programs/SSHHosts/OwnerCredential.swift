// Makes and renews the credential of an ``OwnerLogin``, on a host, through its agent's socket.
import Client
import ClusterCommands
import CommandKit
import Credentials
import EventLoop
import Model
import NodeCommands
import NodeFiles
import Security
import Wire

struct OwnerCredential {
    private typealias Issued = (key: String, expires: String)

    let node: HostedNode
    let client: ClusterClient
    let loop: EventLoop

    func grant(_ order: Request.LogIn) async throws -> LoginGrant {
        var renewed: Issued?
        for record in try await records(order.credentials) where renewed == nil { renewed = try await extend(record) }
        let issued: Issued = if let renewed { renewed } else { try await create(holder: order.holder) }
        let cluster: NodeName = try NodeName(json: try await client.query(.status)["cluster"] ?? .null)
        let (addresses, consoles): ([String], [String]) = OwnerLogin.places(
            in: try await client.query(.members), first: node.id)
        let authority: String = String(decoding: try NodeKeys.authority(in: node.data), as: UTF8.self)
        return LoginGrant(
            cluster: cluster.name, id: cluster.id, role: Role.admin.rawValue, expires: issued.expires, key: issued.key,
            authority: authority, addresses: addresses, consoles: consoles)
    }

    func renew(_ order: Request.Renew) async throws -> Renewal {
        guard NodeProcess.running(in: node.data) != nil else { throw CoterieError(.noCluster, "its node does not run") }
        guard let record = try await records([order.credential]).first, let renewed = try await extend(record) else {
            throw CoterieError(.notAllowed, "it was revoked, or is not the owner's")
        }
        return Renewal(expires: renewed.expires)
    }

    /// The admin credentials among these, oldest first. A revoked one has no record, and so stays revoked.
    private func records(_ ids: [String]) async throws -> [CredentialRecord] {
        var found: [CredentialRecord] = try .init(json: try await client.query(.credentials)["credentials"] ?? .null)
        // The list leaves out those that expired long ago. Reading it has brought this node up to date.
        for id in Set(ids).subtracting(found.map(\.id)).sorted() {
            let answer: JSONValue = try await client.admin(["verb": "credential-key", "credential": .string(id)])
            if let record = try CredentialRecord?(json: answer["record"] ?? .null) { found.append(record) }
        }
        return found.filter { ids.contains($0.id) && $0.allow.contains(Claim.admin.description) }
    }

    /// A renewal is refused if it does not extend the credential, as within a second of the last one. If it stays
    /// refused, the credential's issuing key was replaced, and the result is nil.
    private func extend(_ record: CredentialRecord) async throws -> Issued? {
        guard let id = CredentialID(text: record.id) else { return nil }
        for isLast in [false, false, true] {
            do {
                return try await issue(id, name: record.name, allow: record.allow)
            } catch let error as CoterieError where error.code == .conflict {
                if !isLast { await loop.sleep(.milliseconds(1_100)) }
            }
        }
        return nil
    }

    private func create(holder: String) async throws -> Issued {
        let name: String = String(
            String.UnicodeScalarView(holder.unicodeScalars.prefix(CredentialLimits.nameBytes / 4)))
        let binding: [String] = ownAccount.map { [Credential.accountPrefix + $0] } ?? []
        return try await issue(
            CredentialID(.random(in: 0 ... .max)), name: name, allow: Role.admin.claims.map(\.description) + binding)
    }

    private func issue(_ id: CredentialID, name: String, allow: [String]) async throws -> Issued {
        let issued = try await CredentialCreate.issue(
            Credential(id: id, name: name, allow: allow, created: 0, expires: AccessToken.loginSeconds), client)
        return (issued.text, LogTime.seconds(milliseconds: issued.expires * 1_000))
    }
}
