// What the user is told about the files of a job: those that wait to be fetched, and those that were discarded.
import ScatterCore

struct FileNotes {
    private var shardsWithFiles = 0
    private var mergeHasFiles = false
    /// The discarded files: the first shard that had some, its list of files, the number of further shards with
    /// discarded files, and whether their lists differ from the first.
    private var discarding: (shard: Int, files: String, others: Int, differs: Bool)?
    private var mergeList = ""

    var hasFiles: Bool { shardsWithFiles > 0 || mergeHasFiles }

    mutating func add(_ head: ShardResult) {
        if head.facts.fileBytes > 0 { shardsWithFiles += 1 }
        guard head.state == .done, !head.facts.leftover.isEmpty else { return }
        guard let first = discarding else { return discarding = (head.shard, head.facts.leftover, 0, false) }
        discarding = (first.shard, first.files, first.others + 1, first.differs || first.files != head.facts.leftover)
    }

    mutating func add(merge head: ShardResult) {
        (mergeHasFiles, mergeList) = (head.facts.fileBytes > 0, head.facts.leftover)
    }

    /// A reminder of how to fetch the job's output files, for a client that does not fetch them; nil if there are none.
    func reminder(job id: String) -> String? {
        guard hasFiles else { return nil }
        let writers: [String] =
            (shardsWithFiles > 0 ? ["\(shardsWithFiles) of the shards"] : []) + (mergeHasFiles ? ["the merge"] : [])
        return
            "\(writers.joined(separator: " and ")) wrote files; fetch them with: coterie gather result \(id) --out DIR"
    }

    /// One line about all files that were written outside of `$COTERIE_OUT`.
    func warning(job id: String) -> String? {
        var parts: [String] = []
        if let (shard, files, others, differs) = discarding {
            parts.append("shard \(shard)\(others > 0 && !differs ? " and \(others) more" : "") left \(files)")
            if differs { parts.append("\(others) more left files (see: coterie gather shards \(id) --json)") }
        }
        if !mergeList.isEmpty { parts.append("the merge left \(mergeList)") }
        guard !parts.isEmpty else { return nil }
        return parts.joined(separator: ", and ")
            + "; files in the working directory are not returned (write results into $COTERIE_OUT)"
    }
}
