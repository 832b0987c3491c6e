// The record of a credential, the commands that change credentials, and the bytes of both.
import Model
import Wire

public enum CredentialLimits {
    public static let count: Int = Limit.credentials.maximum
    public static let nameBytes = Limits.nameBytes
    /// How long an expired credential stays in the list.
    public static let rememberedSeconds: UInt64 = 30 * 86_400
    /// The latest time of a record, in the year 2540: nanoseconds since 1970 still fit into 64 bits.
    public static let latestSeconds: UInt64 = 18_000_000_000
}

/// What a credential may do, and until when. Its key is not stored anywhere.
public struct Credential: Hashable, Sendable {
    public var id: CredentialID
    /// A name for display. Several credentials may have the same name.
    public var name: String
    /// The claims (permissions) as text, as they were written. A later release may know claims that this release does
    /// not. Such claims stay in the record, but allow nothing here.
    public var allow: [String]
    /// Seconds since 1970, by the clock of the node that made the credential's key. If a client of an earlier release
    /// made the key, the client's clock was used.
    public var created: UInt64
    public var expires: UInt64
    /// The name of the issuing key from which the credential's key was derived. In records of earlier builds the name
    /// is empty, until the first replacement of the issuing key fills it in.
    public var issuer: String

    /// The claims that this version knows.
    public let claims: [Claim]

    public init(
        id: CredentialID, name: String, allow: [String], created: UInt64, expires: UInt64, issuer: String = ""
    ) {
        self.id = id
        self.name = name
        self.allow = allow
        self.created = created
        self.expires = expires
        self.issuer = issuer
        claims = allow.compactMap { try? Claim(text: $0) }
    }

    /// The prefix of the entry of ``allow`` that binds the credential to a Unix account. The entry is not a claim, so
    /// no role or pod can have it.
    public static let accountPrefix: String = "account:"

    /// The Unix account under which this credential's jobs run in a shared directory (`--here`).
    public var account: String? {
        let entry: String? = allow.first { $0.hasPrefix(Credential.accountPrefix) && $0 != Credential.accountPrefix }
        return entry.map { String($0.dropFirst(Credential.accountPrefix.count)) }
    }

    public func isExpired(at seconds: UInt64) -> Bool { seconds >= expires }

    /// Whether this credential equals `other` apart from a later expiry, and so has the same key and permissions.
    func renews(_ other: Credential) -> Bool {
        expires > other.expires && name == other.name && allow == other.allow && issuer == other.issuer
    }
}

public enum CredentialCommand: Hashable, Sendable {
    case create(Credential)
    case revoke(CredentialID)
    /// Sets a later end, in seconds since 1970. Unlike `create`, it cannot bring back a revoked credential.
    case renew(CredentialID, until: UInt64)
    case replaceKey(KeyReplacement)
}

public enum CredentialResult: Hashable, Sendable {
    case done
    case refused(CoterieError.Code, String)

    /// The error for the client; nil if the command succeeded.
    public var error: CoterieError? {
        switch self {
        case .done: nil
        case .refused(let code, let message): CoterieError(code, message)
        }
    }
}

// MARK: - Codec

extension Credential {
    func encode(into writer: inout ByteWriter) {
        writer.u64(id.number)
        writer.string(name)
        writer.strings(allow)
        writer.varint(created)
        writer.varint(expires)
        writer.string(issuer)
    }

    /// Earlier builds did not write the issuer.
    init(decoding reader: inout ByteReader, hasIssuer: Bool) throws(WireError) {
        self.init(
            id: CredentialID(try reader.u64()), name: try reader.string(max: CredentialLimits.nameBytes),
            allow: try reader.strings(maxCount: Claim.limit, bytes: Claim.textBytes), created: try reader.varint(),
            expires: try reader.varint(), issuer: hasIssuer ? try reader.string(max: KeyLimits.nameBytes) : "")
    }
}

extension CredentialCommand {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .create(let credential):
            writer.u8(4)
            credential.encode(into: &writer)
        case .revoke(let id):
            writer.u8(2)
            writer.u64(id.number)
        case .renew(let id, let end):
            writer.u8(5)
            writer.u64(id.number)
            writer.varint(end)
        case .replaceKey(let replacement):
            writer.u8(3)
            replacement.encode(into: &writer)
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .create(try Credential(decoding: &reader, hasIssuer: false))
        case 2: self = .revoke(CredentialID(try reader.u64()))
        case 3: self = .replaceKey(try KeyReplacement(decoding: &reader))
        case 4: self = .create(try Credential(decoding: &reader, hasIssuer: true))
        case 5: self = .renew(CredentialID(try reader.u64()), until: try reader.varint())
        default: throw .invalid(at: at, what: "credential command")
        }
    }
}

extension CredentialResult {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .done: writer.u8(1)
        case .refused(let code, let message):
            writer.u8(2)
            writer.errorCode(code)
            writer.string(message)
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .done
        case 2: self = .refused(try reader.errorCode(), try reader.string(max: 4_096))
        default: throw .invalid(at: at, what: "credential result")
        }
    }
}
