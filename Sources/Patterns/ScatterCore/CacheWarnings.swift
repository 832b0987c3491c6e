// What a job with the cache seems to use, although no key covers it.
import Model

extension ScatterGatherSpec {
    /// Their contents are programs and settings, or belong to the pod.
    private static let systemFolders: Set<Substring> = [
        "bin", "dev", "etc", "lib", "lib32", "lib64", "opt", "proc", "run", "sbin", "sys", "tmp", "usr",
    ]

    /// A warning if the value is an absolute path outside the system's folders. An image's digest covers its files.
    /// - Parameter remedy: the option that ships the file.
    package func cacheWarning(about value: String, in place: String, remedy: String) -> String? {
        guard cache, value.hasPrefix("/"), ImageReference.isHost(image),
            let top = value.split(separator: "/").first, let initial = top.first, initial.isLetter || initial.isNumber,
            !ScatterGatherSpec.systemFolders.contains(top)
        else { return nil }
        return "\(place) names \(value.clipped(100).debugDescription), but --cache does not notice changes in the "
            + "host's files and would reuse stale results (ship your data with \(remedy))"
    }

    /// About the first such path in the commands or the grid.
    var hostPathWarning: String? {
        guard cache else { return nil }
        var named: [(place: String, value: String)] = []
        for (place, command) in [("the leaf", leaf), ("the setup", setup ?? "")] {
            named += ScatterGatherSpec.absolutePaths(in: command).map { (place, $0) }
        }
        for axis in grid {
            named += axis.drop { $0 != "=" }.dropFirst().split(separator: ",").map { ("the grid", String($0)) }
        }
        return named.lazy.compactMap { cacheWarning(about: $0.value, in: $0.place, remedy: "--file") }.first
    }

    /// A warning if a shipped text file names a variable that the commands do not get.
    package func cacheWarning(aboutFile name: String, content: [UInt8]) -> String? {
        guard !content.contains(0) else { return nil }
        let words: [ArraySlice<UInt8>] = content.split { !(65...90).contains($0) && $0 != 95 }
        return withheldVariables.first { variable in words.contains { $0.elementsEqual(variable.utf8) } }.map {
            "the shipped file \(name.debugDescription) names \($0), which is not set with --cache"
                + ($0.hasPrefix("COTERIE_SHARD")
                    ? " (take seeds and names from the input or --grid, or use --index)" : "")
        }
    }

    /// The words that begin with a slash, without those that look like the patterns of awk and sed.
    private static func absolutePaths(in command: String) -> [String] {
        let text: [Character] = Array(command)
        return text.indices.filter { text[$0] == "/" }.compactMap { start in
            let isQuoted: Bool = start > 0 && "'\"".contains(text[start - 1])
            let before: Int = start - (isQuoted ? 2 : 1)
            guard before < 0 || text[before].isWhitespace || "=<>(,;|&".contains(text[before]) else { return nil }
            let path = String(text[start...].prefix { $0.isLetter || $0.isNumber || "/._-+".contains($0) })
            let parts: [Substring] = path.split(separator: "/")
            let isContinued: Bool =
                text.dropFirst(start + path.count).drop { $0 == "\"" }.first.map("$*".contains) ?? false
            // A division in awk, as in `$1 /2`.
            if parts.count == 1, Double(parts[0]) != nil { return nil }
            if parts.count == 1, path.hasSuffix("/") ? !isContinued : isQuoted { return nil }
            // These end a command of sed, as in `/x/d` and `s/,/ /g`.
            return parts.count <= 2 && ["d", "g", "p", "q"].contains(parts.last ?? "") ? nil : path
        }
    }
}
