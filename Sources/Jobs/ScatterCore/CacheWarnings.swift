// Warnings for a cached job that seems to depend on host files or variables that its cache keys do not cover.
import Model

extension ScatterGatherSpec {
    /// Top-level folders that cause no warning, because they hold programs and settings or belong to the pod.
    private static let systemFolders: Set<Substring> = [
        "bin", "dev", "etc", "lib", "lib32", "lib64", "opt", "proc", "run", "sbin", "sys", "tmp", "usr",
    ]

    /// A warning if the value is an absolute path outside the system's folders. A job that runs in an image gets no
    /// warning, because the image's digest is in the cache key and covers its files. Nor does a program in a
    /// `bin` folder, such as a conda environment's Python, which is like one on the `PATH`.
    /// - Parameter remedy: the option that ships the file.
    package func cacheWarning(about value: String, in place: String, remedy: String) -> String? {
        guard cache, value.hasPrefix("/"), ImageReference.isHost(image),
            let top = value.split(separator: "/").first, let initial = top.first, initial.isLetter || initial.isNumber,
            !ScatterGatherSpec.systemFolders.contains(top), value.pathComponents().dropLast().last != "bin"
        else { return nil }
        return "\(place) names \(value.clipped(100).debugDescription), but --cache does not notice changes in the "
            + "host's files and would reuse stale results (ship your data with \(remedy))"
    }

    /// The warning for the first host path in the leaf command, the setup command or the grid that the cache cannot
    /// track.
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

    /// A warning if a text file that is shipped with the job mentions an environment variable that is not set in a
    /// cached job, such as `COTERIE_SHARD`.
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
            // A number after a slash is a division in awk, as in `$1 /2`, and not a path.
            if parts.count == 1, Double(parts[0]) != nil { return nil }
            if parts.count == 1, path.hasSuffix("/") ? !isContinued : isQuoted { return nil }
            // The letters d, g, p and q end a sed command, as in `/x/d` and `s/,/ /g`, so such a word is not a path.
            return parts.count <= 2 && ["d", "g", "p", "q"].contains(parts.last ?? "") ? nil : path
        }
    }
}
