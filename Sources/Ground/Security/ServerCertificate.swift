// Certificates for HTTPS, the only place where Coterie needs one: browsers and monitoring know no pre-shared keys.
import COpenSSL

/// The certificate of an HTTPS server, with its key.
public struct ServerCertificate: AccessKey {
    public let context: TLSContext

    /// Reads the certificate, with those of its issuers after it, and its key. Both files are in PEM form.
    public init(file: String, keyFile: String) throws(SecurityError) {
        context = try TLSContext(certificateFile: file, keyFile: keyFile)
    }

    /// The SHA-256 fingerprint, as browsers and `openssl x509 -fingerprint` show it: `AB:CD:…`.
    public var fingerprint: String {
        var digest = [UInt8](repeating: 0, count: 32)
        var count: UInt32 = 0
        guard let certificate = SSL_CTX_get0_certificate(context.pointer),
            X509_digest(certificate, EVP_sha256(), &digest, &count) == 1
        else { return "" }
        return digest.map { ($0 < 16 ? "0" : "") + String($0, radix: 16, uppercase: true) }.joined(separator: ":")
    }
}
