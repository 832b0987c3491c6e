// Recent events of this node, for `coterie events` and the console. Each has an index from which a reader can resume.
import Glibc
import Model
import NodeCore
import NodeFiles
import Wire

/// A buffer of the last ``limit`` events.
struct EventLog {
    static let limit = 4_096

    private(set) var events: [(index: UInt64, document: JSONValue)] = []
    private var nextIndex: UInt64 = 1
    private let node: String

    init(node: String) { self.node = node }

    mutating func append(_ event: NodeEvent, now: MonotonicTime) -> (index: UInt64, document: JSONValue) {
        let document: JSONValue = [
            "index": JSONValue(nextIndex), "time": .string(wallTime()), "node": .string(node),
            "monotonicNanoseconds": JSONValue(now.nanoseconds), "kind": .string(event.kind), "subject": event.subject,
        ]
        let item = (nextIndex, document)
        nextIndex += 1
        events.append(item)
        // Remove in blocks: removing the first element of an array moves all others.
        if events.count >= EventLog.limit + 512 { events.removeFirst(512) }
        return item
    }

    func after(_ index: UInt64) -> [(index: UInt64, document: JSONValue)] {
        events.filter { $0.index > index }
    }
}
