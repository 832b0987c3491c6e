// The release before feature level 1 announced every cluster key under one TLS identity, without the key's name. TLS reports an
// unknown identity as it reports a wrong key. A handshake under the old identity tells the two apart.

/// A cluster key as that release used it.
public struct LegacyKey: AccessKey {
    static let identity = "coterie-v1"

    public let context: TLSContext

    public init(_ key: ClusterKey) throws(SecurityError) {
        context = try TLSContext(
            identity: LegacyKey.identity, psk: key.psk, accepted: AcceptedKeys(legacy: (key.name, key.psk)))
    }
}
