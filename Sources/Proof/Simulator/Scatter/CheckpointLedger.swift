// Checks the rules of checkpoints. The ledger learns from the simulated programs which version each one continues, and from
// the log which reports were accepted. It compares the replicated records with that.
import Model
import NodeCore
import ScatterJobs

struct CheckpointLedger {
    struct Shard: Hashable {
        var key: UInt64
        var number: Int
    }

    /// One file that a program has renamed into place.
    struct Version {
        var shard: Shard
        /// Identifies the process that has written it.
        var writer: UInt64
        var restored: ContentDigest?
        /// Whether that process or an earlier one had written output by then.
        var followsOutput: Bool
    }

    /// By the digest of its one blob.
    var versions: [ContentDigest: Version] = [:]
    private var committed: [Shard: ContentDigest] = [:]
    /// The latest attempt that the cluster has heard of.
    private var attempts: [Shard: (run: Int, id: UInt64)] = [:]

    /// Notes a command that was executed for the first time.
    mutating func executed(_ item: SavedState.Applied, statistics: inout World.Statistics) throws {
        guard case .scatter(let command) = item.command.command, case .scheduling(let result) = item.result else {
            return
        }
        if case .retry(let retry) = command.action, retry.keepsCheckpoints == false, result == .done {
            committed = committed.filter { $0.key.key != command.key }
            attempts = attempts.filter { $0.key.key != command.key }
        }
        guard case .checkpoint(let report) = command.action else { return }
        guard result == .done else { return statistics.refusedCheckpoints += 1 }
        let shard = Shard(key: command.key, number: report.shard)
        let subject: String = "gather \(command.id): shard \(report.shard)"
        if let latest = attempts[shard], (report.version.run, report.version.attempt) < latest {
            throw Violation("\(subject) takes the report of a replaced attempt")
        }
        attempts[shard] = (report.version.run, report.version.attempt)
        guard let digest = report.file?.blobs.first?.digest, let version = versions[digest] else { return }
        if let earlier = committed[shard], earlier != version.restored, versions[earlier]?.writer != version.writer {
            throw Violation("\(subject) gets a checkpoint that does not continue the stored one")
        }
        committed[shard] = digest
        statistics.storedCheckpoints += 1
    }

    /// Checks that each unfinished shard has its last committed version, and no other shard has one.
    func check(_ machine: ScatterJobMachine) throws {
        for job in machine.jobs where job.spec.checkpoint != nil {
            for number in 0..<job.shardCount {
                let expected: ContentDigest? =
                    job.done.contains(number) ? nil : committed[Shard(key: job.key, number: number)]
                guard job.checkpoints[number]?.stored?.blobs.first?.digest != expected else { continue }
                throw Violation("gather \(job.id): shard \(number) does not have its last committed checkpoint")
            }
        }
    }

    /// Checks a version that a leaf puts into place.
    func restored(_ stored: StoredCheckpoint, for shard: Shard) throws -> Version {
        guard let version = stored.blobs.first.flatMap({ versions[$0.digest] }), version.shard == shard else {
            throw Violation("shard \(shard.number) gets a foreign checkpoint")
        }
        guard stored.followsOutput || !version.followsOutput else {
            throw Violation("shard \(shard.number) continues after output, and its result gets no warning")
        }
        return version
    }
}
