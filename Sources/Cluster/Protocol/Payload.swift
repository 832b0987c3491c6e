// Bulk data on its way between clients and stores.

/// Bytes with their compressed form, which travels with them so that no hop has to compress them again.
public struct Payload: Equatable, Sendable {
    public enum Packing: Equatable, Sendable {
        case untried
        /// The bytes do not shrink.
        case useless
        /// A zstd frame that expands to the bytes.
        case frame([UInt8])
    }

    public let bytes: [UInt8]
    public var packing: Packing

    public init(_ bytes: [UInt8] = [], packing: Packing = .untried) {
        self.bytes = bytes
        self.packing = packing
    }

    public var frame: [UInt8]? { if case .frame(let frame) = packing { frame } else { nil } }
}
