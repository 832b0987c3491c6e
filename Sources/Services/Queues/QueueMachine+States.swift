// Transitions between the states of a job, expiry, and the creation and removal of tubes. Leases expire in *log time*,
// a replicated clock that advances only while there is a leader. Delays, pauses and dedupe windows expire in *real
// time*, which also advances without a leader.
import Model

/// The times that the leader writes into each log entry in addition to log time, from feature level 2 on.
public struct RealTimeStamp: Sendable, Hashable {
    /// See ``QueueMachine/realTime``.
    public var real: UInt64
    /// See ``QueueMachine/wallTime``.
    public var wall: UInt64

    public init(real: UInt64, wall: UInt64) {
        self.real = real
        self.wall = wall
    }
}

extension QueueMachine {
    enum Held {
        case slot(JobStore.Slot)
        case failure(QueueResult)
    }

    func reserved(_ id: UInt64, under lease: UInt64) -> Held {
        guard let slot = slot(of: id) else { return .failure(.notFound) }
        guard leases[slot]?.token == lease else { return .failure(.leaseExpired) }
        return .slot(slot)
    }

    // MARK: Transitions

    /// Removes a job from the heaps and counts of its current state. The caller must then enter the next state or
    /// delete the job.
    mutating func leave(_ slot: JobStore.Slot) {
        let tube = Int(store[slot].tube)
        let position = Int(store[slot].heapIndex)
        let removed: JobStore.Slot?
        switch store[slot].state {
        case .ready:
            removed = tubeTable[tube]?.ready.remove(at: position, in: &store)
            totals.ready -= 1
            if store[slot].priority < Tube.urgentBelow {
                tubeTable[tube]?.urgent -= 1
                totals.urgent -= 1
            }
        case .delayed:
            removed = tubeTable[tube]?.delayed.remove(at: position, in: &store)
            stopTimer(slot)
            totals.delayed -= 1
        case .buried:
            removed = tubeTable[tube]?.buried.remove(at: position, in: &store)
            totals.buried -= 1
        case .reserved:
            removed = slot
            store[slot].isAhead = false
            record?.end(store[slot].id)
            stopTimer(slot)
            tubeTable[tube]?.reserved -= 1
            tubeTable[tube]?.lastServed = realTime
            tubeTable[tube]?.waitBegan = realTime
            tubeTable[tube]?.reservedBytes -= UInt64(store[slot].body.count)
            totals.reserved -= 1
            if let lease = leases.removeValue(forKey: slot), lease.holder != 0 {
                holders[lease.holder]?.remove(store[slot].id)
                if holders[lease.holder]?.isEmpty == true {
                    holders[lease.holder] = nil
                    if !tubesOfHolder.isEmpty { noteIdle(lease.holder, after: tube) }
                }
            }
        }
        precondition(removed == slot, "a job is where its position says")
    }

    private mutating func stopTimer(_ slot: JobStore.Slot) {
        let position = Int(store[slot].timerIndex)
        let removed =
            store[slot].state == .reserved
            ? timers.remove(at: position, in: &store) : delays.remove(at: position, in: &store)
        precondition(removed == slot, "a timer is where its position says")
    }

    mutating func enterReady(_ slot: JobStore.Slot) {
        let tube = Int(store[slot].tube)
        store[slot].state = .ready
        store[slot].deadline = 0
        tubeTable[tube]?.ready.insert(slot, in: &store)
        if tubeTable[tube]?.ready.count == 1 { tubeTable[tube]?.waitBegan = realTime }
        totals.ready += 1
        if store[slot].priority < Tube.urgentBelow {
            tubeTable[tube]?.urgent += 1
            totals.urgent += 1
        }
        noteReadied(tube)
    }

    mutating func enterDelayed(_ slot: JobStore.Slot, for delay: UInt64) {
        store[slot].state = .delayed
        store[slot].deadline = realTime + delay
        tubeTable[Int(store[slot].tube)]?.delayed.insert(slot, in: &store)
        delays.insert(slot, in: &store)
        totals.delayed += 1
    }

