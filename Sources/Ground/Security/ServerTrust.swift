// TLS trust settings for clients of servers outside the cluster. The elector, the log sidecar and the Redis ambassador
// use them.
import COpenSSL

/// The certificate authorities that may vouch for a server, and the server's name.
public struct ServerTrust: AccessKey {
    public let context: TLSContext
    /// A name or an address, which the server's certificate must have.
    public var host: String

    /// Reads the certificates of the authorities, or those of the system if `file` is nil, and the client's own certificate
    /// and key. All files are in PEM form.
    public init(authorities file: String?, host: String, identity: (certificate: String, key: String)? = nil)
        throws(SecurityError)
    {
        context = try TLSContext(authorities: file, identity: identity)
        self.host = host
    }

    /// Makes a session accept the certificate of this server only.
    func bind(_ session: OpaquePointer) throws(SecurityError) {
        if X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), host) == 1 { return }
        ERR_clear_error()
        let named = host.withCString {
            SSL_ctrl(session, SSL_CTRL_SET_TLSEXT_HOSTNAME, 0, UnsafeMutableRawPointer(mutating: $0))
        }
        guard named == 1, SSL_set1_host(session, host) == 1 else { throw libraryError() }
    }
}
