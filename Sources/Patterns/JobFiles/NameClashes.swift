// Records the output files that were not delivered because another shard had written a file of the same name.
import Model

package struct NameClashes: Sendable {
    private var first: String?
    private var count: Int = 0

    package init() {}

    /// - Parameters:
    ///   - name: the file's path, already quoted.
    ///   - first: the shard that keeps the name.
    package mutating func add(_ name: String, first: String, second: String) {
        if count == 0 { self.first = "\(first) and \(second) both wrote \(name)" }
        count += 1
    }

    /// The error that reports the clashes; nil if there was none.
    package var error: CoterieError? {
        first.map { first in
            CoterieError(
                .conflict,
                first + (count > 1 ? ", and \(count - 1) more \(count == 2 ? "file clashes" : "files clash")" : ""),
                hint:
                    "the first of each name and all other files are delivered; put the input's name, or with --index $COTERIE_SHARD, into the file's name"
            )
        }
    }
}
