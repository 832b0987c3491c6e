// The rules that all clients share for a job's results: how the output is joined, what `--strict` refuses, and when the
// cluster is told that results have been delivered.
import EventLoop
import JobFiles
import Model
import ScatterCore
import ScatterJobs

/// One pass over the results of a job.
package final class JobResults {
    package typealias Sink = (ArraySlice<UInt8>) async throws(CoterieError) -> Void

    package let reader: ResultReader
    /// When a part of the results was last acknowledged, or else when the pass began.
    package private(set) var acknowledgedAt: MonotonicTime
    private let handle: JobHandle
    private let start: Int
    /// The job's run number when the pass began. Each retry of the job starts a new run, and a position in the results
    /// is valid only within one run.
    private let run: Int
    private var joined: JoinedOutput?
    private var mergeWarning: String?
    /// The acknowledgement of the whole result has been sent, so no other may follow.
    private var isAcknowledged: Bool = false

    /// - Parameter start: the position in the results at which to begin, to continue the output of an earlier pass.
    package init(_ handle: JobHandle, from start: Int = 0, follows: Bool, onlyNotes: Bool = false) {
        self.handle = handle
        self.start = start
        reader = ResultReader(handle, from: start, follows: follows, onlyNotes: onlyNotes)
        run = handle.job.run
        acknowledgedAt = handle.loop.now
    }

    // MARK: - Joining

    /// Why the output so far may have too many or too few headers.
    package var headerWarning: String? { mergeWarning ?? joined?.warning }

    /// The result that takes the place of the shards' output. Nil if no merge has run.
    package func merged() async throws(CoterieError) -> StoredResult? {
        let merged = try await reader.merged()
        mergeWarning = merged?.head.warning
        return merged
    }

    /// Passes on the output of one shard, without a header that has been passed on before.
    package func pass(_ result: StoredResult, to take: Sink) async throws(CoterieError) {
        var output = try await joinedOutput()
        try await output.pass(result, to: take)
        joined = output
    }

    /// Passes on the output of all remaining shards that have succeeded.
    package func passShards(to take: Sink) async throws(CoterieError) {
        _ = try await joinedOutput()
        while let result = try await reader.next() {
            if result.head.state == .done { try await pass(result, to: take) }
        }
    }

    /// The length of what ``passShards(to:)`` gives for an ended job, and the ``headerWarning`` at its end.
    package func measure() async throws(CoterieError) -> (bytes: Int, warning: String?) {
        let output = try await joinedOutput()
        return try await output.measure(handle)
    }

    /// Made at first use, because a running job may not have stored its header before its first result.
    private func joinedOutput() async throws(CoterieError) -> JoinedOutput {
        if let joined { return joined }
        var output = try await JoinedOutput(handle)
        if start > 0 { try await output.skipBeginning(of: handle, until: start) }
        joined = output
        return output
    }

    // MARK: - Acknowledging

    /// Whether the job has succeeded. Every reading is acknowledged, because the results that were used last stay longest.
    package var awaitsAcknowledgement: Bool { handle.job.state == .succeeded && !isAcknowledged }

    /// Lets the cluster remove the results before `position` when it needs room. Does nothing in a job with a merge
    /// command, which needs all results. A lost acknowledgement only keeps results longer, so failures are ignored.
    package func acknowledge(upTo position: Int) async {
        guard handle.job.spec.merge == nil, position > handle.job.delivered, !isAcknowledged else { return }
        acknowledgedAt = handle.loop.now
        _ = try? await handle.send(.deliver(position: position, isWhole: false, run: run))
    }

    /// Tells the cluster that the whole result, which ends at `position`, has been delivered.
    /// - Parameter isSkim: whether its reader may have left the end unread.
    package func acknowledgeAll(upTo position: Int, isSkim: Bool = false) async {
        guard awaitsAcknowledgement else { return }
        isAcknowledged = true
        let end = handle.job.spec.merge == nil ? position : 0
        _ = try? await handle.send(
            isSkim ? .skim(position: end, run: run) : .deliver(position: end, isWhole: true, run: run))
    }
}

// MARK: - Strict jobs

extension ScatterJob {
    /// Whether warnings about the result become errors. True for a strict job, unless it has failed or was cancelled,
    /// because that outcome is then the error to report.
    var refusesDoubts: Bool { spec.strict && (state == .succeeded || state == .partial) }

    /// Whether this warning about the job's output is an error for a strict reader. If the job has only inherited its
    /// header, its results need not be that table any more, so it is an error only if lines were removed.
    package func distrusts(headerWarning warning: String) -> Bool {
        inheritedHeader.isEmpty || spec.outputHeader != nil || rules == .checked && HeaderFilter.reportsRemoval(warning)
    }

    /// The error that replaces a warning about the result in a strict job. Nil if there is no warning, or if it remains
    /// only a warning.
    /// - Parameter code: `failed` on the command line, `conflict` in the console and the libraries.
    package func doubt(about warning: String?, code: CoterieError.Code) -> CoterieError? {
        guard let warning, refusesDoubts, distrusts(headerWarning: warning) else { return nil }
        return CoterieError(doubt: warning, code: code)
    }
}

extension JobHandle {
    /// Checks a folder that has received all files of this job.
    package func check(_ folder: OutputFolder) async throws(CoterieError) -> (doubt: CoterieError?, warning: String?) {
        // Such a job discards nothing, and its files belong among others.
        guard !job.spec.inPlace else { return (nil, nil) }
        let (hasFile, warning): (Bool, String?) = await loop.blocking {
            (folder.hasReceivedFile, folder.otherFilesWarning())
        }
        return (hasFile ? nil : try await missingFilesError(code: .failed), warning)
    }
}

// MARK: - Buffering

extension ArraySlice<UInt8> {
    /// Like `+=`, which is slow for many short results in the commands' targets, because those are not optimised.
    package mutating func append(output: ArraySlice<UInt8>) { self += output }
}
