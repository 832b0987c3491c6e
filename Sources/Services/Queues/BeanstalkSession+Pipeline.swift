// Turns the commands that a client has pipelined into one command of the replicated log.
//
//     reserve reserve delete 7 delete 8 reserve  ──▶  pipeline([reserve × 2, delete 7, delete 8, reserve])
//
// The queue executes the longest prefix that succeeds. The session answers those commands, and then proposes the next
// command on its own. So a pipeline needs no code of its own for a reserve that waits or a command that fails.
import Model

extension BeanstalkSession {
    /// A batch takes no more puts once their bodies have this many bytes in total. The last body may exceed the limit.
    private static let batchBytes = 262_144

    /// The unit (a parsed put, command or syntax error) at this position of ``lookahead``. Parses more input if
    /// necessary.
    private mutating func unit(at position: Int) -> Unit? {
        if position == lookahead.count, let unit = parse() { lookahead.append(unit) }
        return position < lookahead.count ? lookahead[lookahead.startIndex + position] : nil
    }

    /// Proposes this put together with the puts that directly follow it in the input.
    mutating func gather(from first: NewJob) {
        var jobs = [first]
        var bytes = first.body.count
        while jobs.count < QueueLimits.pipeline, bytes < BeanstalkSession.batchBytes, case .put(let job)? = unit(at: 0)
        {
            lookahead.removeFirst()
            jobs.append(job)
            bytes += job.body.count
        }
        propose(.put(jobs), .put(jobs))
    }

    /// Proposes the next commands of the input as one pipeline, and returns true. Returns false if fewer than two of
    /// them can go into a pipeline, or if all are puts, which ``gather(from:)`` batches.
    mutating func proposePipeline() -> Bool {
        var commands: [QueueCommand] = []
        var puts: [NewJob] = []
        var (count, bytes) = (0, 0)
        while count < QueueLimits.pipeline, bytes < BeanstalkSession.batchBytes, let unit = unit(at: count) {
            if case .put(let job) = unit {
                // A job near the maximum size of a log entry leaves no room for other commands.
                guard job.body.count <= BeanstalkSession.batchBytes else { break }
                puts.append(job)
                bytes += job.body.count
            } else {
                guard case .command(let next) = unit, let command = pipelined(next) else { break }
                if !puts.isEmpty { commands.append(.put(puts)) }
                puts = []
                if case .reserve = command, case .reserve(let tubes, _, let jobs)? = commands.last {
                    commands[commands.count - 1] = .reserve(tubes: tubes, holder: holder, count: jobs + 1)
                } else {
                    if case .reserve = command { bytes = watchedTubes.reduce(bytes) { $0 + $1.utf8.count } }
                    commands.append(command)
                }
            }
            count += 1
        }
        guard count > 1, !commands.isEmpty else { return false }
        if !puts.isEmpty { commands.append(.put(puts)) }
        propose(.pipeline(commands), .pipeline(commands))
        return true
    }

    /// The queue command for use in a pipeline; nil if the command must run alone. If an earlier command of the
    /// pipeline invalidates the lease token, the queue stops the pipeline at this command.
    private func pipelined(_ command: BeanstalkCommand) -> QueueCommand? {
        switch command {
        case .reserve: hasEndedReserves ? nil : .reserve(tubes: watchedTubes, holder: holder, count: 1)
        case .delete(let id): .delete(id: id, lease: held[id])
        case .release(let id, let priority, let delay):
            held[id].map { .release(id: id, lease: $0, priority: priority, delayMilliseconds: UInt64(delay) * 1_000) }
        case .bury(let id, let priority): held[id].map { .bury(id: id, lease: $0, priority: priority) }
        case .touch(let id): held[id].map { .touch(id: id, lease: $0) }
        default: nil
        }
    }

    /// Answers those commands of a pipeline that were executed. If the node refused the whole pipeline, no command was
    /// executed.
    mutating func finishPipeline(_ commands: [QueueCommand], with result: QueueResult) {
        var results: [QueueResult] = []
        if case .pipeline(let executed) = result { results = executed }
        var isComplete = results.count == commands.count
        for (command, result) in zip(commands, results) {
            switch (command, result) {
            case (.put(let jobs), _):
                lookahead.removeFirst(jobs.count)
                replyToPut(result)
            case (.reserve(_, _, let count), .reserved(let jobs)):
                isWorker = true
                isComplete = isComplete && jobs.count == count
                for job in jobs {
                    if case .command(.reserve(_, let isPlain))? = lookahead.popFirst() {
                        counts[isPlain ? .reserve : .reserveWithTimeout] += 1
                    }
                    replyReserved(.reserved([job]))
                }
            case (.delete(let id, _), _): finishPipelined(.delete(id, byLease: false), with: result)
            case (.release(let id, _, _, _), _): finishPipelined(.release(id), with: result)
            case (.bury(let id, _, _), _): finishPipelined(.bury(id), with: result)
            case (.touch(let id, _), _): finishPipelined(.touch(id), with: result)
            default: return close()
            }
        }
        isPipelineStalled = !isComplete
    }

    private mutating func finishPipelined(_ work: Work, with result: QueueResult) {
        lookahead.removeFirst()
        finish(work, with: result)
    }
}
