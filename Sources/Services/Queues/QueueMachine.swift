// The replicated job queue: beanstalkd's rules as a deterministic state machine. The node applies each committed log
// entry with ``QueueMachine/apply(_:index:now:payload:)``; every replica applies the same entries and so holds the same
// jobs.
//
//      put with delay               release with delay, or backoff
//     ────────────────▶ DELAYED ◀─────────────────────┐
//                          │ delay ends, or kick      │
//      put                 ▼        reserve           │       delete
//     ─────────────────▶ READY ──────────────────▶ RESERVED ─────────▶ gone
//                         ▲ ▲                        │ │
//                         │ │ release, lease ends,   │ │
//                         │ └─── or holder gone ─────┘ │ bury, or max-attempts reached
//                         │ kick                       │
//                         └─────────── BURIED ◀────────┘
//
// Source: beanstalkd 1.12 and its protocol.txt. The differences are additions: a reservation belongs to a lease token
// instead of a connection, a tube can limit attempts and sizes, and a put can carry a deduplication key.
//
// The leader stamps two times on each entry, so every replica expires the same jobs at the same entry. Leases use log
// time, which stands still without a leader. Delays, pauses, ages and dedupe windows (how long a deduplication key
// blocks further puts) use real time, which keeps advancing. Below feature level 2 the two are equal. `apply` never
// fails: the result of an invalid command is a refusal.
import Model
import Wire

public struct QueueMachine: Sendable {
    /// The number of emptied tubes whose counters are kept. Without them, a worker that empties a tube again and again
    /// would see its totals restart from 0. beanstalkd keeps a tube while a connection uses it, but replicas do not
    /// know the connections.
    static let rememberedTubes = 1_024

    /// Upper bound for log time. No real clock reaches it (146 million years), and adding any allowed delay to it does
    /// not overflow.
    static let latestTime: UInt64 = 1 << 62

    var store = JobStore()
    /// The lease of each reserved job.
    var leases: [JobStore.Slot: Lease] = [:]
    var keyOfJob: [JobStore.Slot: String] = [:]
    /// Ids of the jobs that each holder has reserved. Holder 0 (anonymous) is not listed.
    var holders: [UInt64: Set<UInt64>] = [:]
    /// The tubes from which each holder reserves, if there are several. Only the cluster's problem report uses this,
    /// and snapshots do not store it.
    var tubesOfHolder: [UInt64: [String]] = [:]
    var tubeTable: [Tube?] = []
    /// Unused places in `tubeTable`.
    var freeTubes: [Int] = []
    var tubeIndex: [String: Int] = [:]
    /// Cache of the tube that the last put used, because the next put often names the same tube. The cache is cleared
    /// when that tube vanishes.
    var recentTube: (name: String, index: Int)?
    /// Reserved jobs, ordered by the end of their lease.
    var timers = Heap<ByTimer>()
    /// Delayed jobs, ordered by the end of their delay.
    var delays = Heap<ByTimer>()
    var failures = NoteTable<JobFailure>()
    var outcomes = NoteTable<JobOutcome>()
    /// Paused tubes, ordered by the end of their pause.
    var pauses: [PauseEnd] = []
    /// Dedupe windows that outlive their job, ordered by their end.
    var windows = MinimumHeap<WindowEnd>()
    /// The tubes that have vanished, which means that they were emptied and only their counters are kept. Oldest first.
    /// An entry is stale if the tube's `vanished` number has changed since.
    var vanishedTubes: [(number: UInt64, tube: Int)] = []
    var vanishedCount = 0
    /// The sequence number that was given to the tube that vanished last.
    var vanishNumber: UInt64 = 0
    /// The sequence number that was given to the job that was buried last. These numbers order the buried jobs.
    var burialNumber: UInt64 = 0
    /// Jobs that were purged and still take memory: see `QueueMachine+Purge.swift`.
    var purged: [PurgedJobs] = []
    /// Number of jobs in `purged`.
    var purgedCount = 0
    /// A purge of at most this many jobs deletes them at once. Tests set it to 0.
    var smallPurge = 256
    /// Tubes in which a job may have become reservable since the last ``takeReadied()``.
    var readied: [Int] = []
    public internal(set) var nextID: UInt64 = 1
    /// Log time of the last entry. Never decreases.
    public internal(set) var logTime: UInt64 = 0
    /// Real time of the last entry: log time plus all the time during which log time stood still. Never decreases.
    public internal(set) var realTime: UInt64 = 0
    /// The leader's wall clock at ``realTime``, in milliseconds since 1970; 0 if unknown.
    public internal(set) var wallTime: UInt64 = 0
    /// Whether the rules of feature level 2 apply.
    public internal(set) var isAtLevel2 = false
    /// Whether a put takes the key of a buried job. It follows the level of each command, so snapshots do not store it.
    private var freesBuriedKeys: Bool = false
    /// The last lease token that was issued. Used from feature level 2 on.
    var lastToken: UInt64 = 0
    public internal(set) var totals = Totals()
    /// Metrics about reservations. Not part of the replicated state.
    public var metrics = ReservationMetrics()
    /// The recent reservations; nil unless a client watches them. Not part of the replicated state.
    var record: ReservationRecord?

