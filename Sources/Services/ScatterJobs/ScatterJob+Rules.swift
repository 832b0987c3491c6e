// How commands change one job. A command that is sent again after its answer was lost changes nothing and succeeds.
import Model
import Scheduling
import Wire

extension ScatterJob {
    /// The time at which an ended job is removed, or a job with incomplete input is cancelled because its client is
    /// silent, or can no longer be resumed.
    var deadline: UInt64? {
        if isDeleted { return nil }
        if retention.awaitsClient { return endedAt + UInt64(clamping: Limits.networkWait.milliseconds) }
        if state.isTerminal { return endedAt + UInt64(clamping: spec.keep.milliseconds) }
        return isSubmitted ? nil : fedAt + UInt64(clamping: ScatterJobMachine.clientTimeout.milliseconds)
    }

    /// - Parameter loginChecksum: the login that a retry gives a plain job.
    mutating func apply(_ action: ScatterJobCommand.Action, now: UInt64, level: Int, loginChecksum: String? = nil)
        -> SchedulingResult
    {
        switch action {
        case .feed(let feed): return take(feed, now: now)
        case .claim:
            guard !state.isTerminal else { return hasEnded }
            guard !awaitsSources else { return .refused(.conflict, "gather \(id) waits for its sources", hint: nil) }
            if let end = countClaim() { return finish(end, now: now) }
            epoch += 1
            status.running = 0
            status.slowLeaves = []
            status.waiting = ""
            status.waitingCause = nil
            status.directShards = 0
            return .created([UInt64(epoch)])
        case .commit(let commit): return take(commit)
        case .noteAttempts(let epoch, let notes): return epoch == self.epoch ? take(notes, now: now) : isFenced
        case .resume: return resume(now: now)
        case .checkpoint(let report): return take(report, now: now)
        case .update(let update): return take(update)
        case .pin(let image): return pin(to: image, now: now)
        case .identifyDirectory(let inode, let changed):
            return identifyDirectory(as: DirectoryIdentity(inode: inode, changed: changed))
        case .finish(let epoch, let end):
            guard epoch == self.epoch else { return isFenced }
            let isWhole = inputEnded && done.covers(0..<shardCount)
            guard end.state.isTerminal, end.state != .succeeded || isWhole,
                end.merged?.blobs.allSatisfy(\.isValid) ?? true
            else { return invalid("end") }
            return finish(end, now: now)
        case .retry(let retry):
            let earlier: ScatterJob = self
            let result: SchedulingResult = forgettingStaleKeys { job in
                let result: SchedulingResult = job.take(retry, now: now, level: level)
                if result == .done, let loginChecksum, job.leafPod?.isOfPlainJob == true {
                    job.useLoginEnvironment(loginChecksum)
                }
                guard result == .done,
                    let refusal = job.carryCheckpoints(over: earlier, keeping: retry.keepsCheckpoints)
                else { return result }
                job = earlier
                return refusal
            }
            if result == .done { noteRetry(of: earlier) }
            return result
        case .deliver(let position, let isWhole, let run):
            return acknowledge(position, isWhole: isWhole, isSkim: false, run: run, now: now, level: level)
        case .skim(let position, let run):
            return acknowledge(position, isWhole: true, isSkim: true, run: run, now: now, level: level)
        case .rootFailed(let reason):
            guard !state.isTerminal else { return .unchanged }
            countRootFailure(now: now)
            guard rootFailures >= ScatterJobMachine.rootFailureLimit else { return .done }
            return finish(JobEnd(.failed, because: "the root pod failed: \(reason)"), now: now)
        case .nodeEnded(let node):
            guard status.runningShards.contains(where: { $0.node == node }) else { return .unchanged }
            status.runningShards.removeAll { $0.node == node }
            return .done
        case .relocate(let blobs):
            let holders = Dictionary(blobs.filter(\.isValid).map { ($0.digest, $0.holders) }) { first, _ in first }
            changeBlobs { if !$0.isReleased, let new = holders[$0.digest] { $0.holders = new } }
            return .done
        case .create, .reclaim, .handOver, .release: preconditionFailure("the machine handles these")
        }
    }

