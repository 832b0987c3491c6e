// Keeps the end of a failed attempt's standard output, and its files, in the form that ``ResultBlob`` describes.
import Model
import ScatterCore

extension ShardTask {
    /// Whether this failed attempt may be the shard's last. The files of any other failed attempt are not worth
    /// sending.
    func mayBeLastAttempt(_ outcome: AttemptOutcome, in spec: ScatterGatherSpec) -> Bool {
        outcome.verdict == .final || order.number > retries || spec.hedge != .off
    }
}

extension ShardTask.Result {
    /// The most bytes of output files that are kept from a failed attempt. The limit exists because they pass through
    /// the root.
    static let failedFilesLimit: UInt64 = 1 << 30

    /// The result of a command that failed.
    init(failed end: CommandProcess.End, scratch: String) {
        self.init(end.outcome)
        (facts, timing, standardError) = (end.facts, end.timing, end.standardError)
        facts.outputBytes = 0
        facts.fileBytes = 0
        let ending: [UInt8] = end.output.last(AttemptFacts.errorLimit)
        guard !ending.isEmpty || end.files != nil else { return }
        facts.fileBytes = Int(end.files?.count ?? 0)
        let record: [UInt8] =
            ResultBlob.failedAttemptHead(outputBytes: ending.count, fileBytes: facts.fileBytes) + ending
        (output, files, facts.outputBytes) = (ResultBuffer(record, directory: scratch), end.files, record.count)
    }
}
