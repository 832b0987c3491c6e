// Loads one image from its registry with `skopeo`: first the manifest and the configuration, then only the layers that the node lacks.
import Client
import EventLoop
import Glibc
import Images
import Model
import Security
import Transport

/// The pull of one image. Confined to the event loop.
final class RegistryPull {
    private static let timeoutVariable = "COTERIE_PULL_TIMEOUT"
    private static let pauses: [TimeSpan] = [.seconds(1), .seconds(2)]
    /// Substrings of skopeo's messages that indicate a transient failure. The exit code cannot tell, because it is the
    /// same for all failures.
    private static let transient = [
        " 500", " 502", " 503", " 504", "too many requests", "toomanyrequests", "connection reset", "eof", "timeout",
        "broken pipe",
    ]

    private let reference: ImageReference
    private let directory: String
    private let loop: EventLoop
    private var timeout = TimeSpan.seconds(30)
    private var loginFile: Int32?

    /// Where ``load(unless:client:)`` leaves the image, in a form that ``ImageLayout`` reads.
    var imageDirectory: String { directory + "/blobs/sha256" }

    /// `directory` must be empty. `login`, if given, is used instead of the user's own registry logins, and has the
    /// format of containers-auth.json.
    init(_ reference: ImageReference, login: [UInt8]?, in directory: String, loop: EventLoop) throws(CoterieError) {
        self.reference = reference
        self.directory = directory
        self.loop = loop
        if let text = getenv(Self.timeoutVariable).map({ String(cString: $0) }) {
            guard let span = TimeSpan(text: text), span > .zero else {
                throw CoterieError(.badInput, "\(Self.timeoutVariable)=\(text) is not a duration", hint: "such as 90s")
            }
            timeout = span
        }
        try makeDirectory(imageDirectory, mode: 0o700)
        guard let login else { return }
        // Unlink the login file at once and keep only its descriptor, so that it disappears however this process ends.
        let file = try create(directory + "/login")
        loginFile = file
        unlink(directory + "/login")
        guard write(file, login, login.count) == login.count else {
            throw CoterieError(.failed, "cannot write in \(directory): \(errnoText())")
        }
    }

    deinit { if let loginFile { close(loginFile) } }

    /// Downloads the image. Returns false, and downloads no layer, if the image's manifest has the digest `known`.
    func load(unless known: String?, client: ClusterClient) async throws(CoterieError) -> Bool {
        var (bytes, digest) = try await loadManifest(reference.digest)
        if let entry = try ImageManifest.entry(ofIndex: bytes) {
            if entry.description == known { return false }
            (bytes, digest) = try await loadManifest(entry)
        }
        if digest.description == known { return false }
        let manifest = try ImageManifest(parsing: bytes)
        let source = "docker://\(reference.repository)@\(digest)"
        let config = imageDirectory + "/" + manifest.config.digest.digits
        _ = try ImageConfig(parsing: try await inspect(["--config", source], into: config))

        let stream = try await ImageStream.open(client, loop)
        defer { stream.close() }
        let missing = try await stream.missing(manifest.layers.map(\.digest))
        stream.close()
        // Create sparse placeholders for the layers that the node has already: skopeo skips a layer if the destination
        // has a file of its name. The placeholders are never read.
        for layer in manifest.layers where !missing.contains(layer.digest) {
            let file = try create(imageDirectory + "/" + layer.digest.digits)
            ftruncate(file, off_t(clamping: layer.size))
            close(file)
        }
        guard !missing.isEmpty else { return true }
        let flags = ["--quiet", "--insecure-policy", "--remove-signatures", "--dest-oci-accept-uncompressed-layers"]
        try await skopeo("copy", flags + [source, "oci:\(directory):image"])
        return true
    }

    private func loadManifest(_ wanted: ContentDigest?) async throws(CoterieError) -> ([UInt8], ContentDigest) {
        let source = wanted.map { "\(reference.repository)@\($0)" } ?? reference.name
        let bytes = try await inspect(["docker://" + source], into: imageDirectory + "/manifest.json")
        guard let digest = try? ContentHasher.digest(of: bytes), digest == wanted ?? digest else {
            throw CoterieError(.failed, "the registry sent another manifest than \(source)")
        }
        return (bytes, digest)
    }

    private func inspect(_ words: [String], into path: String) async throws(CoterieError) -> [UInt8] {
        try await skopeo("inspect", ["--raw"] + words, output: path)
        return try readFile(path, limit: ImageManifest.documentBytes)
    }

    private func skopeo(_ command: String, _ words: [String], output: String? = nil) async throws(CoterieError) {
        let login = loginFile.map { ["--authfile", "/proc/\(getpid())/fd/\($0)"] } ?? []
        var pauses = Self.pauses[...]
        while true {
            var file: Int32?
            if let output { file = try create(output) }
            defer { if let file { close(file) } }
            do throws(CoterieError) {
                return try await loop.run("skopeo", [command] + login + words, output: file, timeout: timeout) {
                    self.loadedBytes
                }
            } catch {
                let text = error.message.lowercased()
                guard Self.transient.contains(where: { text.firstRange(of: $0) != nil }), let pause = pauses.popFirst()
                else { throw explained(error) }
                await loop.blocking { _ = usleep(UInt32(pause.milliseconds) * 1_000) }
            }
        }
    }

    /// The bytes downloaded so far, including the layers that are still being written.
    private var loadedBytes: UInt64 {
        var bytes: UInt64 = 0
        for parent in [directory, imageDirectory] {
            for name in directoryEntries(parent) {
                var info = stat()
                if lstat(parent + "/" + name, &info) == 0 { bytes &+= UInt64(info.st_size) }
            }
        }
        return bytes
    }

    private func create(_ path: String) throws(CoterieError) -> Int32 {
        let file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw CoterieError(.failed, "cannot make \(path): \(errnoText())") }
        return file
    }

    private func explained(_ error: CoterieError) -> CoterieError {
        if error.code == .deadline {
            return CoterieError(
                .failed, "the registry sent nothing for \(timeout)",
                hint: "if it is only slow, raise \(Self.timeoutVariable)")
        }
        guard error.cause == .programNotStarted else {
            return CoterieError(.failed, ImagePull.reason(error.message))
        }
        return CoterieError(
            .failed, "the program skopeo is missing, which pulls images",
            hint: "apt install skopeo; or bring the image: docker save \(reference.shortName) | coterie image import -")
    }
}
