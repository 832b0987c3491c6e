// Decides which nodes get copies of job data, and finds the data that must be copied elsewhere before a node is
// removed.
import Model

/// A node's role in storing job data. The cases are ordered from the most to the least preferred for a new copy.
public enum StoreRole: Comparable, Sendable {
    case store
    /// The node gets only the copies that no other node can take.
    case reserve
    /// Like `reserve`, but the node's copies are also replicated to other nodes, so that it can be removed.
    case emptying
    /// The node gets no copies, and any copies that it has do not count.
    case worker

    public var keepsCopies: Bool { self < .emptying }
}

/// The job data on a node that the others do not have yet.
public struct DepartingData: Sendable {
    /// The size of the node's blobs that have fewer copies on other nodes than they can and should have.
    public private(set) var bytes: Int = 0
    /// The size of the blobs that no other node has, and the ids of the jobs to which they belong.
    public private(set) var soleBytes: Int = 0
    public private(set) var soleJobs: [String] = []

    /// - Parameter homes: the other nodes that are up and are not giving up their copies.
    public init(of node: NodeID, jobs: ScatterJobMachine, homes: Set<NodeID>, members: Int) {
        let sole: [(UInt64, String)] = jobs.table.compactMap { job in
            let wanted: Int = max(1, min(ContentPlan.copies(of: job.spec, members: members), homes.count))
            let before: Int = soleBytes
            for blob in job.blobs where blob.holders.contains(node) {
                let elsewhere: Int = blob.holders.count(where: homes.contains)
                // Count an empty blob as one byte, because it must be copied too.
                if elsewhere < wanted { bytes += max(1, blob.size) }
                if elsewhere == 0 { soleBytes += max(1, blob.size) }
            }
            return soleBytes > before ? (job.uid, job.id) : nil
        }
        soleJobs = sole.sorted(by: <).map(\.1)
    }
}
