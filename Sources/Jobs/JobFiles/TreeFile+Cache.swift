// Searches shipped scripts for the environment variables that are not set in a job that uses the result cache.
import Model
import ScatterCore
import Transport

extension TreeFile {
    private static let scriptBytes: Int = 64 << 10
    /// The most bytes that are searched in total, so that the search does not delay a job with a large project.
    private static let searchedBytes: Int = 4 << 20

    /// The warning for the first small file that names a variable which a cached job does not get. Blocks.
    package static func cacheWarning(about files: [TreeFile], for spec: ScatterGatherSpec) -> String? {
        var budget: Int = searchedBytes
        // Search the files that the leaf command names first.
        let words: Set<Substring> = Set(spec.leaf.split { $0.isWhitespace || "/'\";".contains($0) })
        func isNamed(_ file: TreeFile) -> Bool {
            file.entry.path.split(separator: "/").last.map(words.contains) ?? false
        }
        for file in files.filter(isNamed) + files.filter({ !isNamed($0) }) {
            guard budget > 0, case .file(let size) = file.entry.kind, size <= scriptBytes else { continue }
            budget -= max(Int(size), 4 << 10)
            let content: [UInt8] =
                switch file.source {
                case .bytes(let bytes): bytes
                case .path(let path): (try? readFile(path, limit: scriptBytes)) ?? []
                }
            if let warning = spec.cacheWarning(aboutFile: file.entry.path, content: content) { return warning }
        }
        return nil
    }
}
