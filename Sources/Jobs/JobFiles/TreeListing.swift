// Lists the files and directories that were unpacked from an archive, so that the tree can later be updated in place.
// The archive is stored in blobs, and the list is grouped by *stretch*: a run of blobs that holds only whole entries.
import Model
import Wire

package struct TreeListing: Sendable {
    struct Stretch: Sendable {
        var digests: [ContentDigest] = []
        var directories: [TreeWriter.Written] = []
        /// The directories that contain the stretch's entries, but that the stretch does not create.
        var parents: [[String]] = []
        /// The entries that are not directories. There are many, so they are decoded only if they must be removed or
        /// get new times.
        var encodedFiles: [UInt8] = []
        /// The newest modification time among the entries that are not directories. Nil if any of them was unpacked
        /// with a time other than the one in the archive.
        var newestTime: Int64?

        /// - Parameter times: the mapping from the archive's times to the times that the unpacked entries got.
        init(_ digests: [ContentDigest], items: ArraySlice<TreeWriter.Written>, times: ArrivalTimes) {
            self.digests = digests
            directories = items.filter(\.isDirectory)
            let files: [TreeWriter.Written] = items.filter { !$0.isDirectory }
            var seen: Set<[UInt8]> = Set(directories.map(\.key))
            var previous: ArraySlice<UInt8> = []
            var writer = ByteWriter()
            for item in items {
                let key: [UInt8] = item.key
                if !item.isDirectory { writer.entry(key, modified: item.modified) }
                let parent: ArraySlice<UInt8> = key.dropLast(item.name.utf8.count + 1)
                if parent != previous, seen.insert(Array(parent)).inserted { parents.append(item.path.dropLast()) }
                previous = parent
            }
            encodedFiles = writer.bytes
            let keepsTimes: Bool = times.moved.isEmpty && files.allSatisfy { $0.modified != nil }
            newestTime = keepsTimes ? files.compactMap(\.modified).max() ?? 0 : nil
        }

        fileprivate init(reading reader: inout ByteReader) throws(WireError) {
            for _ in 0..<(try reader.varint()) {
                guard let digest = ContentDigest(digits: try reader.string(max: 64)) else {
                    throw .invalid(at: reader.position, what: "digest")
                }
                digests.append(digest)
            }
            for _ in 0..<(try reader.varint()) { directories.append(try reader.entry(isDirectory: true)) }
            for _ in 0..<(try reader.varint()) { parents.append(try reader.entry(isDirectory: true).path) }
            encodedFiles = Array(try reader.slice(max: .max))
            newestTime = try reader.time()
        }

        fileprivate func write(to writer: inout ByteWriter) {
            writer.count(digests.count)
            for digest in digests { writer.string(digest.digits) }
            writer.count(directories.count)
            for item in directories { writer.entry(item.key, modified: item.modified) }
            writer.count(parents.count)
            for path in parents { writer.entry(Array(path.joined(separator: "/").utf8), modified: nil) }
            writer.slice(encodedFiles)
            writer.time(newestTime)
        }

        func files() throws(CoterieError) -> [TreeWriter.Written] {
            var reader = ByteReader(encodedFiles)
            var files: [TreeWriter.Written] = []
            do throws(WireError) {
                while !reader.isAtEnd { files.append(try reader.entry(isDirectory: false)) }
            } catch { throw CoterieError(.failed, "the list of unpacked files is damaged: \(error)") }
            return files
        }
    }

    /// The archive's stretches in order. The last one includes the archive's end marker.
    var stretches: [Stretch]

    init(_ stretches: [Stretch]) { self.stretches = stretches }

    package init(encoded bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        stretches = []
        for _ in 0..<(try reader.varint()) { stretches.append(try Stretch(reading: &reader)) }
    }

    package var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.count(stretches.count)
        for stretch in stretches { stretch.write(to: &writer) }
        return writer.bytes
    }
}

extension ByteWriter {
    fileprivate mutating func time(_ time: Int64?) {
        bool(time != nil)
        if let time { i64(time) }
    }

    fileprivate mutating func entry(_ key: [UInt8], modified: Int64?) {
        slice(key)
        time(modified)
    }
}

extension ByteReader {
    fileprivate mutating func time() throws(WireError) -> Int64? { try bool() ? i64() : nil }

    /// Reads one listed entry. The listing stores no modes, so `mode` is 0.
    fileprivate mutating func entry(isDirectory: Bool) throws(WireError) -> TreeWriter.Written {
        let path: [String] = String(decoding: try slice(max: .max), as: UTF8.self).pathComponents()
        return TreeWriter.Written(path: path, isDirectory: isDirectory, mode: 0, modified: try time())
    }
}
