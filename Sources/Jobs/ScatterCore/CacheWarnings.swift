// The warning for a cached job whose scripts name variables that it does not get.
import Model

extension ScatterGatherSpec {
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
}
