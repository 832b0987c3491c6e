// The release before feature level 1 used one fixed TLS identity for every cluster key, while later releases put the
// key's name into the identity. An old node rejects the new identity with the same TLS error as a wrong key. A second
// handshake with the old identity shows which of the two happened.

/// A cluster key as that release used it.
public struct LegacyKey: AccessKey {
    static let identity = "coterie-v1"

    public let context: TLSContext

    public init(_ key: ClusterKey) throws(SecurityError) {
        context = try TLSContext(
            identity: LegacyKey.identity, psk: key.psk, accepted: AcceptedKeys(legacy: (key.name, key.psk)))
    }
}
