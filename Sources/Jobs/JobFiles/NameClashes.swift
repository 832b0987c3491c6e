// Records the output files that were not delivered under their names, because other returned files or edited inputs
// have those.
import Model

package struct NameClashes: Sendable {
    private var first: (problem: String, hint: String)?
    private var count: Int = 0
    private var firstEdit: String?
    private var editCount: Int = 0

    package init() {}

    /// - Parameters:
    ///   - name: the file's path, already quoted.
    ///   - first: the shard that keeps the name.
    package mutating func add(_ name: String, first: String, second: String) {
        add("\(first) and \(second) both wrote \(name)", "the first of each name and all other files are delivered")
    }

    /// Records a second file of one name, which is kept too.
    mutating func add(_ name: String, first: String, second: String, savedAs place: String) {
        add("\(first) and \(second) both wrote \(name), so the second is saved as \(place)", "all files are delivered")
    }

    /// Records why a shard's changes are not all applied in place.
    mutating func add(problem: String) {
        first = first ?? (problem, "all other files are delivered; check that path, and fetch the result again")
        count += 1
    }

    /// Records a file that the disk takes for one with another name.
    mutating func add(_ file: String, takenFor other: String, savedAs place: String) {
        add("this disk takes \(file) for \(other), so it is saved as \(place)", "all other files are delivered")
    }

    /// Records a file that would have replaced the user's changes.
    mutating func add(_ file: String, _ change: UploadedFiles.Change, resultOf shard: String, savedAs place: String) {
        let problem: String =
            change == .edited
            ? "was edited after its upload" : "has changed since the job was submitted, and may be its input"
        firstEdit = firstEdit ?? "\(file) \(problem), so it stays, and the file of \(shard) is saved as \(place)"
        editCount += 1
    }

    private mutating func add(_ problem: String, _ outcome: String) {
        let remedy: String = "put the input's name, or with --index $COTERIE_SHARD, into the file's name"
        first = first ?? (problem, "\(outcome); \(remedy)")
        count += 1
    }

    /// The error that reports the clashes; nil if there was none.
    package var error: CoterieError? {
        guard let firstEdit else { return sharedNameError }
        let more: String = editCount > 1 ? "; likewise \(editCount - 1) more" : ""
        return CoterieError(
            .conflict, firstEdit + more + (sharedNameError.map { "; also, " + $0.message } ?? ""),
            hint: "all other files are delivered; compare the two, or submit the job again")
    }

    private var sharedNameError: CoterieError? {
        first.map { first in
            CoterieError(
                .conflict,
                first.problem
                    + (count > 1 ? ", and \(count - 1) more \(count == 2 ? "file clashes" : "files clash")" : ""),
                hint: first.hint)
        }
    }
}
