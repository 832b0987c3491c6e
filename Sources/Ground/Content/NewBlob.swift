// One transactional write to a content store.
import EventLoop
import Glibc
import Model
import Security
import Transport

/// A blob (a file that is named by its hash) that is being written.
///
/// Sendable, because callers write from one thread at a time, and start each write only after the previous one has
/// finished.
public final class NewBlob: @unchecked Sendable {
    private let digest: ContentDigest
    private let size: UInt64
    private let store: ContentStore
    private let temporary: String
    private let descriptor: Int32
    /// Computes the digest of the written bytes. Nil if the content is already known to match its digest.
    private let hasher: ContentHasher?
    private var written: UInt64 = 0
    private var isDone = false

    init(_ digest: ContentDigest, size: UInt64, in store: ContentStore, isVerified: Bool) throws(CoterieError) {
        if access(store.directory, F_OK) != 0 {
            try makeDirectory(store.directory, mode: 0o700)
            try ContentStore.sync(store.directory + "/..")
        }
        do throws(SecurityError) { hasher = isVerified ? nil : try ContentHasher() } catch {
            throw CoterieError(.failed, "cannot compute hashes: \(error)")
        }
        self.digest = digest
        self.size = size
        self.store = store
        temporary = ContentStore.temporaryPath(in: store.directory) + (isVerified ? "" : "-" + digest.digits)
        descriptor = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw CoterieError(.failed, "cannot write to \(store.directory): \(errnoText())") }
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
        if descriptor >= 0, !isDone { unlink(temporary) }
    }

    public var isComplete: Bool { written == size }

    public func write(_ bytes: [UInt8]) throws(CoterieError) {
        guard UInt64(bytes.count) <= size - written else {
            throw CoterieError(.badInput, "\(digest) is larger than the \(size) bytes that were announced")
        }
        let hashed = bytes.withUnsafeBytes { buffer in
            Result { () throws(SecurityError) in try hasher?.update(buffer) }
        }
        if case .failure(let error) = hashed { throw CoterieError(.failed, "cannot compute hashes: \(error)") }
        if let code = writeAll(descriptor, bytes) {
            throw CoterieError(.failed, "cannot write to \(store.directory): \(errnoText(code))")
        }
        written += UInt64(bytes.count)
    }

    /// Checks the content against its digest, gives the file its final name, and syncs the file and the directory.
    public func finish() throws(CoterieError) {
        guard isComplete, hasher.map({ (try? $0.finish()) == digest }) ?? true else {
            throw CoterieError(.badInput, "the content of \(digest) is not what its name says")
        }
        guard fsync(descriptor) == 0, rename(temporary, store.path(digest)) == 0 else {
            throw CoterieError(.failed, "cannot write \(store.path(digest)): \(errnoText())")
        }
        isDone = true
        try ContentStore.sync(store.directory)
    }
}
