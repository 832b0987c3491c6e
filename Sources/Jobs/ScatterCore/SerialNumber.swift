/// An id that a root or a leaf takes from a counter.
public protocol SerialNumber: Hashable {
    var number: UInt64 { get }
}

extension SerialNumber {
    /// Sets and dictionaries call this in place of `hash(into:)`. A shard needs dozens of lookups, and the default,
    /// SipHash, resists keys that an attacker chooses, which a counter does not need.
    public func _rawHashValue(seed: Int) -> Int {
        let product = (number ^ UInt64(truncatingIfNeeded: seed)).multipliedFullWidth(by: 0x9E37_79B9_7F4A_7C15)
        return Int(truncatingIfNeeded: product.high ^ product.low)
    }
}
