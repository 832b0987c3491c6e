// What a leaf does when a killed process of its program does not end. That process may hold locks in the working directory,
// and the next shard would probably meet the same fault, so the leaf is retired.
import Model

extension LeafMachine {
    /// A process has outlasted SIGKILL. Without `here`, call this right after reporting the attempt's end: the leaf gives up
    /// the program's other shards, and exits once its results are committed.
    ///
    /// With `here` the process could still write, so the driver reports the attempt only if it ends after all. Until
    /// then the leaf keeps the attempt, but not its slot.
    public mutating func programStuck() {
        guard !isStopped else { return }
        intake = .leaving
        isAdvanceDue = true
        hasStuckProgram = true
        guard lease == nil else { return }
        for id in tasks(where: { $0.stage == .launched || $0.stage == .unconfirmed }) { drop(id) }
        (launched, endedEarly, watched) = (FIFO(), [], nil)
    }
}
