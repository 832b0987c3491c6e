// Purging a tube. A tube may hold millions of jobs, and deleting each of them would block the leader for much longer
// than the election timeout. So a purge only detaches the tube's heaps of ready, delayed and buried jobs, which is fast
// for any number of jobs. From then on, commands and snapshots ignore those jobs. Their memory is freed later, in small
// parts, whenever the driver finds the time.
//
// The replicated state does not depend on how many of the purged jobs are freed already: replicas may differ in that. A
// job counts as purged if its tube's heap no longer has it at the position that the job records.
import Model

/// The jobs of one purge whose memory is not free yet.
struct PurgedJobs: Sendable {
    let tube: Int
    /// The tube's `dedupe-window` when it was purged. It decides how long the deduplication keys of these jobs stay
    /// taken, that is, block new puts with the same key.
    let dedupeMilliseconds: UInt64
    /// The items of the tube's heaps, each still at its job's `heapIndex`.
    var ready: [JobStore.Slot]
    var delayed: [JobStore.Slot]
    var buried: [JobStore.Slot]

    var count: Int { ready.count + delayed.count + buried.count }

    fileprivate mutating func removeLast() -> JobStore.Slot? {
        ready.popLast() ?? delayed.popLast() ?? buried.popLast()
    }

    fileprivate func contains(_ slot: JobStore.Slot, _ job: QueuedJob) -> Bool {
        let slots =
            switch job.state {
            case .ready: ready
            case .delayed: delayed
            case .buried: buried
            case .reserved: [JobStore.Slot]()
            }
        return Int(job.heapIndex) < slots.count && slots[Int(job.heapIndex)] == slot
    }
}

extension QueueMachine {
    mutating func purge(_ name: String) -> QueueResult {
        guard let tube = tubeIndex[name], tubeTable[tube]?.vanished == 0 else { return .notFound }
        let count = tubeTable[tube]?.waiting ?? 0
        if count > smallPurge {
            if let last = lastWindow(of: tube) { remove(last) }
            takeWaiting(of: tube)
        } else {
            removeWaiting(of: tube)
        }
        tubeTable[tube]?.deletes += UInt64(count)
        vanishIfUnused(tube)
        return .purged(count)
    }

    private mutating func removeWaiting(of tube: Int) {
        while let slot = tubeTable[tube]?.ready.first ?? tubeTable[tube]?.delayed.first ?? tubeTable[tube]?.buried.first
        {
            remove(slot)
        }
    }

    private mutating func takeWaiting(of tube: Int) {
        guard let old = tubeTable[tube], old.waiting > 0 else { return }
        let jobs = PurgedJobs(
            tube: tube, dedupeMilliseconds: old.settings.dedupeMilliseconds, ready: old.ready.items,
            delayed: old.delayed.items, buried: old.buried.items)
        purged.append(jobs)
        purgedCount += jobs.count
        totals.ready -= UInt64(jobs.ready.count)
        totals.urgent -= UInt64(old.urgent)
        totals.delayed -= UInt64(jobs.delayed.count)
        totals.buried -= UInt64(jobs.buried.count)
        tubeTable[tube]?.removeWaiting()
        for id in failures.ids.filter({ slot(of: $0) == nil }) { failures.remove(id) }
    }

    /// The tube's newest unreserved job with a deduplication key; nil if that key's dedupe window is already over. A
    /// purge deletes this job at once, instead of freeing it later. Its window is the last of the purge to end, so it
    /// keeps the tube in existence for exactly as long as any purged key is taken. The search visits every job, but
    /// only in a tube with keys and a `dedupe-window`, and takes a few nanoseconds for each job.
    private func lastWindow(of tube: Int) -> JobStore.Slot? {
        guard let value = tubeTable[tube], value.settings.dedupeMilliseconds > 0, !value.keys.isEmpty else {
            return nil
        }
        var last: JobStore.Slot?
        for slots in [value.ready.items, value.delayed.items, value.buried.items] {
            for slot in slots where store[slot].hasKey {
                if let known = last, store[known].id > store[slot].id { continue }
                last = slot
            }
        }
        guard let last, store[last].created + value.settings.dedupeMilliseconds > realTime else { return nil }
        return last
    }

    // MARK: Purged jobs whose memory is not free yet

    /// The slot of a job; nil if the job does not exist or was purged.
    func slot(of id: UInt64) -> JobStore.Slot? {
        guard let slot = store.slot(of: id), !isPurged(slot) else { return nil }
        return slot
    }

    func isPurged(_ slot: JobStore.Slot) -> Bool {
        guard purgedCount > 0 else { return false }
        let tube = Int(store[slot].tube)
        let position = Int(store[slot].heapIndex)
        let isInTube =
            switch store[slot].state {
            case .ready: tubeTable[tube]?.ready.has(slot, at: position)
            case .delayed: tubeTable[tube]?.delayed.has(slot, at: position)
            case .buried: tubeTable[tube]?.buried.has(slot, at: position)
            case .reserved: Bool?.some(true)
            }
        return isInTube != true
    }

    /// The job that has taken this key, or nil if the key is free.
    func taken(_ key: String, in tube: Int) -> Tube.TakenKey? {
        guard let taken = tubeTable[tube]?.keys[key] else { return nil }
        guard purgedCount > 0, taken.until == nil, let slot = store.slot(of: taken.id), isPurged(slot) else {
            return taken
        }
        let job = store[slot]
        let window = purged.first { $0.tube == tube && $0.contains(slot, job) }?.dedupeMilliseconds ?? 0
        let until = job.created + window
        return until > realTime ? Tube.TakenKey(id: job.id, until: until) : nil
    }

    /// The keys of a tube that are taken although their job is gone, sorted.
    func windowedKeys(of tube: Int) -> [(key: String, taken: Tube.TakenKey)] {
        guard let keys = tubeTable[tube]?.keys else { return [] }
        var found: [(key: String, taken: Tube.TakenKey)] = []
        for (key, known) in keys where known.until != nil || purgedCount > 0 {
            if let taken = taken(key, in: tube), taken.until != nil { found.append((key, taken)) }
        }
        return found.sorted { $0.key < $1.key }
    }

    /// Whether ``freePurged(_:)`` has something to do.
    public var hasPurged: Bool { purgedCount > 0 }

    /// Frees the memory of up to `limit` purged jobs.
    public mutating func freePurged(_ limit: Int) {
        for _ in 0..<min(limit, purgedCount) {
            guard let window = purged.last?.dedupeMilliseconds, let slot = purged[purged.count - 1].removeLast() else {
                preconditionFailure("purged jobs are counted")
            }
            free(slot, dedupeMilliseconds: window)
            purgedCount -= 1
            if purged.last?.count == 0 { purged.removeLast() }
        }
    }

    private mutating func free(_ slot: JobStore.Slot, dedupeMilliseconds: UInt64) {
        let job = store[slot]
        if job.state == .delayed, delays.has(slot, at: Int(job.timerIndex)) {
            delays.remove(at: Int(job.timerIndex), in: &store)
        }
        if job.hasKey, let key = keyOfJob.removeValue(forKey: slot) {
            let tube = Int(job.tube)
            // A later job may have taken the key.
            if tubeTable[tube]?.keys[key] == Tube.TakenKey(id: job.id, until: nil) {
                freeKey(key, of: job, in: tube, dedupeMilliseconds: dedupeMilliseconds)
            }
        }
        store.remove(slot)
    }
}
