// Opens the input of a scatter job, and decides whether it is decompressed.
import JobFiles
import Model
import ScatterCore

package enum InputOrigin {
    case bytes([UInt8])
    case file(String)
    /// `begun` holds the bytes that the caller has already read.
    case standardInput(begun: [UInt8])
}

extension SubmitRequest {
    /// - Parameter isPresumed: see ``ScatterGatherSpec/decompressesInput(isStrict:isPresumed:)``.
    package mutating func open(_ origin: InputOrigin, presumingDecompression isPresumed: Bool = false)
        throws(CoterieError)
    {
        let decompress: Bool = spec.decompressesInput(isStrict: spec.strict, isPresumed: isPresumed)
        switch origin {
        case .bytes(let bytes): input = .stream(InputSource(bytes: bytes, decompress: decompress))
        case .file(let path): input = .stream(try InputSource(path: path, decompress: decompress))
        case .standardInput(let begun):
            input = .stream(InputSource(descriptor: 0, name: "standard input", begun: begun, decompress: decompress))
        }
    }
}
