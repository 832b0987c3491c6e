// What the user is told about the files of a job: those that wait to be fetched, and those that were discarded.
import ScatterCore

struct FileNotes {
    private static let listLimit = 20

    private var shardsWithFiles = 0
    private var mergeHasFiles = false
    /// Each distinct list of discarded files, with the first shard that left it and the number of further ones.
    private var lists: [(files: String, shard: Int, others: Int)] = []
    /// Shards whose lists are not shown.
    private var unlisted = 0
    private var mergeList = ""

    var hasFiles: Bool { shardsWithFiles > 0 || mergeHasFiles }

    mutating func add(_ head: ShardResult) {
        if head.facts.fileBytes > 0 { shardsWithFiles += 1 }
        guard head.state == .done, !head.facts.leftover.isEmpty else { return }
        if let index = lists.firstIndex(where: { $0.files == head.facts.leftover }) {
            lists[index].others += 1
        } else if lists.count < FileNotes.listLimit {
            lists.append((head.facts.leftover, head.shard, 0))
        } else {
            unlisted += 1
        }
    }

    mutating func add(merge head: ShardResult) {
        (mergeHasFiles, mergeList) = (head.facts.fileBytes > 0, head.facts.leftover)
    }

    func hints(job id: String, isFetched: Bool) -> [String] {
        var hints: [String] = []
        if hasFiles, !isFetched {
            let writers: [String] =
                (shardsWithFiles > 0 ? ["\(shardsWithFiles) of the shards"] : []) + (mergeHasFiles ? ["the merge"] : [])
            hints.append(
                "\(writers.joined(separator: " and ")) wrote files; fetch them with: coterie gather result \(id) --out DIR"
            )
        }
        var discarded: [String] = lists.map {
            $0.others == 0
                ? "shard \($0.shard) left \($0.files) in its working directory, which is discarded"
                : "shard \($0.shard) and \($0.others) more left \($0.files) in their working directories, which are discarded"
        }
        if unlisted > 0 {
            discarded.append("\(unlisted) more shards left files (see: coterie gather shards \(id) --json)")
        }
        if !mergeList.isEmpty {
            discarded.append("the merge left \(mergeList) in its working directory, which is discarded")
        }
        guard let last = discarded.popLast() else { return hints }
        return hints + discarded + [last + "; to keep a file, write it into $COTERIE_OUT and add --out DIR"]
    }
}
