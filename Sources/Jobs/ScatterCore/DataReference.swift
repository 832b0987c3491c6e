// References to stored data, by which a job takes the results of another job without copying them.
import Model
import ScatterJobs
import Wire

/// Bytes that are given either in full or as byte ranges of blobs.
public struct DataReference: Equatable, Sendable {
    public private(set) var inline: [UInt8] = []
    public private(set) var slices: [BlobSlice] = []
    /// The SHA-256 of the bytes in ``slices``, if it is known.
    public var digest: ContentDigest?

    public init(inline: [UInt8] = []) { self.inline = inline }
    public init(slices: [BlobSlice]) { self.slices = slices }

    public var count: Int { slices.reduce(inline.count) { $0 + $1.count } }

    /// A reference to some of the bytes in ``slices``.
    public func part(_ range: Range<Int>) -> DataReference {
        var found: [BlobSlice] = []
        var start: Int = 0
        for slice in slices where start < range.upperBound {
            let shared: Range<Int> = range.clamped(to: start..<start + slice.count)
            if !shared.isEmpty {
                let offset: Int = slice.offset + shared.lowerBound - start
                found.append(BlobSlice(of: slice.digest, offset: offset, count: shared.count))
            }
            start += slice.count
        }
        return DataReference(slices: found)
    }

    /// - Parameter asIdentity: leaves out where the bytes are stored, if their digest is known.
    func write(to writer: inout ByteWriter, asIdentity: Bool = false) {
        writer.slice(inline)
        writer.optional(digest) { $1.write(to: &$0) }
        guard !asIdentity || digest == nil else { return }
        writer.count(slices.count)
        for slice in slices {
            slice.digest.write(to: &writer)
            writer.natural(slice.offset)
            writer.natural(slice.count)
        }
    }

    init(reading reader: inout ByteReader) throws(WireError) {
        inline = try reader.array(max: Blob.largestBytes)
        digest = try reader.optional { reader throws(WireError) in try ContentDigest(reading: &reader) }
        for _ in 0..<(try reader.count(max: 1 << 20, itemBytes: 64)) {
            slices.append(
                BlobSlice(
                    of: try ContentDigest(reading: &reader), offset: try reader.natural(max: Blob.largestBytes),
                    count: try reader.natural(max: Blob.largestBytes)))
        }
    }
}

/// An entry of an archive, and its content if it is a file.
public struct FileReference: Equatable, Sendable {
    public var entry: TarEntry
    public var content: DataReference

    public init(_ entry: TarEntry, content: DataReference) {
        self.entry = entry
        self.content = content
    }

    /// The entry as a part of a tar archive.
    public var archived: [DataReference] {
        let padding: Int = TarEntry.padding(after: UInt64(content.count))
        return [
            DataReference(inline: entry.header), content, DataReference(inline: Array(repeating: 0, count: padding)),
        ]
    }

    public func write(to writer: inout ByteWriter, asIdentity: Bool = false) {
        entry.write(listedIn: &writer)
        content.write(to: &writer, asIdentity: asIdentity)
    }

    /// The first byte of a blob of an archive of references. Its files follow.
    public static let archiveVersion: UInt8 = 1

    public static func all(inArchiveBlob blob: [UInt8]) throws(WireError) -> [FileReference] {
        guard blob.first == archiveVersion else { throw .invalid(at: 0, what: "version of a list of files") }
        return try all(in: blob.dropFirst())
    }

    /// Reads files up to the end of the bytes.
    static func all(in bytes: ArraySlice<UInt8>) throws(WireError) -> [FileReference] {
        var reader = ByteReader(bytes)
        var files: [FileReference] = []
        while !reader.isAtEnd {
            let entry = try TarEntry(listedIn: &reader)
            let content = try DataReference(reading: &reader)
            guard entry.contentBytes == content.count else {
                throw .invalid(at: reader.position, what: "size of a file")
            }
            files.append(FileReference(entry, content: content))
        }
        return files
    }
}

extension TarEntry {
    private static let listedNameBytes: Int = 64 << 10

    var contentBytes: Int { if case .file(let bytes) = kind { Int(clamping: bytes) } else { 0 } }

    /// Writes the entry without its modification time, which a returned file does not have.
    func write(listedIn writer: inout ByteWriter) {
        let (code, target): (UInt8, String) =
            switch kind {
            case .file: (1, "")
            case .directory: (2, "")
            case .link(let target): (3, target)
            case .hardLink(let target): (4, target)
            case .special, .misnamed: (5, "")
            }
        writer.u8(code)
        writer.string(path)
        writer.string(target)
        writer.natural(Int(mode & 0o7777))
        writer.natural(contentBytes)
    }

    init(listedIn reader: inout ByteReader) throws(WireError) {
        let code: UInt8 = try reader.u8()
        let path: String = try reader.string(max: TarEntry.listedNameBytes)
        let target: String = try reader.string(max: TarEntry.listedNameBytes)
        let mode = UInt32(try reader.natural(max: 0o7777))
        let size = UInt64(try reader.natural(max: 1 << 44))
        let kind: Kind =
            switch code {
            case 1: .file(bytes: size)
            case 2: .directory
            case 3: .link(to: target)
            case 4: .hardLink(to: target)
            case 5: .special
            default: throw .invalid(at: reader.position, what: "kind of a listed file")
            }
        self.init(path: path, kind: kind, mode: mode)
    }
}
