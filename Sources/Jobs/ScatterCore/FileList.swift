// The list of the files in a result's archive, with their positions and digests. It follows the archive's end marker,
// where readers of tar ignore it. So it travels with the result, also into the cache, and every release can read
// that result.
//
//     tar archive | zeros, to make whole blocks | (entry | offset | digest)* | their length u32 | "cotlist1"
import Model
import ScatterJobs
import Wire

public struct FileList: Equatable, Sendable {
    public struct Item: Equatable, Sendable {
        public var entry: TarEntry
        /// The position of a file's content in the archive, and the SHA-256 of that content.
        public var offset: Int
        public var digest: ContentDigest?

        public init(_ entry: TarEntry, offset: Int) {
            self.entry = entry
            self.offset = offset
        }
    }

    public static let footerBytes: Int = 12
    private static let magic: [UInt8] = Array("cotlist1".utf8)

    public var items: [Item] = []

    public init() {}

    /// The bytes to append to the archive.
    public var trailer: [UInt8] {
        var writer = ByteWriter()
        for item in items {
            item.entry.write(listedIn: &writer)
            writer.natural(item.offset)
            writer.optional(item.digest) { $1.write(to: &$0) }
        }
        writer.u32(UInt32(clamping: writer.count))
        writer.raw(FileList.magic)
        return [UInt8](repeating: 0, count: TarEntry.padding(after: UInt64(writer.count))) + writer.bytes
    }

    /// The size of the list with its footer. Nil for an archive of an earlier release, which ends with zeros.
    /// - Parameter ending: the end of the archive, at least ``footerBytes``.
    public static func size(endingWith ending: ArraySlice<UInt8>) -> Int? {
        var reader = ByteReader(ending.suffix(footerBytes))
        guard let length = try? reader.u32(), reader.rest().elementsEqual(magic) else { return nil }
        return Int(length) + footerBytes
    }

    /// - Parameter bytes: the list with its footer.
    public init(decoding bytes: ArraySlice<UInt8>) throws(WireError) {
        var reader = ByteReader(bytes.dropLast(FileList.footerBytes))
        while !reader.isAtEnd {
            var item = Item(try TarEntry(listedIn: &reader), offset: try reader.natural(max: 1 << 44))
            item.digest = try reader.optional { reader throws(WireError) in try ContentDigest(reading: &reader) }
            items.append(item)
        }
    }

    /// The files, given where their archive is stored. Nil if the list does not fit that archive.
    public func files(in archive: DataReference) -> [FileReference]? {
        var files: [FileReference] = []
        for item in items {
            var content: DataReference = archive.part(item.offset..<item.offset + item.entry.contentBytes)
            guard content.count == item.entry.contentBytes else { return nil }
            content.digest = item.digest
            files.append(FileReference(item.entry, content: content))
        }
        return files
    }
}
