// Finds the warnings that a client would print about a job's results, and stores them in the job's record. An earlier stage
// of a pipeline has no client, so the later stages report them. Of each kind of warning, only the first is stored.
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

final class ResultNotes {
    /// How much of the end of standard error is searched for a ``ResultDoubt``.
    private static let searchedBytes: Int = 1_024

    private let handle: JobHandle
    private var unsent: JobNotes = JobNotes()
    private var doubts: Set<ResultDoubt> = []
    private var hasDiscarded: Bool = false
    /// That the cache cannot see what a command reads; empty once it has been taken.
    private var cacheNotice: [String]?
    /// The failed shards with the lowest numbers so far.
    private var labelled: [Int] = []

    init(_ handle: JobHandle) {
        self.handle = handle
        unsent.warnings = handle.job.spec.commandWarnings.map {
            // The text may quote a value of the grid, which the job's public document must not.
            StageWarning(handle.job.spec.grid.isEmpty ? $0 : "its commands or grid caused a warning", labelled: $0)
        }
    }

    /// - Parameter body: nil if the leaf has stored the result itself, which it does only if the result is not in doubt.
    func add(_ head: ShardResult, _ body: ResultBuffer?) {
        let shard = ShardLabel(head.shard, head.label)
        guard head.state == .done else { return head.label.isEmpty ? () : add(failed: shard) }
        if cacheNotice == nil, let cause = HostFileRecord.Unobserved(inRecord: head.facts.hostFiles) {
            cacheNotice = [cause.notice(on: head.node)]
        }
        if !head.facts.leftover.isEmpty, !hasDiscarded {
            hasDiscarded = true
            unsent.warnings.append(
                StageWarning(
                    "shard \(head.shard) left files that were discarded",
                    labelled: OutputWarnings.discarded(head, by: shard.name)))
        }
        if let doubt = body.flatMap({ doubt(head, $0) }), doubts.insert(doubt).inserted {
            unsent.warnings.append(StageWarning(about: shard) { doubt.warning(about: $0, on: head.node) })
        }
    }

    func add(merge head: ShardResult, _ body: ResultBuffer) {
        guard head.state == .done else { return }
        func add(_ text: String, _ details: String) {
            unsent.warnings.append(StageWarning(text, labelled: details, isAboutMerge: true))
        }
        if let warning = head.warning { add("the input of the merge caused a warning", warning) }
        if !head.facts.leftover.isEmpty {
            add("the merge left files that were discarded", OutputWarnings.discarded(head, by: "the merge"))
        }
        if let doubt = doubt(head, body) { add(doubt.warning(about: "the merge", on: head.node), "") }
    }

    func takeCacheNotice() -> [String] { cacheNotice == nil ? [] : exchange(&cacheNotice, with: []) ?? [] }

    /// Call this before the results are committed, so that no successor of this root lacks their notes.
    func send() async throws(CoterieError) {
        let notes: JobNotes = unsent
        unsent = JobNotes()
        try await handle.record(notes)
    }

    private func add(failed shard: ShardLabel) {
        guard labelled.count < JobNotes.labelLimit || shard.shard < labelled.last ?? 0 else { return }
        labelled = Array((labelled + [shard.shard]).sorted().prefix(JobNotes.labelLimit))
        unsent.labels = unsent.labels.filter { labelled.contains($0.shard) } + [shard]
    }

    private func doubt(_ head: ShardResult, _ body: ResultBuffer) -> ResultDoubt? {
        let count: Int = min(head.facts.errorBytes, ResultNotes.searchedBytes)
        guard count > 0, let ending = try? body.read(at: UInt64(head.facts.errorBytes - count), limit: count) else {
            return nil
        }
        return ResultDoubt(standardError: ending)
    }
}