    /// Ends the job. Only the first end counts, so a root that finishes after its job was cancelled changes nothing.
    mutating func finish(_ end: JobEnd, now: UInt64) -> SchedulingResult {
        guard !state.isTerminal else { return .unchanged }
        self.end = end
        self.end.failure = end.failure.map(ScatterJob.clipped)
        self.end.setupOutput = end.setupOutput.ending(bytes: GatherFailure.standardErrorBytes)
        self.end.unfinished = ScatterJob.bounded(end.unfinished)
        endedAt = now
        status.running = 0
        status.waiting = ""
        status.runningShards = []
        status.slowLeaves = []
        status.lostStarts = 0
        status.waitingCause = nil
        if end.state == .succeeded || end.state == .partial { status.noteMergeSucceeded() }
        cancelRunningAttempts(now: now)
        return .done
    }

    private mutating func take(_ feed: ScatterJobCommand.Feed, now: UInt64) -> SchedulingResult {
        if feed.notes != .absent { return take(feed.notes) }
        if feed.value != .absent { return take(feed.value, at: feed.position, now: now) }
        if !feed.droppedValues.isEmpty { return drop(values: feed.droppedValues) }
        if !feed.held.isEmpty { return take(held: feed, now: now) }
        if !feed.filesDigest.isEmpty { return take(archive: feed, now: now) }
        guard feed.epoch > 0 else {
            return chain.input == nil ? take(input: feed, now: now) : take(clientFiles: feed, now: now)
        }
        guard feed.epoch == epoch else { return isFenced }
        guard !state.isTerminal else { return hasEnded }
        if !feed.inheritedHeader.isEmpty { return take(inheritedHeader: feed.inheritedHeader) }
        if !feed.borrowed.isEmpty { return take(borrowed: feed.borrowed) }
        guard chain.isReady, chain.input != nil || !feed.sourceFiles.isEmpty else { return invalid("data of a source") }
        let result: SchedulingResult =
            feed.sourceFiles.isEmpty ? take(input: feed, now: now) : take(sourceFiles: feed.sourceFiles)
        guard result == .done else { return result }
        chain.note(feed.warnings)
        if feed.shardBytes > 0, case .bytes = spec.sharder { spec.sharder = .bytes(feed.shardBytes) }
        return result
    }

    mutating func take(input feed: ScatterJobCommand.Feed, now: UInt64) -> SchedulingResult {
        guard !state.isTerminal else { return inputEnded ? .unchanged : hasEnded }
        guard !inputEnded else { return .unchanged }
        if !feed.segments.isEmpty, feed.position != input.count {
            return input.last?.blob.digest == feed.segments.last?.blob.digest
                ? .unchanged : invalid("position of input")
        }
        var last = input.last ?? InputSegment()
        for segment in feed.segments {
            guard segment.blob.isValid, segment.endByte >= last.endByte, segment.cutByte <= segment.endByte,
                (last.endShard...ScatterGatherSpec.shardLimit).contains(segment.endShard)
            else { return invalid("input segment") }
            guard segment.homes.allSatisfy({ $0.shards.end <= segment.endShard }) else { return invalid("location") }
            last = segment
        }
        guard (feed.files + feed.header + feed.rows).allSatisfy(\.isValid), isOpen || feed.opens || feed == .absent
        else {
            return invalid("start of the input")
        }
        if feed.opens, !isOpen {
            (isOpen, files, header) = (
                true, filesDigest.isEmpty && chain.input == nil ? feed.files : files, feed.header
            )
        }
        input += feed.segments
        if feed.isLast { rows = feed.rows }
        (inputEnded, fedAt) = (feed.isLast, now)
        return .done
    }

