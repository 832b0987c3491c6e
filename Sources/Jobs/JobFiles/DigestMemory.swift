// Remembers what a client has computed from local files, by their ``DataState``. Each *topic*, such as the shards of one
// folder, has a file:
//
//     version u8 | (key | value)* | CRC32C u32
//
// The file is replaced as a whole, and not synced. One that is missing or damaged counts as empty, so its data is read again.
import EventLoop
import Glibc
import Model
import Security
import Transport
import Wire

/// Calls block.
package struct DigestMemory: Sendable {
    /// It must change whenever a release computes another value from the same files: cache keys, shards or blobs.
    private static let version: UInt8 = 1
    /// A longer identity is replaced by its hash.
    private static let keyBytes: Int = 256
    /// Other jobs may use other files of the same topic. So at least this many unused entries are kept.
    private static let spareEntries: Int = 1_024
    private static let spareBytes: Int = 4 << 20
    /// The oldest topics are removed beyond these limits.
    private static let keptTopics: Int = 1_000
    private static let keptBytes: Int = 256 << 20

    private let folder: String
    private let name: String
    /// The stored entries, the most recently used first.
    private var stored: [(key: [UInt8], value: ArraySlice<UInt8>)] = []
    private var positions: [[UInt8]: Int] = [:]
    private var used: [[UInt8]: ArraySlice<UInt8>] = [:]
    private var hasNews: Bool = false

    /// - Parameter path: a file of the topic, or its folder.
    package init(of kind: String, at path: String, in folder: String) {
        self.folder = folder
        let topic: [UInt8] = Array((kind + " " + absolutePath(path)).utf8)
        name = String(((try? ContentHasher.digest(of: topic))?.digits ?? kind).prefix(32))
        guard let bytes = try? readFile(folder + "/" + name, limit: DigestMemory.keptBytes) else { return }
        stored = (try? DigestMemory.entries(in: bytes)) ?? []
        positions = Dictionary(stored.indices.map { (stored[$0].key, $0) }) { first, _ in first }
    }

    private static func entries(in bytes: [UInt8]) throws(WireError) -> [(key: [UInt8], value: ArraySlice<UInt8>)] {
        var (reader, end): (ByteReader, ByteReader) = (ByteReader(bytes.dropLast(4)), ByteReader(bytes.suffix(4)))
        guard try end.u32() == CRC32C.checksum(reader.bytes), try reader.u8() == version else { return [] }
        var entries: [(key: [UInt8], value: ArraySlice<UInt8>)] = []
        while !reader.isAtEnd { entries.append((try reader.array(max: keyBytes), try reader.slice(max: bytes.count))) }
        return entries
    }

    private static func key(of state: DataState) -> [UInt8]? {
        guard state.isSettled else { return nil }
        guard state.identity.count >= keyBytes else { return [0] + state.identity }
        return (try? ContentHasher.digest(of: state.identity)).map { Array($0.digits.utf8) }
    }

    package mutating func recall(_ state: DataState) -> ArraySlice<UInt8>? {
        guard let key = DigestMemory.key(of: state), let position = positions[key] else { return nil }
        used[key] = stored[position].value
        return stored[position].value
    }

    /// Does nothing if the files were too young, or have changed meanwhile.
    /// - Parameters:
    ///   - state: taken before the files were read.
    ///   - later: taken afterwards.
    package mutating func note(_ value: [UInt8], for state: DataState, later: DataState) {
        guard state.isSame(as: later), let key = DigestMemory.key(of: state) else { return }
        hasNews = hasNews || used[key] != value[...]
        used[key] = value[...]
    }

    /// Stores new entries if that is possible.
    package mutating func save() {
        guard hasNews else { return }
        hasNews = false
        var writer = ByteWriter()
        writer.u8(DigestMemory.version)
        for (key, value) in used {
            writer.slice(key)
            writer.slice(value)
        }
        let limit: Int = 2 * writer.count + DigestMemory.spareBytes
        for (key, value) in stored.lazy.filter({ [used] in used[$0.key] == nil })
            .prefix(max(used.count, DigestMemory.spareEntries)) where writer.count + value.count < limit
        {
            writer.slice(key)
            writer.slice(value)
        }
        writer.u32(CRC32C.checksum(writer.bytes))
        try? makeDirectory(folder, mode: 0o700)
        let temporary: String = folder + "/new-" + hexadecimal(UInt64.random(in: 0 ... .max))
        let descriptor: Int32 = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { return }
        let isWritten: Bool = writeAll(descriptor, writer.bytes) == nil
        close(descriptor)
        if !isWritten || rename(temporary, folder + "/" + name) != 0 { unlink(temporary) }
        tidyStateFolder(folder, sparing: name, files: DigestMemory.keptTopics, bytes: DigestMemory.keptBytes)
    }
}
