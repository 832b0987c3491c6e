// A client that closes its connection and opens another one expects the jobs that it had reserved to be ready again, as
// with beanstalkd. Here those jobs are released by a command in the Raft log, so reads that come after the close must
// wait for that command.
import Model

/// Orders the reads of the queue port after the commands that return the jobs of closed connections. Commands and reads
/// share one increasing sequence of ids.
struct ReadsAfterClosing {
    /// The ids of unfinished commands that release jobs. The heap `oldest` holds the same ids, and may also hold
    /// finished ones.
    private var returning: Set<UInt64> = []
    private var oldest = MinimumHeap<UInt64>()
    /// Reads that wait, oldest first.
    private var waiting: [UInt64] = []

    mutating func connectionClosed(_ command: UInt64) {
        returning.insert(command)
        oldest.insert(command)
    }

    /// Returns whether the read may begin now. If not, ``jobsReturned(_:)`` returns it later.
    mutating func begin(_ read: UInt64) -> Bool {
        guard !returning.isEmpty else { return true }
        waiting.append(read)
        return false
    }

    /// A command has an outcome. Returns the reads that may begin now.
    mutating func jobsReturned(_ command: UInt64) -> [UInt64] {
        guard returning.remove(command) != nil else { return [] }
        while let first = oldest.first, !returning.contains(first) { oldest.removeFirst() }
        let count = oldest.first.map { next in waiting.partitioningIndex { $0 > next } } ?? waiting.count
        defer { waiting.removeFirst(count) }
        return Array(waiting.prefix(count))
    }
}
