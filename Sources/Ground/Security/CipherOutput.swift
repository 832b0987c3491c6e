// Collects what OpenSSL has encrypted in an array, which can go to a socket as it is. A memory BIO would cost one more
// copy of every byte, and never shrinks.
import COpenSSL

final class CipherOutput {
    /// It is never changed after this initialisation, so all threads may use it.
    nonisolated(unsafe) private static let method: OpaquePointer? = {
        guard let method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "array") else { return nil }
        BIO_meth_set_write(method) { bio, start, count in
            guard let output = BIO_get_data(bio), count >= 0 else { return -1 }
            let bytes = UnsafeRawBufferPointer(start: start, count: Int(count)).assumingMemoryBound(to: UInt8.self)
            Unmanaged<CipherOutput>.fromOpaque(output).takeUnretainedValue().bytes.append(contentsOf: bytes)
            return count
        }
        BIO_meth_set_ctrl(method) { _, command, _, _ in command == BIO_CTRL_FLUSH ? 1 : 0 }
        return method
    }()

    private var bytes: [UInt8] = []

    /// A BIO that writes to this object, and must not outlive it.
    func makeBIO() -> OpaquePointer? {
        guard let bio = CipherOutput.method.flatMap(BIO_new) else { return nil }
        BIO_set_data(bio, Unmanaged.passUnretained(self).toOpaque())
        BIO_set_init(bio, 1)
        return bio
    }

    /// Makes room for the records of this much plain text. Each record of 16 KiB adds fewer than 32 bytes.
    func expect(plainBytes count: Int) {
        if bytes.isEmpty { bytes.reserveCapacity(count + count / 512 + 64) }
    }

    func take() -> [UInt8] {
        defer { bytes = [] }
        return bytes
    }
}