    mutating func enterBuried(_ slot: JobStore.Slot) {
        burialNumber += 1
        store[slot].state = .buried
        store[slot].deadline = burialNumber
        store[slot].buries &+= 1
        tubeTable[Int(store[slot].tube)]?.buried.insert(slot, in: &store)
        totals.buried += 1
    }

    mutating func enterReserved(_ slot: JobStore.Slot, holder: UInt64, token: UInt64) -> ReservedJob {
        let tube = Int(store[slot].tube)
        store[slot].state = .reserved
        store[slot].deadline = logTime + store[slot].ttr
        if metrics.isOn { metrics.reserved(store[slot], now: realTime) }
        store[slot].reserves &+= 1
        timers.insert(slot, in: &store)
        tubeTable[tube]?.reserved += 1
        tubeTable[tube]?.reservedBytes += UInt64(store[slot].body.count)
        totals.reserved += 1
        leases[slot] = Lease(token: token, holder: holder, began: realTime)
        if holder != 0 { holders[holder, default: []].insert(store[slot].id) }
        let job = store[slot]
        record?.begin(job.id, tube: tubeTable[tube]?.name ?? "", holder: holder, bytes: Int(job.body.count))
        return ReservedJob(
            id: job.id, tube: tubeTable[tube]?.name ?? "", priority: job.priority, ttrMilliseconds: job.ttr,
            lease: token,
            reserves: job.reserves, timeouts: job.timeouts, releases: job.releases, buries: job.buries,
            kicks: job.kicks, body: Array(store.body(of: slot)))
    }

    /// Puts a job back after its reservation ended without a delete or bury. The job becomes ready, or delayed (by
    /// `delay` or the tube's backoff), or buried if it has used up its attempts. Returns false if the job was buried.
    mutating func retry(_ slot: JobStore.Slot, delay: UInt64, isFailure: Bool) -> Bool {
        let settings = tubeTable[Int(store[slot].tube)]?.settings ?? TubeSettings()
        if settings.maxAttempts > 0, store[slot].attempts >= settings.maxAttempts {
            enterBuried(slot)
            return false
        }
        let failures =
            isAtLevel2
            ? UInt64(max(store[slot].attempts, 1)) : UInt64(store[slot].timeouts) + UInt64(store[slot].releases)
        let wait = delay > 0 ? delay : (isFailure ? settings.backoff(failures: failures) : 0)
        if wait > 0 { enterDelayed(slot, for: wait) } else { enterReady(slot) }
        return true
    }

    /// Deletes a job. Its deduplication key stays taken until the tube's dedupe window ends. Callers then call
    /// ``vanishIfUnused(_:)`` for the tube. `result` is nil unless a worker has done the job.
    mutating func remove(_ slot: JobStore.Slot, result: [UInt8]? = nil) {
        leave(slot)
        let tube = Int(store[slot].tube)
        failures.remove(store[slot].id)
        if store[slot].isAwaited {
            let outcome = JobOutcome(tube: tubeTable[tube]?.name ?? "", isDone: result != nil, result: result ?? [])
            outcomes.set(outcome, for: store[slot].id, at: realTime)
        }
        tubeTable[tube]?.bytes -= UInt64(store[slot].body.count)
        if store[slot].hasKey, let key = keyOfJob.removeValue(forKey: slot) {
            let window = tubeTable[tube]?.settings.dedupeMilliseconds ?? 0
            freeKey(key, of: store[slot], in: tube, dedupeMilliseconds: window)
        }
        store.remove(slot)
    }

    /// Frees the key of a job that is deleted, now or when the dedupe window ends.
    mutating func freeKey(_ key: String, of job: QueuedJob, in tube: Int, dedupeMilliseconds: UInt64) {
        let until = job.created + dedupeMilliseconds
        guard until > realTime else {
            tubeTable[tube]?.keys[key] = nil
            return
        }
        tubeTable[tube]?.keys[key] = Tube.TakenKey(id: job.id, until: until)
        tubeTable[tube]?.windows += 1
        windows.insert(WindowEnd(until: until, id: job.id, tube: tube, key: key))
    }

    // MARK: Time

    /// The maximum number of delayed jobs that become ready with one log entry, from feature level 2 on. After
    /// downtime, millions may be due, and the node is blocked while it applies an entry. The leader writes further
    /// entries at once for the remaining jobs.
    static let delaysAtOnce = 1_000

