// The server's certificate, read again when its file changes.
import Glibc
import Model
import Security

final class CertificateFiles {
    private let file: String
    private let keyFile: String
    private var loaded: ServerCertificate
    private var version: [Int]

    init(file: String, keyFile: String) throws(CoterieError) {
        (self.file, self.keyFile, version) = (file, keyFile, CertificateFiles.version(of: file))
        do { loaded = try ServerCertificate(file: file, keyFile: keyFile) } catch {
            throw CoterieError(.badInput, "the certificate \(file) cannot be used: \(error)")
        }
    }

    /// Returns the certificate, reloaded if its file has changed. While the certificate and key files do not match, as
    /// in the middle of a replacement, the old certificate stays in use.
    func current() -> ServerCertificate {
        let now = CertificateFiles.version(of: file)
        if now != version, let new = try? ServerCertificate(file: file, keyFile: keyFile) {
            (loaded, version) = (new, now)
        }
        return loaded
    }

    private static func version(of file: String) -> [Int] {
        var info = stat()
        return stat(file, &info) == 0 ? [info.st_ctim.tv_sec, info.st_ctim.tv_nsec] : []
    }
}
