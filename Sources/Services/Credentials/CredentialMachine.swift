// The cluster's credentials as a deterministic state machine: which there are, what each may do, and until when. A
// credential is revoked by removing its record. Nodes compare the expiry time with their own clocks when a credential
// is used, so this machine needs no timer for credentials; expired records are removed only to make room. The keys of
// the cluster, which expire by log time (time that passes only while there is a leader), are in ``KeyRegister``.
import Model
import Wire

public struct CredentialMachine: Sendable {
    public static let version: UInt8 = 2

    private var credentials: [CredentialID: Credential] = [:]
    public private(set) var keys = KeyRegister()
    private var hasChanged = false

    public init() {}

    public var isEmpty: Bool { credentials.isEmpty && keys.revision == 0 }

    public subscript(id: CredentialID) -> Credential? { credentials[id] }

    /// `milliseconds` is log time, and `level` the cluster's feature level.
    public mutating func apply(_ command: CredentialCommand, now milliseconds: UInt64, level: Int = .max)
        -> CredentialResult
    {
        switch command {
        case .create(let credential):
            let now = credential.created
            guard max(now, credential.expires) <= CredentialLimits.latestSeconds else {
                return .refused(.badInput, "the end of the credential is too far away")
            }
            if level < FeatureLevel.keptCredentials {
                credentials = credentials.filter { $0.value.expires + CredentialLimits.rememberedSeconds > now }
            } else if credentials.count >= CredentialLimits.count {
                // `now` comes from a single node's clock, which may be wrong and make valid credentials look expired.
                // To limit the damage, remove only one expired record, and only when the table is full.
                let oldest = credentials.values.min { ($0.expires, $0.id) < ($1.expires, $1.id) }
                if let oldest, oldest.isExpired(at: now) { credentials[oldest.id] = nil }
            }
            let isRenewal: Bool =
                level >= FeatureLevel.credentialRenewal && credentials[credential.id].map(credential.renews) ?? false
            guard credentials[credential.id] == nil || isRenewal else {
                return .refused(.conflict, "there is a credential \(credential.id) already")
            }
            guard credentials.count < CredentialLimits.count || isRenewal else {
                return .refused(
                    .busy, "there are \(CredentialLimits.count) credentials, which is the most there may be")
            }
            guard !credential.allow.isEmpty else { return .refused(.badInput, "a credential must allow something") }
            guard credential.expires > now else { return .refused(.badInput, "the credential would have expired") }
            guard credential.issuer.isEmpty || keys.mayIssue(credential.issuer) else {
                return .refused(.conflict, "the issuing key was replaced at this moment: try again")
            }
            credentials[credential.id] = credential
        case .revoke(let id):
            guard credentials.removeValue(forKey: id) != nil else {
                return .refused(.notFound, "there is no credential \(id)")
            }
        case .renew(let id, let end):
            if let refusal = refusal(toRenew: id, until: end) { return refusal }
            credentials[id]?.expires = end
        case .replaceKey(let replacement):
            let issuers = credentials.values.filter { !$0.isExpired(at: replacement.created) }.map(\.issuer)
            if let refusal = keys.apply(replacement, issuersInUse: Set(issuers), now: milliseconds) { return refusal }
            if replacement.subject == .credentials { endCredentials(replacement) }
        }
        hasChanged = true
        return .done
    }

    private func refusal(toRenew id: CredentialID, until end: UInt64) -> CredentialResult? {
        guard let known = credentials[id] else {
            return .refused(.notFound, "there is no credential \(id), and a revoked one cannot be renewed")
        }
        guard !known.claims.isEmpty else { return .refused(.badInput, "\(id) is a token: make a new one") }
        guard known.issuer.isEmpty || keys.mayIssue(known.issuer) else {
            return .refused(.notAllowed, "the key that issued credential \(id) was replaced: make a new credential")
        }
        guard end <= CredentialLimits.latestSeconds else {
            return .refused(.badInput, "the end of the credential is too far away")
        }
        guard end < known.expires else { return nil }
        return .refused(
            .conflict, "credential \(id) is already valid until \(LogTime.seconds(milliseconds: known.expires * 1_000))"
        )
    }

    /// Makes all existing credentials expire no later than the replaced issuing key (the key from which their own keys
    /// were derived).
    private mutating func endCredentials(_ replacement: KeyReplacement) {
        credentials = credentials.mapValues { credential in
            var credential = credential
            credential.expires = min(credential.expires, replacement.ends)
            if credential.issuer.isEmpty { credential.issuer = replacement.issuingKey }
            return credential
        }
    }

    /// Removes the replaced cluster keys whose grace period has ended.
    public mutating func expire(now milliseconds: UInt64) {
        if keys.expire(now: milliseconds) { hasChanged = true }
    }

    /// The log time at which the next replaced cluster key expires.
    public var nextDeadline: UInt64? { keys.nextDeadline }

    /// Replaces the key register with a node's own keys after a restore or recovery, because the restored state is
    /// older than those keys.
    public mutating func restore(_ register: KeyRegister) { keys = register }

    /// Whether a credential was made or revoked since the last call.
    public mutating func takeChanged() -> Bool {
        defer { hasChanged = false }
        return hasChanged
    }

    /// `{"credentials":[{"id","name","allow":[claim],"created","expires"}]}`, oldest first, without those that expired
    /// long before `seconds`.
    public func listDocument(at seconds: UInt64) -> JSONValue {
        let listed = credentials.values.filter { $0.expires + CredentialLimits.rememberedSeconds > seconds }
        let sorted = listed.sorted { ($0.created, $0.id) < ($1.created, $1.id) }
        return [
            "credentials": .array(
                sorted.map { credential in
                    [
                        "id": .string(credential.id.description), "name": .string(credential.name),
                        "allow": .array(credential.allow.map { .string($0) }),
                        "created": .string(LogTime.seconds(milliseconds: credential.created * 1_000)),
                        "expires": .string(LogTime.seconds(milliseconds: credential.expires * 1_000)),
                    ]
                })
        ]
    }

    // MARK: - Snapshot

    public func encode(into writer: inout ByteWriter) {
        writer.u8(CredentialMachine.version)
        writer.count(credentials.count)
        for (_, credential) in credentials.sorted(by: { $0.key < $1.key }) { credential.encode(into: &writer) }
        keys.encode(into: &writer)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        let version = try reader.u8()
        guard (1...CredentialMachine.version).contains(version) else {
            throw .invalid(at: at, what: "credentials' version")
        }
        for _ in 0..<(try reader.count(max: CredentialLimits.count, itemBytes: 12)) {
            let credential = try Credential(decoding: &reader, hasIssuer: version > 1)
            guard max(credential.created, credential.expires) <= CredentialLimits.latestSeconds else {
                throw .invalid(at: at, what: "time of a credential")
            }
            credentials[credential.id] = credential
        }
        if version > 1 { keys = try KeyRegister(decoding: &reader) }
    }
}
