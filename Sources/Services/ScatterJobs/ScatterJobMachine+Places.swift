// Makes a place in the table for a new job. Jobs go in the order in which a full disk loses their results, and only the
// owner with the most records loses any, or is refused.
import Model
import Scheduling

/// The owner with the most records in a table that is nearly full.
public struct TablePressure: Sendable {
    public let owner: String
    public let records: Int
    /// The id of the owner's oldest job.
    public let oldest: String
    /// Whether the owner's next job would be refused.
    public let isRefused: Bool
    /// The arguments of a `coterie` command with which the owner frees places.
    public let command: [String]
}

extension ScatterJobMachine {
    /// Almost two weeks of a job every minute.
    public static let jobLimit: Int = 20_000
    /// The other owners' jobs are admitted beyond the limit. To bound the table nevertheless, every owner with this many
    /// records is treated like the largest once the table has this size.
    private static let overflow: (records: Int, table: Int) = (100, 30_000)
    private static let warningPercent: Int = 90

    /// Returns the refusal if there is no place.
    mutating func makePlace(for new: ScatterJob) -> SchedulingResult? {
        guard table.count >= ScatterJobMachine.jobLimit, let largest = largestOwner else { return nil }
        let own: Int = table.countByOwner[new.owner] ?? 0
        let sources: Set<UInt64> = Set(new.chain.sources.map(\.key))
        let overflow: (records: Int, table: Int) = ScatterJobMachine.overflow
        let mustPay: Bool = own == largest.records || table.count >= overflow.table && own >= overflow.records
        let owners: [String] = (own == largest.records ? [] : [largest.name]) + (mustPay ? [new.owner] : [])
        for owner in owners {
            guard let id = firstToGo(of: owner, sparing: sources) else { continue }
            remove(id)
            return nil
        }
        guard mustPay else { return nil }
        return .refused(
            .busy, "\(table.count) scatter jobs are kept, and none of your \(own) may go by itself",
            hint: "delete some with coterie gather delete --older-than; coterie status has the whole command")
    }

    public func pressure(now: UInt64) -> TablePressure? {
        guard table.count * 100 >= ScatterJobMachine.jobLimit * ScatterJobMachine.warningPercent,
            let (owner, records) = largestOwner,
            let first = table.summaries(of: owner, { $0.isDeleted ? nil : ($0.uid, $0.key) }).min(by: <),
            let oldest = table.id(ofKey: first.1)
        else { return nil }
        return TablePressure(
            owner: owner, records: records, oldest: oldest,
            isRefused: table.count >= ScatterJobMachine.jobLimit && firstToGo(of: owner, sparing: []) == nil,
            command: deletion(for: owner, now: now))
    }

    private var largestOwner: (name: String, records: Int)? {
        table.countByOwner.max { ($0.value, $1.key) < ($1.value, $0.key) }.map { ($0.key, $0.value) }
    }

    private func firstToGo(of owner: String, sparing spared: Set<UInt64>) -> String? {
        var candidates: [(DataTier, UInt64, UInt64, UInt64)] = table.summaries(of: owner) { job in
            guard job.isCollected || job.hasFinalStage, !job.isDeleted else { return nil }
            return (job.hasLostAllResults ? .spent : job.resultTier, job.lastUse, job.uid, job.key)
        }
        func removable(_ key: UInt64) -> String? {
            job(withKey: key).flatMap { isUsedUp($0) && !isNeeded($0) && !spared.contains(key) ? $0.id : nil }
        }
        // The first can nearly always go, which saves sorting.
        if let id = candidates.min(by: <).flatMap({ removable($0.3) }) { return id }
        candidates.sort(by: <)
        return candidates.lazy.compactMap { removable($0.3) }.first
    }

    /// A command that deletes the older half of the owner's least valuable jobs. It takes unread and kept results only if
    /// the other jobs are fewer than a tenth.
    private func deletion(for owner: String, now: UInt64) -> [String] {
        var filter = JobFilter()
        filter.olderThan = .zero
        var ends: [UInt64] = []
        for (sparesUnread, sparesKept) in [(true, true), (true, false), (false, true), (false, false)]
        where ends.count * 10 < table.countByOwner[owner] ?? 0 {
            (filter.sparesUnread, filter.sparesKept) = (sparesUnread, sparesKept)
            ends = table.summaries(of: owner) { matches($0, filter, now: now) ? $0.endedAt : nil }
        }
        let seconds: UInt64 = ends.isEmpty ? 0 : (now - min(now, ends.sorted()[ends.count / 2])) / 1_000
        let age: String =
            seconds >= 36_000 ? "\(seconds / 3_600)h" : seconds >= 600 ? "\(seconds / 60)m" : "\(seconds)s"
        return ["gather", "delete", "--older-than", age] + (filter.sparesUnread ? [] : ["--unread"])
            + (filter.sparesKept ? [] : ["--kept"])
    }
}
