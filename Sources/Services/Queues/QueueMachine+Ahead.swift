// Jobs that a worker reserves before it has room for them, so that many quick jobs share a commit. The queue cannot know
// which of them have started, so such a reservation uses up an attempt only if the worker reports a failure:
//
//     given back                     as if the job had never been reserved
//     its worker or lease is lost    no attempt, but a loss. A job with two losses is reserved alone, and never ahead
//     touched                        an ordinary reservation from then on, because only running jobs are touched
import Model

extension QueuedJob {
    /// A shorter lease could end while the job waits in its worker.
    private static let shortestLeaseAhead: UInt64 = 1_000

    var mayBeReservedAhead: Bool { !isSuspect && ttr >= QueuedJob.shortestLeaseAhead }
}

extension QueueMachine {
    /// Makes a job that was reserved ahead ready again, because its worker is gone or its lease has ended.
    mutating func loseAhead(_ slot: JobStore.Slot) {
        leave(slot)
        record?.explain(store[slot].id, .lost)
        store[slot].forgiven &+= 1
        enterReady(slot)
    }
}
