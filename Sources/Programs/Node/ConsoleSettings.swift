// How the agent starts its console. On loopback the console speaks HTTP. On an address that other hosts reach it speaks HTTPS and asks
// for a credential, with a certificate that was given, or with one from the cluster's authority.
import Glibc
import Model
import Security
import Transport

struct ConsoleSettings {
    private typealias Files = (file: String, keyFile: String)

    let arguments: [String]
    /// What people should know about the certificate.
    private(set) var note: String?
    private var own: OwnCertificate?

    /// Nil without a console. `node` is the bound address of the stream port.
    init?(
        _ options: AgentOptions, _ directory: DataDirectory, _ keyring: Keyring, node: SocketAddress,
        advertised: SocketAddress
    )
        throws(CoterieError)
    {
        guard let listen = options.http else { return nil }
        var node = node
        if case .v4 = node.host, node.isUnspecified { node = .loopback(port: node.port) }
        if node.isUnspecified { node.host = .v6(high: 0, low: 1) }
        let plain = [
            "--listen", listen.description, "--users", options.httpUsers.rawValue, "--address",
            "unix:" + directory.socketPath, "--node", node.description,
        ]
        guard options.httpCertificate != nil || !listen.isLoopback && options.httpUsers != .any else {
            arguments = plain
            return
        }
        let files: Files
        var advice = ""
        if let given = options.httpCertificate {
            files = given
        } else {
            let own = OwnCertificate(directory: directory.path + "/keys", host: advertised.hostText)
            if try !own.renew(keyring) {
                advice = "; it is self-signed: delete it to get one from the cluster's authority"
            }
            (self.own, files) = (own, own.files)
        }
        do {
            let certificate = try ServerCertificate(file: files.file, keyFile: files.keyFile)
            note =
                "the console's certificate \(files.file) has the SHA-256 fingerprint \(certificate.fingerprint)"
                + advice
        } catch {
            throw CoterieError(
                .badInput,
                "the console's certificate \(files.file) and its key \(files.keyFile) cannot be used: \(error)",
                hint: "both must be in PEM form and belong together")
        }
        arguments =
            plain + ["--certificate", absolutePath(files.file), "--certificate-key", absolutePath(files.keyFile)]
    }

    /// Brings the node's own certificate up to date. A node that joined after a key rotation learns the authority's key late.
    func renewCertificate(_ keyring: Keyring) throws(CoterieError) { _ = try own?.renew(keyring) }
}

/// The certificate that a node issues to its console, signed by the cluster's authority.
private struct OwnCertificate {
    let directory: String
    let host: String

    var files: (file: String, keyFile: String) { (directory + "/console.crt", directory + "/console.key") }

    /// Returns false if the node has a self-signed certificate of an earlier release. That stays, because clients may pin it.
    func renew(_ keyring: Keyring) throws(CoterieError) -> Bool {
        let old = access(files.keyFile, F_OK) == 0 ? try? readFile(files.file, limit: 1 << 16) : nil
        guard old?.starts(with: "# ".utf8) ?? true else { return false }
        let (comment, root): ([UInt8], [UInt8])
        let made: (certificate: [UInt8], key: [UInt8])
        do {
            let authority = try CertificateAuthority(keyring)
            comment = Array("# For \(host), from the authority \(authority.name)\n".utf8)
            guard old?.starts(with: comment) != true else { return true }
            (root, made) = (
                try authority.certificate(), try authority.issue(["DNS:localhost", "IP:127.0.0.1", "IP:" + host])
            )
        } catch { throw CoterieError(.failed, "cannot make a certificate for the console: \(error)") }
        // The certificate comes last: if it is there, so are the others.
        try removeFileDurably(files.file)
        try writeFileDurably(directory + "/authority.crt", root, mode: 0o600)
        try writeFileDurably(files.keyFile, made.key, mode: 0o600)
        try writeFileDurably(files.file, comment + made.certificate, mode: 0o600)
        return true
    }
}
