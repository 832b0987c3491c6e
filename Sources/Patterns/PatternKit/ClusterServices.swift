// The protocols through which containers use the cluster's leases and queues. ``ClusterAccess`` implements them with
// the client library; tests use a lease machine and a queue in memory.
import Leases
import Model
import Queues

/// The cluster's leases. All calls are made on the event loop; `done` is called once.
public protocol LeaseService: AnyObject {
    /// `wait`: how long an acquire may wait for the lease to become free.
    func lease(_ command: LeaseCommand, wait: TimeSpan?, done: @escaping (Result<LeaseResult, CoterieError>) -> Void)
}

/// The cluster's queues. All calls are made on the event loop; `done` is called once.
public protocol QueueService: AnyObject {
    /// `wait`: how long a reserve may wait for a job.
    func queue(_ command: QueueCommand, wait: TimeSpan?, done: @escaping (Result<QueueResult, CoterieError>) -> Void)
    /// Makes the last reserve that may wait answer at once. Returns whether its answer is still to come.
    func endWait() -> Bool
    /// How many jobs of the tube are ready or delayed.
    func waitingJobs(in tube: String, done: @escaping (Result<Int, CoterieError>) -> Void)
    /// Whether the tube has the setting `backoff`.
    func hasBackoff(in tube: String, done: @escaping (Result<Bool, CoterieError>) -> Void)
    /// The feature level whose commands the queues take.
    func featureLevel(done: @escaping (Result<Int, CoterieError>) -> Void)
}
