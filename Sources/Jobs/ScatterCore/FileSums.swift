// A checksum over the kind, mode and content of each file in a series of archives. That is exact enough to name changed
// files in a message. Modification times are ignored.
import Model
import Wire

package struct FileSums: Sendable {
    /// Archives larger than this are not read just to explain a cache miss.
    package static let comparedBytes: Int = 256 << 20

    package private(set) var values: [String: UInt32] = [:]
    /// That of the last archive, which is the job's own.
    package private(set) var declared: DeclaredDigests = DeclaredDigests()
    private var reader: TarReader = TarReader()
    private var path: String = ""

    package init() {}

    package mutating func beginArchive() { (reader, declared) = (TarReader(), DeclaredDigests()) }

    package mutating func add(references blob: [UInt8]) throws(WireError) {
        for file in try FileReference.all(inArchiveBlob: blob) {
            begin(file.entry)
            add(content: Array((file.content.digest?.digits ?? "").utf8))
        }
    }

    package mutating func add(_ bytes: [UInt8]) throws(WireError) {
        reader.feed(bytes)
        while let event = try reader.next() {
            switch event {
            case .entry(let entry):
                declared.begin(entry)
                if !declared.replacesContent { begin(entry) }
            case .content(let content):
                declared.add(content: content)
                if !declared.replacesContent { add(content: content) }
            }
        }
    }

    private mutating func begin(_ entry: TarEntry) {
        path = entry.path
        values[path] = CRC32C.checksum(TarEntry(path: path, kind: entry.kind, mode: entry.mode).header)
    }

    private mutating func add(content: some Sequence<UInt8>) {
        values[path] = CRC32C.checksum(content, continuing: values[path] ?? 0)
    }
}