    private mutating func take(archive feed: ScatterJobCommand.Feed, now: UInt64) -> SchedulingResult {
        guard feed.filesDigest != (feed.isBase ? baseDigest : filesDigest) else { return .unchanged }
        guard !state.isTerminal else { return hasEnded }
        guard !isOpen, !isSubmitted else {
            return .refused(.conflict, "gather \(id) has started", hint: "send the files before the input")
        }
        guard ContentDigest(digits: feed.filesDigest) != nil, feed.files.allSatisfy(\.isValid) else {
            return invalid("shipped file")
        }
        if feed.isBase {
            (baseFiles, baseDigest, fedAt) = (feed.files, feed.filesDigest, now)
        } else {
            (files, filesDigest, fedAt) = (feed.files, feed.filesDigest, now)
        }
        return .done
    }

    private mutating func take(_ commit: ScatterJobCommand.Commit) -> SchedulingResult {
        guard commit.epoch == epoch, epoch > 0 else { return isFenced }
        guard !state.isTerminal else { return hasEnded }
        if commit.cacheKeys != .absent { return take(keysOf: commit) }
        guard commit.referred.allSatisfy(\.isValid) else { return invalid("reused result") }
        if !commit.batches.isEmpty, commit.position != results.count {
            let isRepeated = results.last?.blobs.first?.digest == commit.batches.last?.blobs.first?.digest
            return isRepeated ? .unchanged : invalid("position of results")
        }
        var new = ShardSet()
        for batch in commit.batches {
            guard !batch.blobs.isEmpty, batch.blobs.allSatisfy(\.isValid) else { return invalid("result batch") }
            for shards in [batch.done, batch.failed, batch.timedOut] {
                guard shards.end <= shardCount,
                    [new, done, failed, timedOut].allSatisfy({ $0.isDisjoint(with: shards) })
                else { return invalid("shard in a result batch") }
                new.formUnion(shards)
            }
        }
        for batch in commit.batches { append(batch) }
        if !commit.batches.isEmpty {
            forgetFinishedAttempts()
            checkpoints.forget(done)
            // A retry has accepted the shorter output for this job alone.
            for batch in commit.batches where rules == .checked { superseded.formUnion(batch.shortened) }
        }
        refer(to: commit.referred)
        note(commit.cacheNotices)
        if !commit.batches.isEmpty { rootFailures = 0 }
        if !commit.failures.isEmpty { failures = ScatterJob.bounded(failures + commit.failures) }
        let earlier: RootStatus = status
        status = commit.status
        status.keepMergeFindings(of: earlier)
        (status.retried, status.hedged) = (min(status.retried, 1 << 31), min(status.hedged, 1 << 31))
        status.waiting = status.waiting.clipped(SchedulingLimits.reasonBytes)
        status.directShards = min(status.directShards, ScatterGatherSpec.shardLimit)
        if !status.stoppedAttempts.isValid { status.stoppedAttempts = .absent }
        status.unfitNodes = status.unfitNodes.prefix(UnfitNode.limit).filter(\.isValid)
        status.slowLeaves = status.slowLeaves.prefix(ScatterGatherSpec.parallelLimit).filter(\.isValid)
        status.lostStarts = min(status.lostStarts, RootStatus.lostStartLimit)
        status.nodes = status.nodes.prefix(64).filter { $0.node.utf8.count <= Limits.nameBytes }
        status.runningShards = status.runningShards.prefix(ScatterGatherSpec.parallelLimit).filter {
            max($0.pod.utf8.count, $0.node.utf8.count) <= Limits.nameBytes
        }
        return .done
    }

