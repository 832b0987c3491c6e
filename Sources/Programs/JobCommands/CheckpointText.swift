// The checkpoints of a job in `coterie gather shards` and `retry`.
import ArgumentParser
import CommandKit
import Model
import ScatterJobs

/// What a retry does with the checkpoints.
enum CheckpointChoice: String, CaseIterable, ExpressibleByArgument {
    case keep, drop

    var keeps: Bool {
        switch self {
        case .keep: true
        case .drop: false
        }
    }
}

extension CheckpointList {
    static let titles: [String] = ["CHECKPOINT", "AGE"]

    /// The cells under ``titles``.
    func cells(of entry: ShardCheckpoint?) -> [String] {
        guard let stored = entry?.stored else { return ["-", "-"] }
        let size: String = stored.bytes < 1_024 ? "\(stored.bytes)B" : UsageText.bytes(Double(stored.bytes)) + "B"
        return [size, SlowAttempt.text(milliseconds: age(of: stored))]
    }

    /// On standard error, because programs read the table of shards.
    /// - Parameter wanted: nil for all shards.
    func show(only wanted: Set<Int>?) {
        let entries: [ShardCheckpoint] = shards.filter {
            ($0.stored != nil || !$0.problem.isEmpty) && wanted?.contains($0.shard) ?? true
        }
        guard !entries.isEmpty else { return }
        var table = Table(["SHARD"] + CheckpointList.titles + ["PROBLEM"])
        for entry in entries {
            table.add(
                ["\(entry.shard)"] + cells(of: entry) + [
                    saving.contains(entry.shard) ? "is still saving" : entry.problem
                ])
        }
        writeErrorBytes(Array("\nCheckpoints of unfinished shards:\n\(table.text())".utf8))
    }
}
