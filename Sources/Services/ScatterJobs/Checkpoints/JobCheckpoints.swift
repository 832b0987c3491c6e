// The checkpoints of a job's unfinished shards in its replicated record, and the rules by which they are replaced, kept and
// dropped.
//
// These rules keep the versions of a shard in one line:
//
// - Every report announces a version (run, attempt, serial), and shuts out all lower ones. An attempt reports before it
//   restores, before each upload, and to commit. After a success within 250 ms, a leaf skips the first report for a
//   shard that the record does not know. That attempt reports once it has run that long or is stopped.
// - A root that prefers an earlier attempt gives it a higher id. The attempt can then store again only if no other has
//   since it began, so each version continues the stored one.
// - A node removes a marked blob that the record does not name as soon as its version is shut out.
// - The record and the leaf each judge from the fingerprints of a version and of those before it whether it is
//   progress. The leaf tells its root, and again in the report of a time limit, which may reach another root. The bound
//   on progress is the attempt's number, which roots inherit anyway.
import Model
import Scheduling
import Wire

/// The checkpoint of one shard, and who may replace it.
public struct ShardCheckpoint: TaggedRecord, Sendable {
    public internal(set) var shard: Int = 0
    /// The highest version that was announced. No lower one can be committed any more.
    var latest: CheckpointVersion = .absent
    /// The leaf that announced it; empty once that attempt has nothing more to store.
    public internal(set) var pod: String = ""
    public internal(set) var stored: StoredCheckpoint?
    /// See ``CheckpointReport/problem``.
    public internal(set) var problem: String = ""

    public static var absent: ShardCheckpoint { ShardCheckpoint() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &latest)
        field(3, &pod)
        field(4, &stored)
        field(5, &problem)
    }

    var withoutBlobs: ShardCheckpoint {
        var plain: ShardCheckpoint = self
        plain.stored?.blobs = []
        plain.stored?.hostLists = []
        plain.stored?.node = ""
        plain.stored?.writer = nil
        return plain
    }
}

public struct JobCheckpoints: TaggedRecord, Sendable {
    /// The most warnings that are kept, and the most problems that are named.
    private static let namedLimit: Int = 3
    private static let textBytes: Int = 600

    /// Sorted by shard. A follower's copy has only the first few that have a problem.
    public private(set) var shards: [ShardCheckpoint] = []
    /// The checkpoints of earlier runs were dropped, so their attempts that are still stopping must not store one.
    private var firstRun: Int = 0
    /// The run since which the job has its cache recipe.
    fileprivate var recipeRun: Int = 0
    private var lastingWarnings: [String] = []
    /// Whether the last retry has asked a strict job to continue from versions that ``StoredCheckpoint/followsOutput``.
    fileprivate var acceptsShorterOutput: Bool = false

    public static var absent: JobCheckpoints { JobCheckpoints() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shards)
        field(2, &firstRun)
        field(3, &recipeRun)
        field(4, &lastingWarnings)
        field(5, &acceptsShorterOutput)
    }

    func position(of shard: Int) -> Int { shards.partitioningIndex { $0.shard >= shard } }

    public subscript(shard: Int) -> ShardCheckpoint? {
        let at: Int = position(of: shard)
        return at < shards.count && shards[at].shard == shard ? shards[at] : nil
    }

    var blobs: [Blob] { shards.compactMap(\.stored).flatMap { $0.blobs + $0.hostLists } }
    var storedShards: [Int] { shards.filter { $0.stored != nil }.map(\.shard) }

    private var troubled: [ShardCheckpoint] {
        Array(shards.lazy.filter { !$0.problem.isEmpty }.prefix(JobCheckpoints.namedLimit))
    }

    public var warnings: [String] { lastingWarnings + troubled.map { "shard \($0.shard) \($0.problem)" } }

    var forFollowers: JobCheckpoints {
        var brief: JobCheckpoints = self
        brief.shards = troubled.map(\.withoutBlobs)
        return brief
    }

    mutating func changeBlobs(_ change: (inout Blob) -> Void) {
        for at in shards.indices {
            guard var stored = shards[at].stored else { continue }
            for part in stored.blobs.indices { change(&stored.blobs[part]) }
            for part in stored.hostLists.indices { change(&stored.hostLists[part]) }
            shards[at].stored = stored
        }
    }

    /// Whether the version can never be committed. That stays true in every later state, so a node that lags may rely on it.
    fileprivate func excludes(_ mark: CheckpointMark) -> Bool {
        mark.version.run < firstRun || mark.version < self[mark.shard]?.latest ?? .absent
    }

    fileprivate func isOutdated(_ report: CheckpointReport) -> Bool {
        guard report.version.run >= firstRun else { return true }
        guard let basis = report.basis, let stored = self[report.shard]?.stored else { return false }
        return stored.origin != report.origin && stored.version != basis
    }

    fileprivate mutating func take(_ report: CheckpointReport, now: UInt64) {
        let at: Int = position(of: report.shard)
        if self[report.shard] == nil { shards.insert(ShardCheckpoint(shard: report.shard), at: at) }
        shards[at].latest = report.version
        shards[at].pod = report.pod.clipped(Limits.nameBytes)
        shards[at].problem = report.problem.clipped(JobCheckpoints.textBytes)
        // A repeated commit must not undo the repairs since the first.
        if var file = report.file, shards[at].stored?.version != report.version {
            (file.version, file.origin, file.storedAt) = (report.version, report.origin, now)
            file.followsOutput = false
            file.rememberContents(upTo: shards[at].stored)
            shards[at].stored = file
        }
        if report.followsOutput, shards[at].stored?.origin == report.origin { shards[at].stored?.followsOutput = true }
        let warning: String = report.warning.clipped(JobCheckpoints.textBytes)
        if !warning.isEmpty, lastingWarnings.count < JobCheckpoints.namedLimit,
            !lastingWarnings.contains(where: { $0.hasSuffix(warning) })
        {
            lastingWarnings.append("shard \(report.shard) \(warning)")
        }
    }

    /// A shard that has had an attempt with a checkpoint keeps its own state, which a retry may have dropped on purpose.
    mutating func adopt(_ adopted: AdoptedCheckpoint) {
        guard self[adopted.shard] == nil, firstRun == 0 else { return }
        var file: StoredCheckpoint = adopted.file
        // No attempt has this id, so every version that the job stores is a later one.
        (file.version, file.origin) = (CheckpointVersion(run: 0, attempt: 0, serial: 1), 0)
        shards.insert(ShardCheckpoint(shard: adopted.shard, stored: file), at: position(of: adopted.shard))
    }

    mutating func forget(_ done: ShardSet) { if !shards.isEmpty { shards.removeAll { done.contains($0.shard) } } }

    /// Drops the checkpoints of all runs before this one.
    mutating func drop(before run: Int) {
        shards = []
        firstRun = run
    }
}

