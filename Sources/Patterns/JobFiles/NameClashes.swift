// Records the output files that were not delivered under their names, because other returned files have those.
import Model

package struct NameClashes: Sendable {
    private var first: (problem: String, outcome: String)?
    private var count: Int = 0

    package init() {}

    /// - Parameters:
    ///   - name: the file's path, already quoted.
    ///   - first: the shard that keeps the name.
    package mutating func add(_ name: String, first: String, second: String) {
        add("\(first) and \(second) both wrote \(name)", "the first of each name and all other files are delivered")
    }

    /// Records a file that the disk takes for one with another name.
    mutating func add(_ file: String, takenFor other: String, savedAs place: String) {
        add("this disk takes \(file) for \(other), so it is saved as \(place)", "all other files are delivered")
    }

    private mutating func add(_ problem: String, _ outcome: String) {
        first = first ?? (problem, outcome)
        count += 1
    }

    /// The error that reports the clashes; nil if there was none.
    package var error: CoterieError? {
        first.map { first in
            CoterieError(
                .conflict,
                first.problem
                    + (count > 1 ? ", and \(count - 1) more \(count == 2 ? "file clashes" : "files clash")" : ""),
                hint: "\(first.outcome); put the input's name, or with --index $COTERIE_SHARD, into the file's name")
        }
    }
}
