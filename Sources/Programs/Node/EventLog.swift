// Recent events of this node, for `coterie events` and the console. Each has an index from which a reader can resume.
import Glibc
import Model
import NodeCore
import NodeFiles
import Wire

/// A buffer of the last ``limit`` events.
struct EventLog {
    static let limit = 4_096

    /// The events as JSON.
    private var events: [[UInt8]] = []
    private var nextIndex: UInt64 = 1
    private let node: String

    init(node: String) { self.node = node }

    mutating func append(_ event: NodeEvent, now: MonotonicTime) {
        let document: JSONValue = [
            "index": JSONValue(nextIndex), "time": .string(wallTime()), "node": .string(node),
            "monotonicNanoseconds": JSONValue(now.nanoseconds), "kind": .string(event.kind), "subject": event.subject,
        ]
        nextIndex += 1
        events.append(document.utf8)
        // Remove in blocks: removing the first element of an array moves all others.
        if events.count >= EventLog.limit + 512 { events.removeFirst(512) }
    }

    var lastIndex: UInt64 { nextIndex - 1 }

    /// The oldest event with a larger index that is still kept.
    func first(after index: UInt64) -> (index: UInt64, document: [UInt8])? {
        guard index < lastIndex else { return nil }
        let later = Int(min(lastIndex - index, UInt64(events.count)))
        return (nextIndex - UInt64(later), events[events.count - later])
    }
}
