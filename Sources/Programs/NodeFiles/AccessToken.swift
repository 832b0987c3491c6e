// The text of join and login tokens: `coterie-join-v1.` or `coterie-login-v1.`, then these fields in URL-safe Base64:
//
//     count and addresses | cluster id | key of a short-lived credential | length and join proof | CRC32C
//
// The credential allows nothing but to redeem the token (see `TokenRequests`). Its key also authenticates the cluster
// in TLS, because only that cluster's nodes can derive it.
import Model
import Security
import Wire

public struct AccessToken: Sendable {
    public enum Kind: String, Sendable, CaseIterable {
        case join, login

        fileprivate var prefix: String { "coterie-\(rawValue)-v1." }
    }

    /// How long the credential of a login is valid.
    public static let loginSeconds: UInt64 = 30 * 86_400
    package static let addressLimit = 5
    /// The sizes of the three hexadecimal parts of a credential's key.
    private static let keyParts = [4, 8, 32]
    private static let keyPrefix = "coterie-credential-v1"

    public var kind: Kind
    public var addresses: [SocketAddress]
    /// The id that `status` shows.
    public var cluster: UInt64
    public var key: CredentialKey
    /// Proves that a client with the cluster key requested this join token. Empty in login tokens.
    package var proof: [UInt8]

    package init(kind: Kind, addresses: [SocketAddress], cluster: UInt64, key: CredentialKey, proof: [UInt8]) {
        self.kind = kind
        self.addresses = addresses
        self.cluster = cluster
        self.key = key
        self.proof = proof
    }

    /// The admin request that redeems this token.
    public var redemption: JSONValue {
        [
            "verb": "redeem-token", "kind": .string(kind.rawValue), "cluster": .string(hexadecimal(cluster)),
            "proof": .string(hexadecimal(proof)),
        ]
    }

    package var text: String {
        var writer = ByteWriter()
        writer.count(addresses.count)
        for address in addresses { writer.address(address) }
        writer.u64(cluster)
        let digits = Array(key.secretText.split(separator: ":").dropFirst().joined().utf8)
        writer.raw(stride(from: 0, to: digits.count, by: 2).compactMap { UInt8(hexadecimal: digits[$0..<$0 + 2]) })
        writer.slice(proof)
        writer.u32(CRC32C.checksum(writer.bytes))
        let encoded = Base64.encode(writer.bytes)
        return kind.prefix + encoded.replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
    }
}

extension AccessToken {
    /// Reads a token of this kind. White space is ignored, because terminals and mail wrap long lines. Errors never
    /// quote the text.
    public init(_ given: String, kind: Kind) throws(CoterieError) {
        let text = given.filter { !$0.isWhitespace }
        let hint = "get one on a member with: coterie token " + kind.rawValue
        guard text.hasPrefix(kind.prefix) else {
            let other = Kind.allCases.first { text.hasPrefix($0.prefix) }
            throw CoterieError(
                .badInput, "this is \(other.map { "a \($0.rawValue) token, " } ?? "")not a \(kind.rawValue) token",
                hint: hint)
        }
        var encoded = text.dropFirst(kind.prefix.count).replacing("-", with: "+").replacing("_", with: "/")
        while encoded.utf8.count % 4 != 0 { encoded += "=" }
        guard let bytes = Base64.decode(encoded), let token = try? AccessToken.decode(bytes, kind) else {
            throw CoterieError(.badInput, "the token is incomplete or damaged", hint: "copy it again, or " + hint)
        }
        self = token
    }

    private static func decode(_ bytes: [UInt8], _ kind: Kind) throws(WireError) -> AccessToken? {
        var checksum = ByteReader(bytes.suffix(4))
        guard try checksum.u32() == CRC32C.checksum(bytes.dropLast(4)) else { return nil }
        var reader = ByteReader(bytes.dropLast(4))
        var addresses: [SocketAddress] = []
        for _ in 0..<(try reader.count(max: addressLimit)) { addresses.append(try reader.address()) }
        let cluster = try reader.u64()
        var key = keyPrefix
        for size in keyParts { key += ":" + hexadecimal(Array(try reader.raw(size))) }
        let proof = try reader.array(max: 32)
        try reader.finish()
        // Refuse Unix socket addresses (port 0): they have no TLS, so whatever listens there would not be
        // authenticated.
        guard !addresses.isEmpty, addresses.allSatisfy({ $0.port > 0 }) else { return nil }
        return CredentialKey(text: key).map {
            AccessToken(kind: kind, addresses: addresses, cluster: cluster, key: $0, proof: proof)
        }
    }
}
