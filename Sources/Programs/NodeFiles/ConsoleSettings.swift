// How the agent starts its console. On loopback the console speaks HTTP. On an address that other hosts reach it speaks HTTPS and asks
// for a credential, with a certificate that was given, or with one from the cluster's authority.
import Model
import Security
import Transport

package struct ConsoleSettings {
    private typealias Files = (file: String, keyFile: String)

    package let arguments: [String]
    /// A log message about the console's certificate, with its fingerprint.
    package private(set) var note: String?
    private var own: OwnCertificate?

    /// Nil without a console. `node` is the bound address of the stream port.
    package init?(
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
            let own = OwnCertificate(
                directory: directory.path + "/keys", advertised: advertised, listen: listen,
                given: options.httpNames + [options.name])
            if try !own.renew(keyring) {
                advice = "; it is not from the cluster's authority: delete it to get one that is"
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

    /// Renews the node's own certificate if necessary. A node that joined after a key rotation learns the key of the
    /// cluster's certificate authority only after its start, and then needs a new certificate.
    package func renewCertificate(_ keyring: Keyring) throws(CoterieError) { _ = try own?.renew(keyring) }
}