    struct Lease: Sendable, Hashable {
        var token: UInt64
        var holder: UInt64
        /// The real time of the reservation, or of the snapshot if the lease was loaded from one. Only the cluster's
        /// problem report uses this, and snapshots do not store it.
        var began: UInt64
    }

    struct PauseEnd: Sendable, Comparable {
        var until: UInt64
        var name: String
        static func < (a: Self, b: Self) -> Bool { (a.until, a.name) < (b.until, b.name) }
    }

    struct WindowEnd: Sendable, Comparable {
        var until: UInt64
        var id: UInt64
        var tube: Int
        var key: String
        static func < (a: Self, b: Self) -> Bool { (a.until, a.id) < (b.until, b.id) }
    }

    /// Counts over all tubes since the cluster was bootstrapped. The counts of commands include only those that went
    /// through the replicated log.
    public struct Totals: Sendable, Hashable {
        public var urgent: UInt64 = 0
        public var ready: UInt64 = 0
        public var reserved: UInt64 = 0
        public var delayed: UInt64 = 0
        public var buried: UInt64 = 0
        public var jobs: UInt64 = 0
        public var timeouts: UInt64 = 0
        public var puts: UInt64 = 0
        public var deletes: UInt64 = 0
        public var releases: UInt64 = 0
        public var buries: UInt64 = 0
        public var kicks: UInt64 = 0
        public var touches: UInt64 = 0
        public var pauses: UInt64 = 0
        public init() {}
    }

    public init() {}

    /// Applies one command of a committed entry. `index` is a number that rises with every command of the log (the node
    /// combines the entry's index and the command's position in it). Below feature level 2, lease tokens are made
    /// from it. `now` is the entry's log time in milliseconds. Everything due by `now` expires first, so the result does not depend on when a
    /// timer ran.
    ///
    /// `payload` is the buffer that the command was decoded from, if the caller keeps it in memory anyway. Job bodies
    /// then refer to that buffer instead of being copied.
    public mutating func apply(
        _ command: QueueCommand, index: UInt64, now: UInt64, payload: [UInt8]? = nil, level: Int = 0
    )
        -> QueueResult
    {
        expire(now: now)
        freesBuriedKeys = level >= FeatureLevel.buriedKeys
        guard isAtLevel2 || !command.needsLevel2 else {
            return .refused(.conflict, "this needs feature level \(FeatureLevel.queueOutcomes)")
        }
        return execute(command, index: index, payload)
    }