    private mutating func take(_ retry: ScatterJobCommand.Retry, now: UInt64, level: Int) -> SchedulingResult {
        func refused(_ why: String, _ hint: String) -> SchedulingResult {
            .refused(.conflict, "gather \(id) \(why)", hint: hint)
        }
        guard retry.run == run else { return .unchanged }
        guard state.isTerminal else { return refused("is running", "wait for it, or cancel it first") }
        guard isSubmitted else { return refused("did not get all its input", "run its scatter command again") }
        guard rootPod != nil else {
            return refused("was applied by hand", "delete it and its pods, and apply them again")
        }
        var spec = spec
        (spec.leaf, spec.merge) = (retry.leaf ?? spec.leaf, retry.merge ?? spec.merge)
        retry.changes.apply(to: &spec)
        if let why = retry.changes.violation ?? spec.violation { return .refused(.badInput, why, hint: nil) }
        guard spec.environment.count <= PodLimits.environment else {
            return .refused(.badInput, "a job has at most \(PodLimits.environment) variables", hint: nil)
        }
        guard retry.files.allSatisfy(\.isValid) else { return invalid("shipped file") }
        guard state != .succeeded || retry.merge != nil else { return .unchanged }
        if level >= FeatureLevel.retryProtection || spec.merge != nil && hasReleasedResults, let refusal = retryRefusal
        {
            return .refused(refusal.code, refusal.message, hint: refusal.hint)
        }
        guard let pods = retry.changes.pods(of: self) else {
            return .refused(.badInput, "the pods of gather \(id) have no room for so many tags", hint: nil)
        }
        self.spec = spec
        (rootPod, leafPod) = pods
        if !retry.files.isEmpty { (files, filesDigest) = (retry.files, "") }
        steerRetry(retry.changes)
        (run, startedAt) = (run + 1, now)
        if !steering.startsNoShards { (firstBatchOfRun, failures) = (results.count, []) }
        end = .absent
        rootFailures = 0
        delivered = 0
        (isCollected, retention.isSkimmed) = (false, false)
        retention.hasFinalStage = false
        status.unfitNodes = []
        if !retry.files.isEmpty { chain.isArchiveChecked = false }
        if !neededSources.isEmpty { chain.isReady = false }
        // A root of the previous run may still be alive. Only the root with the current epoch may commit, so raise the
        // epoch.
        epoch += 1
        if createdAtLevel >= FeatureLevel.separation { history.epochBeforeRun = epoch }
        derive()
        return .done
    }

    /// Why a retry could not give the whole result; nil if it could.
    public var retryRefusal: CoterieError? {
        if hasMisalignedAnswers {
            return CoterieError(
                .conflict, "the stored results of gather \(id) may belong to the wrong shards",
                hint: "correct the stream leaf, and run its scatter command again")
        }
        guard hasReleasedResults else { return nil }
        return CoterieError(
            .conflict, "gather \(id) no longer has all its results, which were delivered and then removed to make room",
            hint: "run its scatter command again")
    }

    var hasEnded: SchedulingResult {
        .refused(.conflict, "gather \(id) has ended (\(state.rawValue))", hint: nil)
    }
    private var isFenced: SchedulingResult { .refused(.conflict, "gather \(id) has a newer root", hint: nil) }
    func invalid(_ what: String) -> SchedulingResult {
        .refused(.badInput, "gather \(id): invalid \(what)", hint: nil)
    }

    private static func clipped(_ failure: GatherFailure) -> GatherFailure {
        GatherFailure(
            shard: failure.shard, node: failure.node.clipped(Limits.nameBytes), attempts: failure.attempts,
            error: failure.error.clipped(GatherFailure.errorBytes),
            standardError: failure.standardError.ending(bytes: GatherFailure.standardErrorBytes),
            cause: failure.recordedCause)
    }

    /// The failures of the shards with the lowest numbers, cut to the limits of a job's JSON document.
    private static func bounded(_ failures: [GatherFailure]) -> [GatherFailure] {
        let first = failures.sorted { $0.shard ?? 0 < $1.shard ?? 0 }.prefix(GatherProgress.failureLimit)
        var progress = GatherProgress(failures: first.map(clipped))
        progress.shortenStandardErrors()
        return progress.failures
    }
}
