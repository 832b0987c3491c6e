// What holds for the state of the queues after each command.
import Model

extension QueueMachine {
    /// Compares all parts of the state with each other, and stops the program if they disagree. Takes time in proportion
    /// to the number of jobs, so only tests call it.
    package func checkInvariants() {
        checkJobs()
        checkTubes()
        store.bodies.checkInvariants()
        let reserved = tubeTable.reduce(0) { $0 + ($1?.reserved ?? 0) }
        let delayed = tubeTable.reduce(0) { $0 + ($1?.delayed.count ?? 0) }
        let ready = tubeTable.reduce(0) { $0 + ($1?.ready.count ?? 0) }
        let buried = tubeTable.reduce(0) { $0 + ($1?.buried.count ?? 0) }
        precondition(ready + reserved + delayed + buried + purgedCount == store.count, "each job is in one state")
        precondition(purged.reduce(0) { $0 + $1.count } == purgedCount, "purged jobs are counted")
        precondition([ready, reserved, delayed, buried].map { UInt64($0) } == totals.current, "totals count the jobs")
        precondition(timers.count == reserved && leases.count == reserved)
        precondition(delays.count == delayed + delays.items.count(where: isPurged))
        precondition(timers.isConsistent(in: store) { Int(store[$0].timerIndex) }, "order of the leases")
        precondition(delays.isConsistent(in: store) { Int(store[$0].timerIndex) }, "order of the delays")
        precondition(failures.ids.allSatisfy { slot(of: $0) != nil }, "only jobs that exist have failures")
        precondition(isAtLevel2 || realTime == logTime, "there is one clock below feature level 2")
        precondition(windows.isConsistent(in: ()), "order of the dedupe windows")
        precondition(holders.values.reduce(0) { $0 + $1.count } == leases.values.count { $0.holder != 0 })
        precondition(holders.values.allSatisfy { !$0.isEmpty })
    }

    private func checkJobs() {
        store.forEach { slot in
            if isPurged(slot) { return }
            let job = store[slot]
            guard let tube = tubeTable[Int(job.tube)] else { preconditionFailure("the tube of job \(job.id) is gone") }
            precondition(job.id < nextID)
            let position = Int(job.heapIndex)
            let isInPlace =
                switch job.state {
                case .ready: tube.ready.items[position] == slot
                case .delayed: tube.delayed.items[position] == slot
                case .buried: tube.buried.items[position] == slot
                case .reserved: true
                }
            precondition(isInPlace, "job \(job.id) is not where its position says")
            let lease = leases[slot]
            precondition((lease != nil) == (job.state == .reserved), "reserved jobs have a lease, others have none")
            precondition(lease != nil || !job.isAhead, "only a reserved job is reserved ahead")
            if let lease, lease.holder != 0 { precondition(holders[lease.holder]?.contains(job.id) == true) }
            let key = keyOfJob[slot]
            precondition((key != nil) == job.hasKey)
            if let key { precondition(tube.keys[key] == Tube.TakenKey(id: job.id, until: nil), "its key is taken") }
        }
    }

    private func checkTubes() {
        precondition(tubeIndex.count + freeTubes.count == tubeTable.count)
        var paused = 0
        var vanished = 0
        var windowed = 0
        for (name, index) in tubeIndex {
            guard let tube = tubeTable[index] else { preconditionFailure("tube \(name) is nowhere") }
            precondition(tube.name == name)
            precondition(tube.ready.isConsistent(in: store) { Int(store[$0].heapIndex) }, "order of the ready jobs")
            precondition(tube.delayed.isConsistent(in: store) { Int(store[$0].heapIndex) }, "order of the delayed jobs")
            precondition(tube.buried.isConsistent(in: store) { Int(store[$0].heapIndex) }, "order of the buried jobs")
            precondition(tube.urgent == tube.ready.items.count { store[$0].priority < Tube.urgentBelow })
            let windows = tube.keys.values.count { $0.until != nil }
            precondition(tube.windows == windows, "keys whose job is gone are counted")
            windowed += windows
            if tube.pausedUntil != 0 { paused += 1 }
            if tube.vanished != 0 {
                vanished += 1
                precondition(!tube.isInUse && tube.vanished <= vanishNumber)
            } else {
                precondition(tube.isInUse, "a tube that is not in use has vanished")
            }
        }
        precondition(paused == pauses.count && vanished == vanishedCount && windowed == windows.count)
        precondition(zip(pauses, pauses.dropFirst()).allSatisfy { $0 < $1 }, "order of the pauses")
        precondition(
            pauses.allSatisfy { end in tubeIndex[end.name].flatMap { tubeTable[$0]?.pausedUntil } == end.until })
        if let recentTube { precondition(tubeIndex[recentTube.name] == recentTube.index) }
    }
}

extension QueueMachine.Totals {
    fileprivate var current: [UInt64] { [ready, reserved, delayed, buried] }
}
