// A job as those see it who may not read its results. Standard error often repeats input and passwords, so they get none.
// Some of Coterie's own texts quote its last line. Every such quote follows a colon, so these texts end there.
//
// Later stages store texts from this view, so a change of it needs a feature level.
import Model

extension String {
    /// A text that may quote standard error, up to its first colon.
    public var withoutQuote: String { firstRange(of: ": ").map { String(self[..<$0.lowerBound]) } ?? self }
}

extension RootStatus {
    fileprivate var withoutQuotes: RootStatus {
        var status: RootStatus = self
        for at in unfitNodes.indices { status.unfitNodes[at].reason = unfitNodes[at].reason.withoutQuote }
        // A wait with a cause is about storage.
        if waitingCause == nil { status.waiting = waiting.withoutQuote }
        return status
    }
}

extension ScatterJob {
    /// With `each`, a shard's error may quote the shard of an earlier stage. The error of a whole job may quote a stray line
    /// of its stream leaf.
    private func publicError(of failure: GatherFailure) -> String {
        let mayQuote: Bool = failure.shard == nil ? spec.streamLeaf && !failure.node.isEmpty : chain.isEach
        return mayQuote ? failure.error.withoutQuote : failure.error
    }

    public var withoutStandardError: ScatterJob {
        func shown(_ failure: GatherFailure) -> GatherFailure {
            var shown: GatherFailure = failure
            shown.error = publicError(of: failure)
            shown.standardError = ""
            return shown
        }
        var job: ScatterJob = self
        job.failures = failures.map(shown)
        job.end.unfinished = end.unfinished.map(shown)
        job.end.failure = end.failure.map(shown)
        job.status = status.withoutQuotes
        // A path may come from a shard's input.
        job.cacheNotices = []
        if chain.isEach { job.history.removeQuotes() }
        if createdAtLevel < FeatureLevel.unquotedSources, !chain.sources.isEmpty { job.removeQuotesOfSources() }
        return job
    }

    /// An older job has stored what it says about its sources with their quotes.
    private mutating func removeQuotesOfSources() {
        // A warning begins with its stage and a colon.
        func shown(_ warning: String) -> String {
            warning.split(separator: ": ", maxSplits: 2).prefix(2).joined(separator: ": ")
        }
        if let failure = end.failure, failure.cause == .sourceUnusable {
            end.failure?.error = failure.error.withoutQuote
        }
        let inherited: [StageWarning] = provenance?.inherited ?? []
        provenance?.inherited = inherited.map {
            StageWarning(shown($0.text), labelled: $0.text(withLabel: true))
        }
    }

    /// Whether the job's document has standard error for those who may read it.
    public var hasStandardError: Bool {
        end.failure?.standardError.isEmpty == false || failures.contains { !$0.standardError.isEmpty }
    }
}
