// The invariants of ``RootMachine``, which hold at the end of each turn.

extension RootMachine {
    /// Compares the root's accounts with its plan, and stops the program if they disagree. Only tests and the simulator
    /// call it.
    package func checkInvariants() {
        plan.checkInvariants()
        guard phase != .closed else { return }
        precondition(plan.isOpen == (phase == .dispatching), "shards are assigned only while dispatching")
        precondition(zip(links, links.dropFirst()).allSatisfy { $0.id < $1.id }, "order of the links")
        for link in links {
            precondition((link.transfer == .held) == (link.phase != .welcomed))
            precondition(link.transfer != .idle || link.orders.isEmpty, "an idle link has nothing to send")
        }
        precondition(plan.queued.allSatisfy { attempts[$0.key]?.stage == .queued })
        for (id, attempt) in attempts {
            let planned: LeafID? = plan.queued[id]?.leaf ?? plan.attempts.first { $0.id == id }?.leaf
            precondition(planned == attempt.leaf, "the root keeps only the attempts of its plan")
        }
        precondition(lastFailures.keys.allSatisfy { !plan.shards[$0].state.isFinal })
    }
}
