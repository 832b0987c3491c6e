// Reads the log of a scatter job, for all kinds of client. The log has the standard error of finished shards, the
// standard output of failed shards, and the tails of both streams of running shards and of slow attempts that have ended
// without a result. Output that was shown while a
// shard ran is not repeated when the shard finishes.
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

package struct LogChunk: Sendable {
    package enum Stream: String, Sendable {
        case stdout, stderr
        /// One line that says why the shard or the job failed.
        case failure
    }

    /// The shard's number; nil for the merge, and for the job as a whole.
    package var shard: Int?
    package var attempt: Int
    package var node: String
    package var stream: Stream
    /// The offset of `bytes` in the attempt's output stream. Only the last 1 MiB of a stream is stored, so for a longer
    /// stream the offset may count from the start of that stored tail.
    package var offset: Int
    package var bytes: [UInt8]
    /// The attempt has ended, so no more of this stream follows.
    package var isLast: Bool
}

package final class JobLog {
    package typealias Emit = (LogChunk) async throws(CoterieError) -> Void

    private static let interval: TimeSpan = .milliseconds(500)
    /// How many of the bytes last shown of a running stream are remembered. When the shard finishes, only the tail of
    /// the stream is stored, so offsets no longer match. Searching that tail for these bytes finds where to continue.
    private static let anchorBytes: Int = 256

    /// Called after each poll of the job. The argument says whether the job's root has answered.
    package var onRound: ((Bool) -> Void)?

    private let handle: JobHandle
    private let root: RootConnection
    private let reader: ResultReader
    private let shard: Int?
    private let onlyRunning: Bool
    /// For each unfinished shard, the attempts that have been shown, with the last bytes of their streams.
    private var seen: [Int: [ShardActivity]] = [:]
    private var shownAttempts: Set<SlowAttempt.ID> = []
    /// The job's restarts and finished shards when its history was last read; nil before the first read.
    private var historyMark: [Int]?

    /// - Parameter onlyRunning: leave out the stored logs of finished shards.
    package init(_ api: ClusterAPI, _ handle: JobHandle, shard: Int?, onlyRunning: Bool = false) throws(CoterieError) {
        if let shard, shard < 0 || handle.job.inputEnded && shard >= handle.job.shardCount {
            throw CoterieError(.notFound, "gather \(handle.id) has no shard \(shard)")
        }
        self.handle = handle
        self.shard = shard
        self.onlyRunning = onlyRunning
        (root, reader) = (RootConnection(api, handle), ResultReader(handle, follows: false, onlyNotes: true))
    }

    /// - Parameter follows: continue until the job, or the chosen shard, has ended.
    package func read(follows: Bool, _ emit: Emit) async throws(CoterieError) {
        defer { root.close() }
        while true {
            let isOver: Bool = handle.job.state.isTerminal || shard.map(handle.job.isSettled) ?? false
            try await showStored(emit)
            if isOver { return onlyRunning || shard != nil ? () : try await showEnd(emit) }
            let running: [ShardActivity]? =
                follows ? try await root.tryRunning(request) : try await root.running(request)
            for activity in running ?? [] where !handle.job.isSettled(activity.shard) { try await show(activity, emit) }
            if let running {
                // A direct shard (one that a client sends straight to the root) is never marked as finished in the
                // job's record, so forget it once it no longer runs.
                let numbers: Set<Int> = Set(running.map(\.shard))
                seen = seen.filter { !DirectShards.numbers.contains($0.key) || numbers.contains($0.key) }
            }
            onRound?(running != nil)
            if !follows {
                // Read the stored logs again. A shard that finished after the first read and before the request to the
                // root would otherwise be missed by both.
                try await handle.refresh()
                return try await showStored(emit)
            }
            await handle.loop.sleep(JobLog.interval)
            try await handle.refresh()
        }
    }

    // MARK: - Running shards

    private var request: Inspection.Request {
        var request = Inspection.Request()
        request.shard = shard
        request.tailBytes = Inspection.Request.tailLimit
        request.seen = seen.values.joined().map { known in
            var position = ShardActivity(shard: known.shard, attempt: known.attempt, node: known.node)
            position.output = StreamEnd(total: known.output.total)
            position.standardError = StreamEnd(total: known.standardError.total)
            return position
        }
        return request
    }

    private func show(_ activity: ShardActivity, _ emit: Emit) async throws(CoterieError) {
        var attempts: [ShardActivity] = seen[activity.shard] ?? []
        var known: ShardActivity =
            attempts.firstIndex { $0.attempt == activity.attempt && $0.node == activity.node }
            .map { attempts.remove(at: $0) }
            ?? ShardActivity(shard: activity.shard, attempt: activity.attempt, node: activity.node)
        let streams: [(LogChunk.Stream, WritableKeyPath<ShardActivity, StreamEnd>)] = [
            (.stdout, \.output), (.stderr, \.standardError),
        ]
        for (stream, part) in streams where !activity[keyPath: part].bytes.isEmpty {
            let old: StreamEnd = known[keyPath: part]
            let new: StreamEnd = activity[keyPath: part]
            let joined: [UInt8] = (new.offset == old.total ? old.bytes : []) + new.bytes
            known[keyPath: part] = StreamEnd(total: new.total, bytes: Array(joined.suffix(JobLog.anchorBytes)))
            try await emit(
                LogChunk(
                    shard: activity.shard, attempt: activity.attempt, node: activity.node, stream: stream,
                    offset: new.offset, bytes: new.bytes, isLast: false))
        }
        // A shard has at most three attempts at a time.
        seen[activity.shard] = attempts.suffix(2) + [known]
    }

    // MARK: - Earlier attempts

    private func showHistory(_ emit: Emit) async throws(CoterieError) {
        let job: ScatterJob = handle.job
        let mark: [Int] = [job.history.restarts, job.settledCount - job.done.count, job.state.isTerminal ? 1 : 0]
        guard exchange(&historyMark, with: mark) != mark else { return }
        for attempt in try await handle.history().ended where shard ?? attempt.shard == attempt.shard {
            let isStored: Bool = attempt.run == job.run && attempt.endsShard
            guard !isStored, shownAttempts.insert(attempt.id).inserted else { continue }
            let known: ShardActivity? = seen[attempt.shard]?.last {
                attempt.run == job.run && $0.attempt == attempt.number && $0.node == attempt.node
            }
            seen[attempt.shard]?.removeAll { $0 == known }
            let run: String = attempt.run == job.run ? "" : " of run \(attempt.run + 1)"
            let end = "attempt \(attempt.number)\(run) ended after \(attempt.durationText): \(attempt.error)\n"
            let streams: [(LogChunk.Stream, String, StreamEnd?)] = [
                (.stdout, attempt.output, known?.output), (.stderr, attempt.standardError, known?.standardError),
                (.failure, end, nil),
            ]
            for (stream, text, shown) in streams where !text.isEmpty || shown != nil {
                let rest: [UInt8] = JobLog.rest(ofTail: Array(text.utf8), after: shown?.bytes ?? [])
                try await emit(
                    LogChunk(
                        shard: attempt.shard, attempt: attempt.number, node: attempt.node, stream: stream,
                        offset: shown?.total ?? 0, bytes: rest, isLast: true))
            }
        }
    }

    /// The part of a short tail that follows the bytes shown last. A tail without them is repeated whole, because it may
    /// be newer.
    private static func rest(ofTail tail: [UInt8], after shown: [UInt8]) -> [UInt8] {
        guard !shown.isEmpty else { return tail }
        let end: Int? = (0...tail.count).last { tail[..<$0].suffix(shown.count) == shown[...] }
        return Array(tail[(end ?? 0)...])
    }

    // MARK: - Finished shards

    private func showStored(_ emit: Emit) async throws(CoterieError) {
        if onlyRunning { return seen = seen.filter { !handle.job.isSettled($0.key) } }
        try await showHistory(emit)
        while shard == nil, let result = try await reader.next() { try await show(result, emit) }
        // The reader skips shards that have only standard output. So fetch two kinds of shard by number: the shard that
        // the caller chose, or else the shards whose output was shown while they ran.
        for number in shard.map({ [$0] }) ?? seen.keys.sorted() where handle.job.isSettled(number) {
            do throws(CoterieError) {
                if let result = try await reader.result(of: number) { try await show(result, emit) }
            } catch {
                // Another client has taken the result, and it has been removed.
                guard error.code == .notFound, shard == nil else { throw error }
            }
            seen[number] = nil
        }
    }

    private func show(_ result: StoredResult, _ emit: Emit) async throws(CoterieError) {
        let head: ShardResult = result.head
        let known: ShardActivity? = seen.removeValue(forKey: head.shard)?.last {
            $0.attempt == head.attempts && $0.node == head.node
        }
        func pass(_ stream: LogChunk.Stream, _ end: StreamEnd) async throws(CoterieError) {
            guard !end.bytes.isEmpty || known != nil else { return }
            try await emit(
                LogChunk(
                    shard: head.shard, attempt: head.attempts, node: head.node, stream: stream, offset: end.offset,
                    bytes: end.bytes, isLast: true))
        }
        if let failed = result.failedAttempt {
            try await pass(.stdout, JobLog.rest(of: failed.outputEnding(AttemptFacts.errorLimit), after: known?.output))
        } else if let shown = known?.output.total, shown > 0, head.state == .done {
            let size: Int = result.size(of: .output)
            let rest: [UInt8] = try await result.outputEnding(min(max(0, size - shown), Inspection.Request.tailLimit))
            try await pass(.stdout, StreamEnd(total: size, bytes: rest))
        }
        try await pass(.stderr, JobLog.rest(of: result.standardError(), after: known?.standardError))
        guard head.state != .done else { return }
        let failure = GatherFailure(shard: head.shard, node: head.node, attempts: head.attempts, error: head.error)
        try await emit(LogChunk(failure))
    }

    /// Returns the part of a finished shard's stored stream that follows what was already shown while the shard ran.
    private static func rest(of stored: [UInt8], after shown: StreamEnd?) -> StreamEnd {
        guard let shown, shown.total > 0 else { return StreamEnd(bytes: stored) }
        func isEnd(_ position: Int) -> Bool { stored[..<position].suffix(shown.bytes.count) == shown.bytes[...] }
        let highest: Int = min(shown.total, stored.count)
        let lowest: Int = stored.count < AttemptFacts.errorLimit ? highest : 0
        let start: Int = (lowest...highest).last(where: isEnd) ?? 0
        return StreamEnd(total: shown.total + stored.count - start, bytes: Array(stored[start...]))
    }

    private func showEnd(_ emit: Emit) async throws(CoterieError) {
        let end: JobEnd = handle.job.end
        var (node, errors): (String, [UInt8]) = (
            end.failure?.node ?? "", Array((end.failure?.standardError ?? "").utf8)
        )
        if end.merged?.blobs.contains(where: \.isReleased) == false, let merged = try await reader.merged() {
            (node, errors) = (end.failure?.node ?? merged.head.node, try await merged.standardError())
        }
        for failure in end.unfinished { try await emit(LogChunk(failure)) }
        if !errors.isEmpty {
            try await emit(
                LogChunk(shard: nil, attempt: 1, node: node, stream: .stderr, offset: 0, bytes: errors, isLast: true))
        }
        if let failure = end.failure { try await emit(LogChunk(failure)) }
    }
}

extension LogChunk {
    package init(_ failure: GatherFailure) {
        self.init(
            shard: failure.shard, attempt: failure.attempts, node: failure.node, stream: .failure, offset: 0,
            bytes: Array("\(failure.error) (attempts: \(failure.attempts))\n".utf8), isLast: true)
    }
}