    /// Advances log time to `now`. Advances real time to `stamp`, or, without a stamp, by as much as log time. Ends the
    /// leases, delays, pauses and dedupe windows that are due, each kind in the order of its deadlines.
    public mutating func expire(now: UInt64, stamp: RealTimeStamp? = nil) {
        let before = (log: logTime, real: realTime)
        logTime = max(logTime, min(now, QueueMachine.latestTime))
        let stamp = isAtLevel2 ? stamp : nil
        realTime = max(realTime, min(stamp?.real ?? realTime + (logTime - before.log), QueueMachine.latestTime))
        if let stamp, stamp.wall > 0, stamp.real == realTime {
            wallTime = min(stamp.wall, QueueMachine.latestTime)
        } else if wallTime > 0 {
            wallTime = min(wallTime + (realTime - before.real), QueueMachine.latestTime)
        }
        guard logTime > before.log || realTime > before.real else { return }
        endLeases()
        endDelays()
        outcomes.removeAll(before: realTime - min(realTime, JobOutcome.keptMilliseconds))
        while let end = pauses.first, end.until <= realTime {
            guard let tube = tubeIndex[end.name] else { preconditionFailure("a paused tube exists") }
            setPause(of: tube, name: end.name, until: 0, milliseconds: 0)
            noteReadied(tube)
            vanishIfUnused(tube)
        }
        while let end = windows.first, end.until <= realTime {
            _ = windows.removeFirst()
            tubeTable[end.tube]?.keys[end.key] = nil
            tubeTable[end.tube]?.windows -= 1
            vanishIfUnused(end.tube)
        }
    }

    private mutating func endLeases() {
        while let slot = timers.first, store[slot].deadline <= logTime {
            if store[slot].isAhead {
                loseAhead(slot)
                continue
            }
            leave(slot)
            record?.explain(store[slot].id, .timedOut)
            store[slot].timeouts &+= 1
            totals.timeouts += 1
            if isAtLevel2 {
                let failure = JobFailure(exitCode: nil, reason: "its reservation expired")
                failures.set(failure, for: store[slot].id, at: realTime)
            }
            _ = retry(slot, delay: 0, isFailure: true)
        }
    }

    private mutating func endDelays() {
        var left = isAtLevel2 ? QueueMachine.delaysAtOnce : .max
        while left > 0, let slot = delays.first, store[slot].deadline <= realTime {
            if isPurged(slot) {
                delays.remove(at: 0, in: &store)
                continue
            }
            leave(slot)
            enterReady(slot)
            left -= 1
        }
    }

    /// The latest log time, no later than `time`, by which at most `limit` leases and delays expire. The leader
    /// advances log time only this far with one entry, because after a long gap, such as a suspended machine, very many
    /// may be due at once. Leases and delays that expire in the same millisecond are never split up, even if they
    /// exceed `limit`.
    public func time(upTo time: UInt64, ending limit: Int) -> UInt64 {
        // From feature level 2 on, delays are not counted here, because ``delaysAtOnce`` limits them.
        let heaps = isAtLevel2 ? [timers] : [timers, delays]
        func isWithin(_ end: UInt64) -> Bool {
            heaps.reduce(0) { $0 + $1.count(upTo: limit + 1) { store[$0].deadline <= end } } <= limit
        }
        let first = heaps.compactMap(\.first).map { store[$0].deadline }.min()
        guard let first, first < time, !isWithin(time) else { return time }
        var (low, high) = (first, time)
        while low < high {
            let middle = low + (high - low + 1) / 2
            if isWithin(middle) { low = middle } else { high = middle - 1 }
        }
        return low
    }

    /// The earliest log time at which ``expire(now:stamp:)`` would change something, assuming that real time advances
    /// as fast as log time.
    public var nextDeadline: UInt64? {
        let lease = timers.first.map { store[$0].deadline }
        let real = min(
            delays.first.map { store[$0].deadline } ?? .max, pauses.first?.until ?? .max, windows.first?.until ?? .max)
        return real == .max ? lease : min(lease ?? .max, logTime + (real - min(real, realTime)))
    }

