import CPlatform

/// The checksum CRC32C (Castagnoli), computed with the processor's own instruction on x86-64. To checksum data in
/// parts, pass the result of each call to the next one as `continuing`.
public enum CRC32C {
    public static func checksum(_ bytes: some Sequence<UInt8>, continuing crc: UInt32 = 0) -> UInt32 {
        bytes.withContiguousStorageIfAvailable { coterie_crc32c(crc, $0.baseAddress, $0.count) }
            ?? Array(bytes).withUnsafeBytes { coterie_crc32c(crc, $0.baseAddress, $0.count) }
    }

    /// A checksum that is faster for large data. The result depends on the processor, so it must not be stored or sent.
    public static func transient(_ bytes: [UInt8]) -> UInt32 { coterie_crc32c_thirds(bytes, bytes.count) }

    public static func checksum(_ bytes: UnsafeRawBufferPointer, continuing crc: UInt32 = 0) -> UInt32 {
        coterie_crc32c(crc, bytes.baseAddress, bytes.count)
    }
}
