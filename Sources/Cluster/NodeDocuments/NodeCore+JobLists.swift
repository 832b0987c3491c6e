// The lists of scatter jobs that clients ask for.
import Model
import NodeCore
import ScatterJobs
import Scheduling
import Wire

extension NodeCore {
    private static let pageBytes: Int = Limits.frameBytes / 4

    /// The selected jobs, oldest first, and how many jobs match without the limit.
    func gathers(_ filter: JobFilter) -> (jobs: [(uid: UInt64, id: String)], total: Int) {
        let now: UInt64 = presentLogTime
        var all: [(uid: UInt64, id: String, hasEnded: Bool)] = state.scatter.jobs(matching: filter, now: now)
        // The jobs of older clients do not record their owner.
        for old in state.scheduling.gathers
        where filter.owner == nil
            && filter.matches(state: old.state, endedAt: old.endedMilliseconds ?? 0, now: now)
        {
            all.append((old.uid, old.id, old.state.isTerminal))
        }
        all.sort { ($0.uid, $0.id) < ($1.uid, $1.id) }
        let omitted: Int = all.indices.filter { all[$0].hasEnded }.dropLast(filter.limit ?? .max).last ?? -1
        return (all.indices.filter { $0 > omitted || !all[$0].hasEnded }.map { (all[$0].uid, all[$0].id) }, all.count)
    }

    /// `{"gathers":[…]}`, oldest first. With a filter it also has `total`, and a page before the last one has `next`.
    func gatherListDocument(_ filter: JobFilter?, for viewer: Authority) -> JSONValue {
        let (jobs, total): ([(uid: UInt64, id: String)], Int) = gathers(filter ?? JobFilter())
        let census: LeafCensus? = leafCensus
        var documents: [JSONValue] = []
        var (bytes, last, hasMore): (Int, UInt64, Bool) = (0, 0, false)
        for (uid, id) in jobs where filter?.after.map({ uid > $0 }) ?? true {
            // The jobs of a very long log entry share a uid, and must share a page.
            hasMore = bytes >= NodeCore.pageBytes && uid > last
            if hasMore { break }
            let isWhole: Bool = showsStandardError(ofJob: id, to: viewer)
            guard let document = gatherDocument(id, census: census, withStandardError: isWhole) else { continue }
            if filter?.after != nil { bytes += document.utf8.count }
            documents.append(document)
            last = uid
        }
        var members: JSONMembers = .pairs(["gathers": .array(documents)])
        if filter != nil { members.value("total", JSONValue(total)) }
        if hasMore { members.text("next", "\(last)") }
        return .object(members)
    }
}
