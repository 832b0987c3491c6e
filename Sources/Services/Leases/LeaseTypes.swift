// The commands of the lease machine, its results, and the bytes of both.
import Model
import Wire

/// Limits of a single lease, and of their number.
public enum LeaseLimits {
    public static let keys: Int = Limit.locks.maximum
    public static let keyBytes: Int = Limit.lockNameBytes.maximum
    public static let holderBytes: Int = Limit.lockNameBytes.maximum
    /// Maximum number of pairs in `info`, and maximum length of a key or value.
    public static let infoPairs: Int = Limit.lockInfo.maximum
    public static let infoBytes: Int = Limit.lockInfoBytes.maximum
    public static let minimumTTLMilliseconds: UInt64 = 100
    public static let maximumTTLMilliseconds: UInt64 = 3_600_000

    /// Until when a holder may rely on a lease whose last successful request was sent at `sent`. An eighth of the TTL
    /// remains for the holder to stop its work before another one can get the lease.
    public static func relianceEnd(sent: MonotonicTime, ttl: TimeSpan) -> MonotonicTime {
        sent + TimeSpan(nanoseconds: ttl.nanoseconds / 8 * 7)
    }

    /// The time between renewals. Its upper bound limits how long a holder runs on after a revocation, or after a pause
    /// of its virtual machine that its own clock did not count.
    public static func renewalInterval(ttl: TimeSpan) -> TimeSpan {
        max(min(ttl / 3, .seconds(5)), .milliseconds(20))
    }
}

public enum LeaseCommand: Hashable, Sendable {
    /// Takes the lease. `holder` identifies one process's campaign, that is, its effort to get and keep the lease. If
    /// `holder` has the lease already, this renews the lease and keeps the token.
    case acquire(key: String, holder: String, info: [String: String], ttlMilliseconds: UInt64)
    /// Postpones the end of the lease to now + TTL.
    case renew(key: String, token: UInt64)
    case release(key: String, token: UInt64)
    /// Asks whether `token` is the current holder's. Changes nothing.
    case check(key: String, token: UInt64)
    /// Invalidates the token, but keeps the lease from others until its holder releases it or it expires. The result is
    /// `held`, or `lost` if the token is not the current holder's.
    case revoke(key: String, token: UInt64)

    public var key: String {
        switch self {
        case .acquire(let key, _, _, _), .renew(let key, _), .release(let key, _), .check(let key, _),
            .revoke(let key, _):
            key
        }
    }
}

/// The state of a lease at one moment.
public struct LeaseView: Hashable, Sendable {
    public var key: String
    /// Nil while the lease is free or revoked.
    public var holder: LeaseHolder?
    /// The last token granted for the key; 0 if there was none, or if it is forgotten.
    public var token: UInt64
    /// Time to live of the current or last grant.
    public var ttlMilliseconds: UInt64
    /// 0 while the lease is free.
    public var expiresInMilliseconds: UInt64

    public init(
        key: String, holder: LeaseHolder?, token: UInt64, ttlMilliseconds: UInt64, expiresInMilliseconds: UInt64
    ) {
        self.key = key
        self.holder = holder
        self.token = token
        self.ttlMilliseconds = ttlMilliseconds
        self.expiresInMilliseconds = expiresInMilliseconds
    }
}

public struct LeaseHolder: Hashable, Sendable {
    /// Identifies one campaign of one process.
    public var id: String
    /// Information for people and documents: `pod`, `node`, `name`, …
    public var info: [String: String]

    public init(id: String, info: [String: String] = [:]) {
        self.id = id
        self.info = info
    }

    /// The key in `info` under which an acquire states for how many milliseconds its holder has waited. The holder that
    /// has waited longest is served first.
    public static let waitedKey = "waitedMilliseconds"

    /// `info` for an acquire whose holder has waited for `span`.
    public static func info(_ info: [String: String], waited span: TimeSpan) -> [String: String] {
        guard span.milliseconds > 0 else { return info }
        return info.merging([waitedKey: "\(UInt32(clamping: span.milliseconds))"]) { $1 }
    }

    /// The id under which a container of a pod campaigns. The number comes from the node's agent, which can then
    /// release the lease when the pod has ended.
    public static func id(ofContainer number: UInt64) -> String { "container/\(number)" }
}

