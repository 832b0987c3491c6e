// Which nodes get the copies of a job's data, and what must leave a node before it can go.
import Model

/// The best comes first.
public enum ContentStanding: Comparable, Sendable {
    case store
    /// It gets only the copies that no other node can take.
    case reserve
    /// The same, and its copies are made again elsewhere.
    case emptying
    /// It gets none, and those that it has do not count.
    case worker

    public var keepsCopies: Bool { self < .emptying }
}

/// The job data on a node that the others do not have yet.
public struct DepartingData: Sendable {
    /// What has fewer copies elsewhere than it can and should have.
    public private(set) var bytes: Int = 0
    /// What no other node has, and the jobs to which that belongs.
    public private(set) var soleBytes: Int = 0
    public private(set) var soleJobs: [String] = []

    /// - Parameter homes: the other nodes that run and keep their copies.
    public init(of node: NodeID, jobs: ScatterJobMachine, homes: Set<NodeID>, members: Int) {
        for job in jobs.jobs {
            let wanted: Int = max(1, min(ContentPlan.copies(of: job.spec, members: members), homes.count))
            let before: Int = soleBytes
            for blob in job.blobs where blob.holders.contains(node) {
                let elsewhere: Int = blob.holders.count(where: homes.contains)
                // An empty blob must move too.
                if elsewhere < wanted { bytes += max(1, blob.size) }
                if elsewhere == 0 { soleBytes += max(1, blob.size) }
            }
            if soleBytes > before { soleJobs.append(job.id) }
        }
    }
}
