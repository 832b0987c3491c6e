// Which entries each stretch of an unpacked archive has created. A stretch is a run of blobs that begins and ends between two entries.
import Model
import Wire

package struct TreeListing: Sendable {
    struct Stretch: Sendable {
        var digests: [ContentDigest] = []
        var directories: [TreeWriter.Written] = []
        /// The directories that its entries are in, and that it does not create.
        var parents: [[String]] = []
        /// The other entries. They are many, so they are decoded only if they must be removed or dated again.
        var encodedFiles: [UInt8] = []
        /// The newest of their times, if each has kept the one that the archive gives it.
        var newestTime: Int64?

        /// - Parameter times: how the entries were dated.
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

    /// The last one has the archive's end.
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

    /// The mode is on the disk, and is not listed.
    fileprivate mutating func entry(isDirectory: Bool) throws(WireError) -> TreeWriter.Written {
        let path: [String] = String(decoding: try slice(max: .max), as: UTF8.self).pathComponents()
        return TreeWriter.Written(path: path, isDirectory: isDirectory, mode: 0, modified: try time())
    }
}