    mutating func setPause(of tube: Int, name: String, until: UInt64, milliseconds: UInt64) {
        if let old = tubeTable[tube]?.pausedUntil, old != 0 {
            let removed = pauses.remove(at: pausePosition(PauseEnd(until: old, name: name)))
            precondition(removed.name == name, "a paused tube is listed")
        }
        tubeTable[tube]?.pausedUntil = until
        tubeTable[tube]?.waitBegan = realTime
        tubeTable[tube]?.pauseMilliseconds = milliseconds
        if until != 0 {
            let end = PauseEnd(until: until, name: name)
            pauses.insert(end, at: pausePosition(end))
        }
    }

    private func pausePosition(_ end: PauseEnd) -> Int { pauses.partitioningIndex { $0 >= end } }

    // MARK: Tubes

    func isReservable(_ tube: Int) -> Bool {
        guard let tube = tubeTable[tube] else { return false }
        return tube.pausedUntil == 0 && !tube.ready.isEmpty
    }

    mutating func noteReadied(_ tube: Int) {
        // Fast path: usually the same tube was noted last.
        guard readied.last != tube, tubeTable[tube]?.isReadied == false else { return }
        tubeTable[tube]?.isReadied = true
        readied.append(tube)
    }

    /// The sorted names of the tubes that got a reservable job since the last call, and still have one. The leader uses
    /// them to serve waiting reserves.
    public mutating func takeReadied() -> [String] {
        var names: [String] = []
        for tube in readied where tubeTable[tube]?.isReadied == true {
            tubeTable[tube]?.isReadied = false
            if isReservable(tube), let name = tubeTable[tube]?.name { names.append(name) }
        }
        readied.removeAll(keepingCapacity: readied.count < 1_024)
        return names.sorted()
    }

    /// Number of jobs in the tube that could be reserved now; 0 if the tube is paused.
    public func readyCount(_ name: String) -> Int {
        guard let tube = tubeIndex[name], isReservable(tube) else { return 0 }
        return tubeTable[tube]?.ready.count ?? 0
    }

    /// Whether a reserve from these tubes would find a job.
    public func hasReady(_ tubes: [String]) -> Bool {
        tubes.contains { name in tubeIndex[name].map(isReservable) ?? false }
    }

    /// Returns the tube of this name. Creates it if necessary, and revives it if it had vanished (see
    /// ``vanishIfUnused(_:)``).
    mutating func makeTube(_ name: String) -> Int {
        if let tube = tubeIndex[name] {
            if tubeTable[tube]?.vanished != 0 {
                tubeTable[tube]?.vanished = 0
                vanishedCount -= 1
            }
            return tube
        }
        let tube: Int
        if let free = freeTubes.popLast() {
            tube = free
            tubeTable[tube] = Tube(name: name)
        } else {
            tube = tubeTable.count
            tubeTable.append(Tube(name: name))
        }
        tubeIndex[name] = tube
        return tube
    }

    /// Marks a tube without jobs, keys, pause or settings as vanished: clients no longer see it. Its counters are kept
    /// until ``rememberedTubes`` more tubes have vanished after it.
    mutating func vanishIfUnused(_ tube: Int) {
        guard tubeTable[tube]?.jobs == 0, let value = tubeTable[tube], value.vanished == 0, !value.isInUse else {
            return
        }
        vanishNumber += 1
        if recentTube?.index == tube { recentTube = nil }
        tubeTable[tube]?.vanished = vanishNumber
        vanishedTubes.append((vanishNumber, tube))
        vanishedCount += 1
        var gone = 0
        while vanishedCount > QueueMachine.rememberedTubes, gone < vanishedTubes.count {
            let entry = vanishedTubes[gone]
            gone += 1
            guard let old = tubeTable[entry.tube], old.vanished == entry.number else { continue }
            tubeIndex[old.name] = nil
            tubeTable[entry.tube] = nil
            readied.removeAll { $0 == entry.tube }
            freeTubes.append(entry.tube)
            vanishedCount -= 1
        }
        if gone > 0 { vanishedTubes.removeFirst(gone) }
        if vanishedTubes.count > 2 * vanishedCount + 64 {
            vanishedTubes.removeAll { tubeTable[$0.tube]?.vanished != $0.number }
        }
    }
}
