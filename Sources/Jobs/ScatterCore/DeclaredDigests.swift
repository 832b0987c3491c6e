// Two lists that the Python client ships with a job that uses the result cache. Each line has a digest, a space and a
// text.
//
// `.coterie/digests` names later files of the same archive, below `.coterie/`, that count by the listed digest instead
// of their content. That keeps comments and line numbers out of the cache key: modules count by their syntax trees, and
// the line numbers of pickled code not at all. Workers still get those files whole, so tracebacks are right. The list
// itself is hashed like any file, so a node that does not know it only reuses less.
//
// `.coterie/parts` names what the job's pickles consist of, such as "the function score". It only explains a miss.
//
// The names of files always count. So the large values and definitions of a map's items share one file, whose content
// does not count, and each shard has the digests of those that it uses. Beyond 64 MiB, a value travels in the first
// shard that uses it, and joins that file at its second use (`_placed_for_cache` in the Python client). A retry with
// another function replaces the job's files, which drops its keys, and puts a random mark into the first list.
import Wire

package struct DeclaredDigests: Sendable {
    package static let folder: String = ".coterie/"
    private static let filesPath: String = folder + "digests"
    private static let partsPath: String = folder + "parts"
    /// A longer list is ignored.
    private static let listBytes: UInt64 = 4 << 20

    /// The digest of each part, by its description. Empty if the archive has no such list.
    package private(set) var parts: [String: String] = [:]
    private var files: [String: String] = [:]
    /// The path and size of the list that is being read, and its bytes so far.
    private var list: (path: String, size: Int)?
    private var text: [UInt8] = []
    /// Whether a digest stands for the content and size of the current entry.
    package private(set) var replacesContent: Bool = false

    package init() {}

    package mutating func begin(_ entry: TarEntry) {
        (list, text, replacesContent) = (nil, [], false)
        guard entry.path.hasPrefix(DeclaredDigests.folder), case .file(let size) = entry.kind else { return }
        replacesContent = entry.path != DeclaredDigests.filesPath && files[entry.path] != nil
        let isList: Bool = entry.path == DeclaredDigests.filesPath || entry.path == DeclaredDigests.partsPath
        if isList, size <= DeclaredDigests.listBytes { list = (entry.path, Int(size)) }
    }

    package mutating func add(content: [UInt8]) {
        guard let list else { return }
        text += content
        guard text.count == list.size else { return }
        var digests: [String: String] = [:]
        for line in text.split(separator: UInt8(ascii: "\n")) {
            guard let space: Int = line.firstIndex(of: UInt8(ascii: " ")) else { continue }
            digests[String(decoding: line[(space + 1)...], as: UTF8.self)] = String(
                decoding: line[..<space], as: UTF8.self)
        }
        if list.path == DeclaredDigests.filesPath { files = digests } else { parts = digests }
    }
}
