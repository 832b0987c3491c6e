/// FNV-1a, 64 bits: equal in every process, unlike Swift's own hashes.
public func stableHash(_ text: String) -> UInt64 { stableHash(text.utf8) }

public func stableHash(_ bytes: some Sequence<UInt8>) -> UInt64 {
    bytes.reduce(0xCBF2_9CE4_8422_2325) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
}
