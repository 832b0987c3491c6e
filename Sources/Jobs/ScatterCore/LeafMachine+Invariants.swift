// The invariants of ``LeafMachine``, which hold between any two inputs.
import Model

extension LeafMachine {
    /// Compares all parts of the state with each other, and stops the program if they disagree. Takes time in proportion
    /// to the number of tasks, so only tests and the simulator call it.
    package func checkInvariants() {
        guard !isStopped else { return }
        func tasks(at stage: Task.Stage) -> Set<LeafTaskID> { Set(self.tasks(where: { $0.stage == stage })) }
        let all: [LeafTaskID: Task] = self.tasks
        precondition(all.count == taskOfAttempt.count && all.allSatisfy { taskOfAttempt[$0.value.attempt] == $0.key })
        precondition(active == all.values.count { $0.stage.isUnstarted || $0.stage == .launched })
        precondition(heldBytes == all.values.reduce(0) { $0 + $1.resultBytes })
        precondition(asked >= 0 && storing >= tasks(at: .storing).count)

        var backlog: LeafBacklog<LeafTaskID> = waiting
        var queued: [LeafTaskID] = []
        while let id = backlog.first {
            if all[id] != nil { queued.append(id) }
            backlog.removeFirst()
        }
        precondition(queued.count == Set(queued).count && Set(queued) == tasks(at: .waiting), "the backlog")
        let running: Set<LeafTaskID> = Set((0..<launched.count).map { launched[$0] })
        precondition(running.isSuperset(of: tasks(at: .launched)) && running.isSuperset(of: endedEarly))
        if let watched { precondition(running == [watched.id], "a watched task runs by itself") }
        for position in 0..<outbox.count {
            guard let task = all[outbox[position]] else { continue }
            precondition(task.stage == .ended && task.rootView != .unknown, "a root gets only results that it expects")
        }

        if case .ready = phase {
            precondition(program != nil && preparation != .pending)
        } else {
            precondition(asked == 0, "only a leaf that is ready asks")
        }
        if !isConnected {
            precondition(outbox.isEmpty && all.values.allSatisfy { $0.rootView == .unknown && !$0.stage.isUnstarted })
        }
        if pendingExit != nil {
            precondition(intake == .leaving && tasks(at: .launched).isEmpty, "a stopped attempt has no result")
        }
        precondition(slot.state != .dismissed || intake == .leaving, "a dismissed leaf leaves")
    }
}