public enum LeaseResult: Hashable, Sendable {
    case granted(token: UInt64, expiresInMilliseconds: UInt64)
    /// Another holder has the lease.
    case held(LeaseView)
    case renewed(expiresInMilliseconds: UInt64)
    case released
    /// Answers a check: the token belongs to the current holder.
    case valid(expiresInMilliseconds: UInt64)
    /// The token does not belong to the current holder (any more). `newest` is the last token granted for the key, 0 if
    /// unknown. If it equals the token in the command, the lease has ended and has no new holder yet.
    case lost(newest: UInt64)
    case refused(CoterieError.Code, String)
}

// MARK: - Codec

extension LeaseHolder {
    func encode(into writer: inout ByteWriter) {
        writer.string(id)
        writer.stringMap(info)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            id: try reader.string(max: .lockNameBytes),
            info: try reader.stringMap(
                maxCount: .lockInfo, keyBytes: .lockInfoBytes, valueBytes: .lockInfoBytes))
    }
}

extension LeaseView {
    public func encode(into writer: inout ByteWriter) {
        writer.string(key)
        writer.optional(holder) { $1.encode(into: &$0) }
        writer.varint(token)
        writer.varint(ttlMilliseconds)
        writer.varint(expiresInMilliseconds)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            key: try reader.string(max: .lockNameBytes),
            holder: try reader.optional { (r: inout ByteReader) throws(WireError) in try LeaseHolder(decoding: &r) },
            token: try reader.varint(), ttlMilliseconds: try reader.varint(), expiresInMilliseconds: try reader.varint()
        )
    }
}

extension LeaseCommand {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .acquire(let key, let holder, let info, let ttl):
            writer.u8(1)
            writer.string(key)
            LeaseHolder(id: holder, info: info).encode(into: &writer)
            writer.varint(ttl)
        case .renew(let key, let token): LeaseCommand.encode(2, key, token, into: &writer)
        case .release(let key, let token): LeaseCommand.encode(3, key, token, into: &writer)
        case .check(let key, let token): LeaseCommand.encode(4, key, token, into: &writer)
        case .revoke(let key, let token): LeaseCommand.encode(5, key, token, into: &writer)
        }
    }

    private static func encode(_ kind: UInt8, _ key: String, _ token: UInt64, into writer: inout ByteWriter) {
        writer.u8(kind)
        writer.string(key)
        writer.varint(token)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        let kind = try reader.u8()
        guard (1...5).contains(kind) else { throw .invalid(at: at, what: "lease command") }
        let key = try reader.string(max: .lockNameBytes)
        switch kind {
        case 1:
            let holder = try LeaseHolder(decoding: &reader)
            self = .acquire(key: key, holder: holder.id, info: holder.info, ttlMilliseconds: try reader.varint())
        case 2: self = .renew(key: key, token: try reader.varint())
        case 3: self = .release(key: key, token: try reader.varint())
        case 4: self = .check(key: key, token: try reader.varint())
        default: self = .revoke(key: key, token: try reader.varint())
        }
    }
}

extension LeaseResult {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .granted(let token, let expires):
            writer.u8(1)
            writer.varint(token)
            writer.varint(expires)
        case .held(let view):
            writer.u8(2)
            view.encode(into: &writer)
        case .renewed(let expires):
            writer.u8(3)
            writer.varint(expires)
        case .released: writer.u8(4)
        case .valid(let expires):
            writer.u8(5)
            writer.varint(expires)
        case .lost(let newest):
            writer.u8(6)
            writer.varint(newest)
        case .refused(let code, let message):
            writer.u8(7)
            writer.errorCode(code)
            writer.string(message)
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .granted(token: try reader.varint(), expiresInMilliseconds: try reader.varint())
        case 2: self = .held(try LeaseView(decoding: &reader))
        case 3: self = .renewed(expiresInMilliseconds: try reader.varint())
        case 4: self = .released
        case 5: self = .valid(expiresInMilliseconds: try reader.varint())
        case 6: self = .lost(newest: try reader.varint())
        case 7: self = .refused(try reader.errorCode(), try reader.string(max: 4_096))
        default: throw .invalid(at: at, what: "lease result")
        }
    }
}
