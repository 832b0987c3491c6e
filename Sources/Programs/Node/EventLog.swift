// Recent events of this node, for `coterie events` and the console. Each has an index from which a reader can resume.
import Glibc
import Model
import NodeCore
import NodeFiles
import Wire

/// A buffer of the last ``limit`` events.
struct EventLog {
    static let limit = 4_096

    private struct Event {
        /// The event as JSON.
        let document: [UInt8]
        /// Its form for those who may read a job's standard error.
        let confidential: (job: String, owner: String?, document: [UInt8])?
    }

    private var events: [Event] = []
    private var nextIndex: UInt64 = 1
    private let node: String

    init(node: String) { self.node = node }

    mutating func append(_ event: NodeEvent, now: MonotonicTime) {
        let head: JSONValue = [
            "index": JSONValue(nextIndex), "time": .string(wallTime()), "node": .string(node),
            "monotonicNanoseconds": JSONValue(now.nanoseconds), "kind": .string(event.kind),
        ]
        nextIndex += 1
        events.append(
            Event(
                document: head.adding("subject", event.subject).utf8,
                confidential: event.confidential.map { ($0.job, $0.owner, head.adding("subject", $0.subject).utf8) }))
        // Remove in blocks: removing the first element of an array moves all others.
        if events.count >= EventLog.limit + 512 { events.removeFirst(512) }
    }

    var lastIndex: UInt64 { nextIndex - 1 }

    /// The oldest event with a larger index that is still kept.
    /// - Parameter mayRead: whether the reader may see the standard error of the job with this id and owner.
    func first(after index: UInt64, mayRead: (String, String?) -> Bool) -> (index: UInt64, document: [UInt8])? {
        guard index < lastIndex else { return nil }
        let later = Int(min(lastIndex - index, UInt64(events.count)))
        let event: Event = events[events.count - later]
        let whole: [UInt8]? = event.confidential.flatMap { mayRead($0.job, $0.owner) ? $0.document : nil }
        return (nextIndex - UInt64(later), whole ?? event.document)
    }
}
