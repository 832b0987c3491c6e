// Lists grow with the users' objects, and making a long one takes longer than Raft can wait. So the core leaves those to
// its driver, which reads them from a copy on another thread.
import Protocol
import Queues

extension NodeCore {
    /// A list of this many items takes a few milliseconds.
    private static let shortListItems: Int = 200

    public func isLongList(_ query: Query) -> Bool {
        let items: Int =
            switch query {
            case .pods, .workloads, .configs, .volumeClaims: state.scheduling.objectCount
            case .gathers, .selectedGathers, .ownGathers: state.scatter.jobCount
            case .queues, .localQueues: state.queues.tubeCount
            case .queueJobs(_, _, let limit): limit
            case .elections: state.leases.count
            default: 0
            }
        return items > NodeCore.shortListItems
    }

    /// A copy that can answer this list. It leaves out the queues if it can, because their next change would copy
    /// whatever it shares.
    public func copy(forList query: Query) -> NodeCore {
        var copy: NodeCore = self
        switch query {
        case .queues, .localQueues, .queueJobs: break
        default: copy.state.queues = QueueMachine()
        }
        return copy
    }
}