    mutating func execute(_ command: QueueCommand, index: UInt64, _ payload: [UInt8]?) -> QueueResult {
        switch command {
        case .put(let jobs): return put(jobs, payload)
        case .reserve(let tubes, let holder, let count):
            return reserve(tubes: tubes, holder: holder, count: count, isAhead: false, index: index)
        case .reserveAhead(let tubes, let holder, let count):
            return reserve(tubes: tubes, holder: holder, count: count, isAhead: true, index: index)
        case .reserveJob(let id, let holder): return reserveJob(id, holder: holder, index: index)
        case .delete(let id, let lease): return delete(id, lease: lease, result: [])
        case .release(let id, let lease, let priority, let delay):
            return release(id, lease: lease, priority: priority, delay: min(delay, QueueLimits.milliseconds))
        case .bury(let id, let lease, let priority): return bury(id, lease: lease, priority: priority)
        case .touch(let id, let lease): return touch(id, lease: lease)
        case .kick(let tube, let count): return kick(tube, count: count)
        case .kickJob(let id): return kickJob(id)
        case .pause(let tube, let milliseconds, let create):
            return pause(tube, milliseconds: milliseconds, create: create)
        case .purge(let tube): return purge(tube)
        case .setTube(let name, let settings): return setTube(name, settings)
        case .releaseHolder(let holder): return releaseHolder(holder)
        case .pipeline(let commands): return pipeline(commands, index: index, payload)
        case .putAwaited(let job): return putAwaited(job, payload)
        case .complete(let id, let lease, let result): return delete(id, lease: lease, result: result)
        case .fail(let id, let lease, let failure, let delay): return fail(id, lease: lease, failure, delay: delay)
        case .giveBack(let id, let lease, let delay):
            return giveBack(id, lease: lease, delay: min(delay, QueueLimits.milliseconds))
        case .cancel(let id): return cancel(id)
        case .interrupt(let id, let lease, let failure, let delay):
            let result: QueueResult = giveBack(id, lease: lease, delay: min(delay, QueueLimits.milliseconds))
            if result == .done { failures.set(failure, for: id, at: realTime) }
            return result
        }
    }

    // MARK: Commands

    private mutating func put(_ jobs: [NewJob], _ payload: [UInt8]?) -> QueueResult {
        totals.puts += UInt64(jobs.count)
        if let refusal = refusal(of: jobs) { return refusal }
        var inserted: [InsertedJob] = []
        inserted.reserveCapacity(jobs.count)
        for job in jobs {
            let tube: Int
            if let recentTube, recentTube.name == job.tube {
                tube = recentTube.index
            } else {
                tube = makeTube(job.tube)
                recentTube = (job.tube, tube)
            }
            if let key = job.key, let taken = taken(key, in: tube) {
                guard let buried = yieldingJob(taken) else {
                    inserted.append(InsertedJob(id: taken.id, isDuplicate: true))
                    continue
                }
                (store[buried].hasKey, keyOfJob[buried]) = (false, nil)
            }
            let id = nextID
            nextID += 1
            var record = QueuedJob()
            record.id = id
            record.created = realTime
            record.priority = job.priority
            record.delay = min(job.delayMilliseconds, QueueLimits.milliseconds)
            record.ttr = job.ttrMilliseconds == 0 ? 1_000 : min(job.ttrMilliseconds, QueueLimits.milliseconds)
            record.tube = UInt32(tube)
            record.hasKey = job.key != nil
            let slot = store.insert(record, body: job.body, of: payload)
            if let key = job.key {
                keyOfJob[slot] = key
                tubeTable[tube]?.keys[key] = Tube.TakenKey(id: id, until: nil)
            }
            tubeTable[tube]?.bytes += UInt64(job.body.count)
            tubeTable[tube]?.totalJobs += 1
            totals.jobs += 1
            if record.delay > 0 { enterDelayed(slot, for: record.delay) } else { enterReady(slot) }
            inserted.append(InsertedJob(id: id))
        }
        return .inserted(inserted)
    }

    /// The job that has taken a key, if it gives that up. A buried job does no work, so the put would be lost.
    private func yieldingJob(_ taken: Tube.TakenKey) -> JobStore.Slot? {
        slot(of: taken.id).flatMap { freesBuriedKeys && store[$0].state == .buried ? $0 : nil }
    }

    private mutating func putAwaited(_ job: NewJob, _ payload: [UInt8]?) -> QueueResult {
        let result = put([job], payload)
        // Mark the job even if the put was a duplicate: the producer then waits for the earlier job.
        if case .inserted(let jobs) = result, let slot = jobs.first.flatMap({ self.slot(of: $0.id) }) {
            store[slot].isAwaited = true
        }
        return result
    }

