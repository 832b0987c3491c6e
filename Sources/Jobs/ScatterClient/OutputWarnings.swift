// Collects the warnings that accompany a job's joined output: missing shards, discarded files, killed background
// processes and missing programs.
import Model
import ScatterCore
import ScatterJobs

extension ShardResult {
    /// The shard as messages name it.
    package var name: String { ShardLabel(shard, label).name }
}

package struct OutputWarnings {
    package private(set) var shardsWithFiles: Int = 0
    private var texts: [String] = []
    /// The first shard whose files in the working directory were discarded, and the number of such shards.
    private var discarding: (first: ShardResult, count: Int)?
    private var hasComplaint: Bool = false

    package init() {}

    package var all: [String] {
        guard let (first, count) = discarding else { return texts }
        let who: String = first.name + (count > 1 ? " (\(count) shards left files)" : "")
        return [OutputWarnings.discarded(first, by: who)] + texts
    }

    package mutating func add(_ warning: String?) { if let warning { texts.append(warning) } }

    package mutating func add(endOf job: ScatterJob) {
        texts += job.warnings
        add(OutputWarnings.missingShards(of: job))
    }

    /// Adds what is wrong with the headers of the joined output. With `strict`, that is an error.
    package mutating func add(aboutHeaders warning: String?, of job: ScatterJob) throws(CoterieError) {
        if let doubt = job.doubt(about: warning, code: .conflict) { throw doubt }
        add(warning)
    }

    /// The warning for a job that has ended without some results, as `minSuccess` or its deadline allows; otherwise
    /// nil.
    package static func missingShards(of job: ScatterJob) -> String? {
        guard job.state == .partial else { return nil }
        let first: String = job.failures.first.map { "; " + job.text(of: $0) } ?? ""
        let missing: Int = job.shardCount - job.done.count
        return "the output is partial: \(missing) of \(job.shardCount) shards failed or did not finish\(first)"
    }

    package mutating func add(shard result: StoredResult) async throws(CoterieError) {
        let head: ShardResult = result.head
        guard head.state == .done else { return }
        if head.facts.fileBytes > 0 { shardsWithFiles += 1 }
        if !head.facts.leftover.isEmpty { discarding = (discarding?.first ?? head, (discarding?.count ?? 0) + 1) }
        if !hasComplaint { hasComplaint = try await addComplaint(of: result, by: head.name) }
    }

    package mutating func add(merge result: StoredResult) async throws(CoterieError) {
        add(result.head.warning)
        if !result.head.facts.leftover.isEmpty { add(OutputWarnings.discarded(result.head, by: "the merge")) }
        _ = try await addComplaint(of: result, by: "the merge")
    }

    package static func discarded(_ head: ShardResult, by who: String) -> String {
        "discarded: \(head.facts.leftover), left by \(who); to keep a file, write it into $COTERIE_OUT"
    }

    /// Looks at the end of standard error. Returns whether it casts doubt on the result.
    private mutating func addComplaint(of result: StoredResult, by who: String) async throws(CoterieError) -> Bool {
        let size: Int = result.size(of: .standardError)
        guard size > 0 else { return false }
        var ending: [UInt8] = []
        try await result.read(.standardError, range: max(0, size - 1_024)..<size) { ending += $0 }
        let doubt: ResultDoubt? = ResultDoubt(standardError: ending)
        add(doubt?.warning(about: who, on: result.head.node))
        return doubt != nil
    }
}
