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
    /// The arguments of a `coterie` command that frees places.
    public let command: [String]
}

extension ScatterJobMachine {
    /// Almost two weeks of a job every minute.
    public static let jobLimit: Int = Limit.keptJobs.maximum
    /// The other owners' jobs are admitted beyond the limit. To bound the table nevertheless, every owner with this many
    /// records is treated like the largest once the table has this size.
    private static let overflow: (records: Int, table: Int) = (100, 30_000)
    private static let warningPercent: Int = 90
    /// How many ids an advised command lists.
    private static let advisedIDs: Int = 100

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

    /// - Parameter canLogIn: whether somebody can run a command as this owner. Otherwise the command names the jobs.
    public func pressure(now: UInt64, canLogIn: (String) -> Bool = { _ in true }) -> TablePressure? {
        guard table.count * 100 >= ScatterJobMachine.jobLimit * ScatterJobMachine.warningPercent,
            let (owner, records) = largestOwner,
            let first = table.summaries(of: owner, { $0.isDeleted ? nil : ($0.uid, $0.key) }).min(by: <),
            let oldest = table.id(ofKey: first.1)
        else { return nil }
        return TablePressure(
            owner: owner, records: records, oldest: oldest,
            isRefused: table.count >= ScatterJobMachine.jobLimit && firstToGo(of: owner, sparing: []) == nil,
            command: deletion(for: owner, byFilter: canLogIn(owner), now: now))
    }

    private var largestOwner: (name: String, records: Int)? {
        table.countByOwner.max { ($0.value, $1.key) < ($1.value, $0.key) }.map { ($0.key, $0.value) }
    }

    private func firstToGo(of owner: String, sparing spared: Set<UInt64>) -> String? {
        func isRemovable(_ rank: RemovalRank) -> Bool {
            job(withKey: rank.key).map { isUsedUp($0) && !isNeeded($0) && !spared.contains(rank.key) } ?? false
        }
        var groups: [SummaryGroup] = table.groups(of: owner).filter { $0.firstToGo != nil }
        var best: RemovalRank?
        // The first job of the first group can nearly always go, which ends the search.
        while let (first, at) = groups.indices.compactMap({ at in groups[at].firstToGo.map { ($0, at) } }).min(by: <),
            best.map({ first < $0 }) ?? true
        {
            let ranks: [RemovalRank] = groups.remove(at: at).byKey.values.compactMap(RemovalRank.init).sorted()
            if let rank = ranks.first(where: isRemovable) { best = min(rank, best ?? rank) }
        }
        return best.flatMap { table.id(ofKey: $0.key) }
    }

    /// A command that deletes the older half of the owner's least valuable jobs. It takes unread and kept results only if
    /// the other jobs are fewer than a tenth.
    private func deletion(for owner: String, byFilter: Bool, now: UInt64) -> [String] {
        var filter = JobFilter()
        filter.olderThan = .zero
        var ends: [UInt64] = []
        for (sparesUnread, sparesKept) in [(true, true), (true, false), (false, true), (false, false)]
        where ends.count * 10 < table.countByOwner[owner] ?? 0 {
            (filter.sparesUnread, filter.sparesKept) = (sparesUnread, sparesKept)
            ends = table.summaries(of: owner) { matches($0, filter, now: now) ? $0.endedAt : nil }
        }
        guard byFilter else {
            filter.owner = owner
            let oldest: [String] = jobs(matching: filter, now: now).sorted { $0.uid < $1.uid }.map(\.id)
            return ["gather", "delete"] + oldest.prefix(ScatterJobMachine.advisedIDs)
        }
        let seconds: UInt64 = ends.isEmpty ? 0 : (now - min(now, ends.sorted()[ends.count / 2])) / 1_000
        let age: String =
            seconds >= 36_000 ? "\(seconds / 3_600)h" : seconds >= 600 ? "\(seconds / 60)m" : "\(seconds)s"
        return ["gather", "delete", "--older-than", age] + (filter.sparesUnread ? [] : ["--unread"])
            + (filter.sparesKept ? [] : ["--kept"])
    }
}
