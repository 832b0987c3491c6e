// Decompresses a stream that arrives in pieces of any size, and refuses one that is damaged or truncated.
import Model
import Wire

/// Make calls on any thread, one at a time.
package final class Decompression: @unchecked Sendable {
    private let format: Compression
    private let name: String
    private let decompressor: any Decompressor
    private var pending: ArraySlice<UInt8> = []

    /// - Parameter name: the name of the input, for error messages.
    package init(_ format: Compression, name: String) throws(CoterieError) {
        self.format = format
        self.name = name
        switch format {
        case .gzip: decompressor = try GzipDecompressor()
        case .zstd: decompressor = try ZstdDecompressor()
        case .xz: decompressor = try XZDecompressor()
        case .bzip2: decompressor = try Bzip2Decompressor()
        }
    }

    package func append(_ bytes: ArraySlice<UInt8>) { if pending.isEmpty { pending = bytes } else { pending += bytes } }

    /// Up to `limit` decompressed bytes. Empty if more input is needed.
    package func next(limit: Int) throws(CoterieError) -> [UInt8] {
        var output = [UInt8](repeating: 0, count: limit)
        var count = 0
        repeat {
            let step: Result<(read: Int, written: Int), CoterieError> = output.withUnsafeMutableBytes { output in
                let room = UnsafeMutableRawBufferPointer(rebasing: output[count...])
                return pending.withUnsafeBytes { input in
                    Result { () throws(CoterieError) in try decompressor.run(input, into: room) }
                }
            }
            switch step {
            case .failure(let error):
                throw CoterieError(
                    .badInput, "cannot decompress \(name): \(error.message)",
                    hint: error.hint ?? "check it with: \(format.rawValue) -t")
            case .success(let (read, written)):
                pending = pending.dropFirst(read)
                count += written
            }
        } while count < limit && !pending.isEmpty
        output.removeLast(limit - count)
        return output
    }

    /// Call it when the input has ended and ``next(limit:)`` has nothing more. Throws if the input is truncated.
    package func finish() throws(CoterieError) {
        guard decompressor.isComplete else {
            throw CoterieError(
                .badInput, "\(name) is truncated: it ends in the middle of its \(format.rawValue) data",
                hint: "copy or download it again")
        }
        if (decompressor as? GzipDecompressor)?.lacksEndBlock == true {
            throw CoterieError(
                .badInput, "\(name) is truncated: it lacks the block that ends a BGZF file",
                hint: "copy or download it again; if it is complete, decompress it with: gzip -dc")
        }
    }
}
