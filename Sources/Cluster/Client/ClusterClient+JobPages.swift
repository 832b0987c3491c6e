// Reads a list of jobs that is too large for one answer.
import Model
import Protocol
import Wire

extension ClusterClient {
    /// Joins the pages of the list. Jobs that change meanwhile appear as they were when their page was made.
    /// - Parameter refusal: the answer to the whole list, which stands if the node has no pages.
    func queryPages(
        of list: Query, after cursor: UInt64 = 0, found: [JSONValue] = [], refusal: CoterieError, deadline: TimeSpan?,
        then: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) {
        guard let page = list.page(after: cursor) else { return then(.failure(refusal)) }
        query(page, deadline: deadline) { [self] answer in
            guard case .success(let document) = answer else { return then(answer) }
            guard let total = document["total"] else { return then(.failure(refusal)) }
            let jobs: [JSONValue] = found + (document["gathers"]?.arrayValue ?? [])
            if let next = document["next"]?.stringValue.flatMap({ UInt64($0) }), next > cursor {
                return queryPages(of: list, after: next, found: jobs, refusal: refusal, deadline: deadline, then: then)
            }
            let whole: JSONValue = ["gathers": .array(jobs)]
            then(.success(list == .gathers ? whole : whole.adding("total", total)))
        }
    }
}