    /// The reason to refuse this batch, or nil. Checks the whole batch before anything changes.
    func refusal(of jobs: [NewJob]) -> QueueResult? {
        guard jobs.count <= QueueLimits.batch else {
            return .refused(.tooLarge, "a put has at most \(QueueLimits.batch) jobs")
        }
        // Fast path for common puts: jobs without keys, into one tube without limits on jobs or bytes.
        if let tube = jobs.first?.tube, let index = recentTube?.name == tube ? recentTube?.index : tubeIndex[tube],
            let limit = tubeTable[index]?.plainJobSize,
            jobs.indices.allSatisfy({
                jobs[$0].key == nil && UInt64(jobs[$0].body.count) <= limit && jobs[$0].tube == tube
            })
        {
            return nil
        }
        var added: [String: (jobs: UInt64, bytes: UInt64, keys: Set<String>)] = [:]
        for job in jobs {
            let index = tubeIndex[job.tube]
            let tube = index.flatMap { tubeTable[$0] }
            if tube == nil, added[job.tube] == nil {
                guard QueueLimits.isValidTube(job.tube) else {
                    return .refused(.badInput, "\(job.tube) is not a tube's name")
                }
                guard tubeIndex.count + added.count < QueueLimits.tubes else {
                    return .refused(.busy, "too many tubes")
                }
            }
            let settings = tube?.settings ?? TubeSettings()
            guard job.body.count <= settings.jobSize else {
                return .refused(
                    .tooLarge,
                    "a job of \(job.body.count) bytes is over the limit of \(settings.jobSize) of tube \(job.tube)")
            }
            guard (job.key?.utf8.count ?? 0) <= Limits.nameBytes else {
                return .refused(.tooLarge, "a key has at most \(Limits.nameBytes) bytes")
            }
            guard settings.maxJobs > 0 || settings.maxBytes > 0 || tube == nil else { continue }
            if let key = job.key {
                let isTaken = index.flatMap { taken(key, in: $0) }.map { yieldingJob($0) == nil } ?? false
                if isTaken || added[job.tube]?.keys.contains(key) == true { continue }
                added[job.tube, default: (0, 0, [])].keys.insert(key)
            }
            added[job.tube, default: (0, 0, [])].jobs += 1
            added[job.tube, default: (0, 0, [])].bytes += UInt64(job.body.count)
            guard let tube, let sum = added[job.tube] else { continue }
            if settings.maxJobs > 0, UInt64(tube.jobs) + sum.jobs > settings.maxJobs {
                return .refused(.busy, "tube \(job.tube) holds its limit of \(settings.maxJobs) jobs")
            }
            if settings.maxBytes > 0, tube.bytes + sum.bytes > settings.maxBytes {
                return .refused(.busy, "tube \(job.tube) holds its limit of \(settings.maxBytes) bytes")
            }
        }
        return nil
    }

    private mutating func reserve(tubes names: [String], holder: UInt64, count: Int, isAhead: Bool, index: UInt64)
        -> QueueResult
    {
        // Duplicate names are ignored. The order of the tubes does not matter, because (priority, id) orders all jobs.
        var seen: Set<Int> = []
        var tubes: [Int] = []
        for name in names {
            guard let tube = tubeIndex[name], isReservable(tube), seen.insert(tube).inserted else { continue }
            tubes.append(tube)
        }
        var jobs: [ReservedJob] = []
        var bytes = 0
        while jobs.count < min(count, QueueLimits.reserveCount) {
            var best: JobStore.Slot?
            for tube in tubes {
                guard let slot = tubeTable[tube]?.ready.first else { continue }
                if let current = best, !ByPriority.precedes(slot, current, in: store) { continue }
                best = slot
            }
            guard let slot = best, !isAhead || store[slot].mayBeReservedAhead else { break }
            bytes += Int(store[slot].body.count)
            if !jobs.isEmpty, bytes > QueueLimits.reserveBytes { break }
            // A job that is suspected of crashing its workers is handed out alone, so that its worker can run it in
            // isolation.
            let isAlone = isAtLevel2 && store[slot].isSuspect
            if isAlone, !jobs.isEmpty { break }
            leave(slot)
            let token = takeToken(index: index, position: jobs.count)
            jobs.append(enterReserved(slot, holder: holder, token: token))
            store[slot].isAhead = isAhead
            if isAlone { break }
        }
        if names.count > 1, !jobs.isEmpty, holder != 0 { tubesOfHolder[holder] = names }
        return .reserved(jobs)
    }

