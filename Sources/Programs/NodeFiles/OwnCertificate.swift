// The certificate that a node issues to its console, signed by the cluster's authority. Comments before the PEM text mark the
// file as the node's own, and say when it must be issued again:
//
//     # For HOST, from the authority NAME
//     # Issued SECONDS-SINCE-1970 NAME...
import EventLoop
import Glibc
import Model
import Security
import Transport

struct OwnCertificate {
    /// Two thirds of a certificate's life.
    private static let renewalSeconds: Int = CertificateAuthority.serverDays * 86_400 / 3 * 2

    let directory: String
    let advertised: SocketAddress
    let listen: SocketAddress
    /// Additional host names and addresses for the certificate, from the node's configuration.
    let given: [String]

    var files: (file: String, keyFile: String) { (directory + "/console.crt", directory + "/console.key") }

    private var names: [String] {
        let hosts: [SocketAddress.Host] = listen.isUnspecified ? SocketAddress.Host.ofInterfaces() : [listen.host]
        let addresses: [String] = ([advertised.host] + hosts.prefix(32)).map {
            SocketAddress(host: $0, port: 0).hostText
        }
        let all: [String] = ["localhost", "127.0.0.1", "::1"] + addresses + given + HostNames.own(address: advertised)
        return Set(all.compactMap(certificateName)).sorted()
    }

    /// Issues a certificate if there is none, or if it lacks a name, is old, or is from the future. Returns false if the
    /// file is not the node's own. Such a file stays: an operator put it there, or clients pin it.
    func renew(_ keyring: Keyring) throws(CoterieError) -> Bool {
        let exists: Bool = access(files.keyFile, F_OK) == 0 && access(files.file, F_OK) == 0
        let old: [Substring] =
            exists
            ? String(decoding: try readFile(files.file, limit: 1 << 20), as: UTF8.self).split(separator: "\n") : []
        if let first = old.first, !(first.hasPrefix("# For ") && first.contains(", from the authority ")) {
            return false
        }
        let now: Int = time(nil)
        let names: [String] = names
        let (comment, root): (String, [UInt8])
        let made: (certificate: [UInt8], key: [UInt8])
        do {
            let authority = try CertificateAuthority(keyring)
            let title = "# For \(advertised.hostText), from the authority \(authority.name)"
            if old.count > 1, old[0] == title, OwnCertificate.isCurrent(old[1], names: names, now: now) { return true }
            comment = "\(title)\n# Issued \(now) \(names.joined(separator: " "))\n"
            (root, made) = (try authority.certificate(), try authority.issue(names))
        } catch { throw CoterieError(.failed, "cannot make a certificate for the console: \(error)") }
        // Remove the certificate first and write it last, so that its presence proves that the key and the authority's
        // file are complete.
        try removeFileDurably(files.file)
        try writeFileDurably(directory + "/authority.crt", root, mode: 0o600)
        try writeFileDurably(files.keyFile, made.key, mode: 0o600)
        try writeFileDurably(files.file, Array(comment.utf8) + made.certificate, mode: 0o600)
        return true
    }

    private static func isCurrent(_ line: Substring, names: [String], now: Int) -> Bool {
        let words: [String] = line.split(separator: " ").map(String.init)
        guard words.count > 2, let issued = Int(words[2]) else { return false }
        // Tolerate an issue time up to an hour in the future, as after a small correction of the clock. The certificate
        // is valid anyway, because its validity starts a day before it was issued.
        return (now - renewalSeconds...now + 3_600).contains(issued) && Set(words).isSuperset(of: names)
    }
}
