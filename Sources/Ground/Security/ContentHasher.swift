// Computes the SHA-256 digest of content incrementally, so that large files need not be in memory.
import COpenSSL
import Model

/// Computes a ``ContentDigest``. Sendable, because it belongs to one thread at a time.
public final class ContentHasher: @unchecked Sendable {
    private let context: OpaquePointer

    public init() throws(SecurityError) {
        guard let context = EVP_MD_CTX_new() else { throw libraryError() }
        self.context = context
        guard EVP_DigestInit_ex(context, EVP_sha256(), nil) == 1 else { throw libraryError() }
    }

    deinit { EVP_MD_CTX_free(context) }

    public func update(_ bytes: UnsafeRawBufferPointer) throws(SecurityError) {
        guard EVP_DigestUpdate(context, bytes.baseAddress, bytes.count) == 1 else { throw libraryError() }
    }

    public func update(_ bytes: ArraySlice<UInt8>) throws(SecurityError) {
        // Wrap the error in a Result, because `withUnsafeBytes` would rethrow it as `any Error`.
        try bytes.withUnsafeBytes { buffer in Result { () throws(SecurityError) in try update(buffer) } }.get()
    }

    /// The digest of all bytes. Call it once, at the end.
    public func finish() throws(SecurityError) -> ContentDigest {
        var hash = [UInt8](repeating: 0, count: 32)
        var count: UInt32 = 0
        guard EVP_DigestFinal_ex(context, &hash, &count) == 1, let digest = ContentDigest(digits: hexadecimal(hash))
        else { throw libraryError() }
        return digest
    }

    public static func digest(of bytes: [UInt8]) throws(SecurityError) -> ContentDigest {
        try digest(ofSlice: bytes[...])
    }

    public static func digest(ofSlice bytes: ArraySlice<UInt8>) throws(SecurityError) -> ContentDigest {
        let hasher = try ContentHasher()
        try hasher.update(bytes)
        return try hasher.finish()
    }
}