extension ScatterJob {
    /// Whether a shard continues from a version that ``StoredCheckpoint/followsOutput``, and so loses that output.
    public var continuesAfterOutput: Bool { !spec.strict || checkpoints.acceptsShorterOutput }

    /// Whether a file with this mark is of no use, unless the record names it.
    func isObsolete(_ mark: CheckpointMark) -> Bool { done.contains(mark.shard) || checkpoints.excludes(mark) }

    /// Also takes the reports of a job that has ended, because a cancelled shard saves its work afterwards.
    mutating func take(_ report: CheckpointReport, now: UInt64) -> SchedulingResult {
        guard spec.checkpoint != nil, report.shard < shardCount, report.version.run <= run,
            report.file.map({ $0.isValid && report.basis != nil }) ?? true
        else { return invalid("checkpoint") }
        let subject: String = "shard \(report.shard) of gather \(id)"
        guard !done.contains(report.shard), !checkpoints.isOutdated(report) else {
            return .refused(.notFound, "\(subject) no longer has the checkpoint of this attempt", hint: nil)
        }
        guard !checkpoints.excludes(CheckpointMark(shard: report.shard, version: report.version)) else {
            return .refused(.conflict, "\(subject) has a later attempt", hint: nil)
        }
        if isProgress(report) { history.forgetLosses(of: report.shard) }
        checkpoints.take(report, now: now)
        guard report.file != nil else { return .done }
        if report.version.run < checkpoints.recipeRun { superseded.insert(report.shard..<report.shard + 1) }
        return .done
    }

    /// Whether the report, which is not applied yet, commits a version that lets the next attempt begin further on.
    private func isProgress(_ report: CheckpointReport) -> Bool {
        guard let file = report.file else { return false }
        guard createdAtLevel >= FeatureLevel.checkpointProgress else { return true }
        return file.isNew(after: checkpoints[report.shard]?.stored) && (continuesAfterOutput || !report.followsOutput)
            && !history.attempts.contains {
                $0.shard == report.shard && $0.run == run && $0.number > StoredCheckpoint.progressAttempts
            }
    }

    /// Keeps or drops the checkpoints after a retry. Returns the refusal if the retry had to say which, and does not.
    mutating func carryCheckpoints(over earlier: ScatterJob, keeping wish: Bool?) -> SchedulingResult? {
        guard spec.checkpoint != nil else {
            return wish == nil ? nil : .refused(.badInput, "gather \(id) was submitted without checkpoints", hint: nil)
        }
        let changed: [String] = changedParts(since: earlier)
        if wish == nil, !changed.isEmpty, case let count = checkpoints.storedShards.count, count > 0 {
            return .refused(
                .conflict,
                "this retry changes the \(changed.joined(separator: " and ")) of gather \(id), and "
                    + (count == 1 ? "1 shard has a checkpoint" : "\(count) shards have checkpoints") + " from before",
                hint: "add --checkpoints keep to continue from there, or --checkpoints drop to start over")
        }
        if !(wish ?? changed.isEmpty) { checkpoints.drop(before: run) }
        // An attempt that was cancelled may still be saving its first version.
        checkpoints.acceptsShorterOutput =
            wish == true && rules == .checked
            && checkpoints.shards.contains { $0.stored?.followsOutput == true || !$0.pod.isEmpty }
        return nil
    }

    /// Call this when a retry has changed the cache recipe. A shard that continues has then run partly under the old one.
    mutating func keepCheckpointsFromCache() {
        guard spec.checkpoint != nil else { return }
        superseded.formUnion(ShardSet(checkpoints.storedShards))
        checkpoints.recipeRun = run
    }

    /// The warnings about checkpoints, and about results that may lack their beginning.
    public var checkpointWarnings: [String] {
        guard spec.checkpoint != nil else { return [] }
        var shortened = ShardSet()
        for batch in results { shortened.formUnion(batch.shortened) }
        guard let first = shortened.ranges.first?.lowerBound else { return checkpoints.warnings }
        let others: String = shortened.count > 1 ? " (and \(shortened.count - 1) more)" : ""
        return checkpoints.warnings + ["shard \(first)\(others): \(ResultBatch.shortenedWarning)"]
    }
}