    private mutating func reserveJob(_ id: UInt64, holder: UInt64, index: UInt64) -> QueueResult {
        guard let slot = slot(of: id), store[slot].state != .reserved else { return .notFound }
        leave(slot)
        let token = takeToken(index: index, position: 0)
        return .reserved([enterReserved(slot, holder: holder, token: token)])
    }

    private mutating func delete(_ id: UInt64, lease: UInt64?, result: [UInt8]) -> QueueResult {
        totals.deletes += 1
        guard let slot = slot(of: id) else { return .notFound }
        let held: Lease? = leases[slot]
        guard held?.token == lease else { return .leaseExpired }
        let tube = Int(store[slot].tube)
        if let held { tubeTable[tube]?.noteFinished(after: realTime - min(held.began, realTime)) }
        tubeTable[tube]?.deletes += 1
        remove(slot, result: lease == nil ? nil : result)
        vanishIfUnused(tube)
        return .done
    }

    private mutating func cancel(_ id: UInt64) -> QueueResult {
        totals.deletes += 1
        guard let slot = slot(of: id) else { return .notFound }
        let tube = Int(store[slot].tube)
        let isReserved = store[slot].state == .reserved
        tubeTable[tube]?.deletes += 1
        remove(slot)
        if isReserved { record?.explain(id, .lost) }
        vanishIfUnused(tube)
        return .done
    }

    private mutating func fail(_ id: UInt64, lease: UInt64, _ failure: JobFailure, delay: UInt64?) -> QueueResult {
        guard let priority = slot(of: id).map({ store[$0].priority }) else { return .notFound }
        let result =
            if let delay {
                release(id, lease: lease, priority: priority, delay: min(delay, QueueLimits.milliseconds))
            } else { bury(id, lease: lease, priority: priority) }
        if result != .leaseExpired { failures.set(failure, for: id, at: realTime) }
        return result
    }

    private mutating func giveBack(_ id: UInt64, lease: UInt64, delay: UInt64) -> QueueResult {
        totals.releases += 1
        switch reserved(id, under: lease) {
        case .failure(let result): return result
        case .slot(let slot):
            let wasAhead: Bool = store[slot].isAhead
            leave(slot)
            record?.explain(id, .released)
            if wasAhead {
                store[slot].reserves &-= 1
            } else {
                store[slot].releases &+= 1
                store[slot].forgiven &+= 1
            }
            store[slot].delay = delay
            if delay > 0 { enterDelayed(slot, for: delay) } else { enterReady(slot) }
            return .done
        }
    }

    private mutating func release(_ id: UInt64, lease: UInt64, priority: UInt32, delay: UInt64) -> QueueResult {
        totals.releases += 1
        switch reserved(id, under: lease) {
        case .failure(let result): return result
        case .slot(let slot):
            leave(slot)
            record?.explain(id, .released)
            store[slot].releases &+= 1
            store[slot].priority = priority
            store[slot].delay = delay
            failures.remove(id)
            return retry(slot, delay: delay, isFailure: true) ? .done : .buried
        }
    }

    private mutating func bury(_ id: UInt64, lease: UInt64, priority: UInt32) -> QueueResult {
        totals.buries += 1
        switch reserved(id, under: lease) {
        case .failure(let result): return result
        case .slot(let slot):
            leave(slot)
            record?.explain(id, .buried)
            store[slot].priority = priority
            failures.remove(id)
            enterBuried(slot)
            return .done
        }
    }

    private mutating func touch(_ id: UInt64, lease: UInt64) -> QueueResult {
        totals.touches += 1
        switch reserved(id, under: lease) {
        case .failure(let result): return result
        case .slot(let slot):
            store[slot].isAhead = false
            store[slot].deadline = logTime + store[slot].ttr
            timers.update(at: Int(store[slot].timerIndex), in: &store)
            return .done
        }
    }

    private mutating func kick(_ name: String, count: Int) -> QueueResult {
        totals.kicks += 1
        guard let tube = tubeIndex[name] else { return .kicked(0) }
        let isBuried = tubeTable[tube]?.buried.isEmpty == false
        var kicked = 0
        while kicked < count, let slot = isBuried ? tubeTable[tube]?.buried.first : tubeTable[tube]?.delayed.first {
            kick(slot)
            kicked += 1
        }
        return .kicked(kicked)
    }

    private mutating func kickJob(_ id: UInt64) -> QueueResult {
        totals.kicks += 1
        guard let slot = slot(of: id) else { return .notFound }
        switch store[slot].state {
        case .buried, .delayed:
            kick(slot)
            return .done
        case .ready, .reserved: return .notFound
        }
    }

    private mutating func kick(_ slot: JobStore.Slot) {
        if isAtLevel2, store[slot].state == .buried { store[slot].forgiven = store[slot].reserves }
        leave(slot)
        store[slot].kicks &+= 1
        enterReady(slot)
    }

    private mutating func pause(_ name: String, milliseconds: UInt64, create: Bool) -> QueueResult {
        totals.pauses += 1
        let exists = tubeIndex[name].flatMap { tubeTable[$0] }.map { $0.vanished == 0 } ?? false
        guard exists || create else { return .notFound }
        if !exists {
            guard QueueLimits.isValidTube(name) else { return .refused(.badInput, "\(name) is not a tube's name") }
            guard tubeIndex[name] != nil || tubeIndex.count < QueueLimits.tubes else {
                return .refused(.busy, "too many tubes")
            }
        }
        let tube = makeTube(name)
        tubeTable[tube]?.pauses += 1
        let length = min(milliseconds, QueueLimits.milliseconds)
        setPause(of: tube, name: name, until: length == 0 ? 0 : realTime + length, milliseconds: length)
        if length == 0 { noteReadied(tube) }
        vanishIfUnused(tube)
        return .done
    }

    private mutating func setTube(_ name: String, _ changes: [String: String]) -> QueueResult {
        guard QueueLimits.isValidTube(name) else { return .refused(.badInput, "\(name) is not a tube's name") }
        guard tubeIndex[name] != nil || tubeIndex.count < QueueLimits.tubes else {
            return .refused(.busy, "too many tubes")
        }
        var settings = tubeIndex[name].flatMap { tubeTable[$0]?.settings } ?? TubeSettings()
        for (key, value) in changes.sorted(by: { $0.key < $1.key }) {
            do { try settings.set(key, to: value) } catch { return .refused(error.code, error.description) }
        }
        let tube = makeTube(name)
        tubeTable[tube]?.settings = settings
        vanishIfUnused(tube)
        return .done
    }

    private mutating func releaseHolder(_ holder: UInt64) -> QueueResult {
        let ids = (holders[holder] ?? []).sorted()
        for id in ids {
            guard let slot = slot(of: id) else { continue }
            if store[slot].isAhead {
                loseAhead(slot)
                continue
            }
            leave(slot)
            record?.explain(id, .lost)
            if isAtLevel2 {
                // If the holder had several jobs, any one of them may have crashed it, so the attempt does not count
                // toward `max-attempts`. It does count once the job has lost so many workers before that it was
                // reserved alone. `losses` already includes this loss.
                if ids.count > 1, store[slot].losses <= QueuedJob.lossesOfSuspect { store[slot].forgiven &+= 1 }
                failures.set(JobFailure(exitCode: nil, reason: "its worker was lost"), for: id, at: realTime)
            }
            _ = retry(slot, delay: 0, isFailure: isAtLevel2)
        }
        return .done
    }
}
