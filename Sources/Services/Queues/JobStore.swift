// The memory layout of jobs, and the sort orders of the heaps that contain them. Jobs are fixed-size records in pages,
// and a job's *slot* is the index of its record. The queue may hold millions of jobs, so a record has no references and
// takes 96 bytes. Bodies lie in a ``BodyStore``; leases and deduplication keys, which few jobs have, lie in tables of
// ``QueueMachine``.
import Model

/// The state of a job. Snapshots store the raw value.
public enum JobState: UInt8, Sendable, CaseIterable {
    case ready, reserved, delayed, buried

    public var name: String {
        switch self {
        case .ready: "ready"
        case .reserved: "reserved"
        case .delayed: "delayed"
        case .buried: "buried"
        }
    }

    public init?(name: String) {
        guard let state = JobState.allCases.first(where: { $0.name == name }) else { return nil }
        self = state
    }
}

struct QueuedJob: Sendable {
    /// A job that has lost this many workers is suspected of crashing them, and is reserved alone.
    static let lossesOfSuspect = 2

    var id: UInt64 = 0
    /// When the job was put, in real time: the replicated clock that also advances while the cluster has no leader.
    var created: UInt64 = 0
    /// For a reserved job, the end of its lease in log time (the clock that advances only while there is a leader). For
    /// a delayed job, the end of its delay in real time. For a buried job, a sequence number that orders the buried
    /// jobs.
    var deadline: UInt64 = 0
    var delay: UInt64 = 0
    var ttr: UInt64 = 0
    var body = BodyStore.Place.empty
    var priority: UInt32 = 0
    /// Index into the machine's tube table.
    var tube: UInt32 = 0
    var reserves: UInt32 = 0
    var timeouts: UInt32 = 0
    var releases: UInt32 = 0
    var buries: UInt32 = 0
    var kicks: UInt32 = 0
    /// The number of reservations that do not count toward `max-attempts`.
    var forgiven: UInt32 = 0
    /// Position in the heap of the job's tube and state.
    var heapIndex: UInt32 = 0
    /// Position in the machine's heap of leases or of delays.
    var timerIndex: UInt32 = 0
    var state: JobState = .ready
    var hasKey = false
    /// Whether the job's ``JobOutcome`` is kept after the job is deleted.
    var isAwaited = false
    /// Whether the job is reserved ahead, so that its worker may not have started it.
    var isAhead: Bool = false

    var attempts: UInt32 { reserves &- forgiven }

    /// How many reservations ended because their worker was lost. The value is one too high while the job is reserved.
    var losses: Int { Int(reserves) - Int(timeouts) - Int(releases) - Int(buries) }
    var isSuspect: Bool { losses >= QueuedJob.lossesOfSuspect }
}

/// Jobs by slot and by id. Slots are reused. Growth adds a page and never copies existing jobs.
struct JobStore: Sendable {
    typealias Slot = UInt32
    private static let pageBits: UInt32 = 8
    private static let pageMask: UInt32 = (1 << pageBits) - 1

    /// When the store has more free slots than this, a page that becomes empty is deallocated.
    private static let spareSlots = 4_096

    private var pages: [[QueuedJob]] = []
    /// Number of jobs in each page.
    private var used: [Int] = []
    private var free: [Slot] = []
    private var index = JobIndex()
    private(set) var bodies = BodyStore()
    private var end: Slot = 0

    var count: Int { index.count }

    subscript(slot: Slot) -> QueuedJob {
        _read { yield pages[Int(slot >> JobStore.pageBits)][Int(slot & JobStore.pageMask)] }
        _modify { yield &pages[Int(slot >> JobStore.pageBits)][Int(slot & JobStore.pageMask)] }
    }

    func slot(of id: UInt64) -> Slot? { index[id] }

    /// Visits all jobs in the order of their ids.
    func forEach<E>(_ visit: (Slot) throws(E) -> Void) throws(E) { try index.forEach(visit) }

    /// A slice of a shared buffer. Do not store it: the slice would keep the whole buffer in memory.
    func body(of slot: Slot) -> ArraySlice<UInt8> { bodies[self[slot].body] }

    /// `payload` is the buffer that `body` is a slice of, if the caller keeps that buffer anyway; see ``BodyStore``.
    mutating func insert(_ job: QueuedJob, body: ArraySlice<UInt8>, of payload: [UInt8]? = nil) -> Slot {
        let slot: Slot
        if let last = free.popLast() {
            slot = last
        } else {
            slot = end
            end += 1
            if slot & JobStore.pageMask == 0 {
                pages.append([])
                used.append(0)
            }
        }
        let page = Int(slot >> JobStore.pageBits)
        if pages[page].isEmpty { pages[page] = Array(repeating: QueuedJob(), count: 1 << Int(JobStore.pageBits)) }
        used[page] += 1
        let (place, packing) = bodies.add(body, of: payload, id: job.id)
        self[slot] = job
        self[slot].body = place
        index.insert(slot, for: job.id)
        if let packing { pack(packing) }
        return slot
    }

    mutating func remove(_ slot: Slot) {
        let job = self[slot]
        index.remove(job.id)
        self[slot].body = .empty
        free.append(slot)
        let page = Int(slot >> JobStore.pageBits)
        used[page] -= 1
        if used[page] == 0, free.count > JobStore.spareSlots { pages[page] = [] }
        // If the store is now empty, release all its pages.
        if index.count == 0 {
            self = JobStore()
        } else if let packing = bodies.remove(job.body) {
            pack(packing)
        }
    }

    private mutating func pack(_ block: UInt32) {
        var slots: [Slot] = []
        var places: [BodyStore.Place] = []
        var start: UInt32 = 0
        for id in bodies.ids(of: block) {
            guard let slot = index[id], self[slot].body.block == block else { continue }
            slots.append(slot)
            places.append(self[slot].body)
            self[slot].body.start = start
            start += self[slot].body.count
        }
        guard let first = slots.first, let last = slots.last else { return }
        bodies.pack(block, keeping: places, ids: self[first].id...self[last].id)
    }
}

/// Maps job ids to slots. Ids are mostly consecutive, so the index has one small array (a page) for each run of 64 ids.
/// Compared with a hash table of single jobs this saves most of the memory and time, and visiting jobs in the order of
/// ids needs no sort of all ids.
struct JobIndex: Sendable {
    private static let pageBits: UInt64 = 6
    private static let pageMask: UInt64 = (1 << pageBits) - 1
    private static let none = JobStore.Slot.max

    private struct Page: Sendable {
        var count = 0
        var slots: [JobStore.Slot]
    }

    /// Maps the upper bits of an id to the position of its page in `pages`.
    private var numbers: [UInt64: Int] = [:]
    private var pages: [Page] = []
    private var free: [Int] = []
    /// The page of the last insertion.
    private var latest: (key: UInt64, number: Int)?
    private(set) var count = 0

    subscript(id: UInt64) -> JobStore.Slot? {
        guard let number = numbers[id >> JobIndex.pageBits] else { return nil }
        let slot = pages[number].slots[Int(id & JobIndex.pageMask)]
        return slot == JobIndex.none ? nil : slot
    }

    /// The id must not be in the index yet.
    mutating func insert(_ slot: JobStore.Slot, for id: UInt64) {
        let key = id >> JobIndex.pageBits
        let number: Int
        if let latest, latest.key == key {
            number = latest.number
        } else {
            number = page(for: key)
            latest = (key, number)
        }
        precondition(pages[number].slots[Int(id & JobIndex.pageMask)] == JobIndex.none, "an id is used once")
        pages[number].slots[Int(id & JobIndex.pageMask)] = slot
        pages[number].count += 1
        count += 1
    }

    private mutating func page(for key: UInt64) -> Int {
        if let number = numbers[key] { return number }
        let page = Page(slots: Array(repeating: JobIndex.none, count: 1 << Int(JobIndex.pageBits)))
        let number: Int
        if let last = free.popLast() {
            number = last
            pages[number] = page
        } else {
            number = pages.count
            pages.append(page)
        }
        numbers[key] = number
        return number
    }

    mutating func remove(_ id: UInt64) {
        let key = id >> JobIndex.pageBits
        let offset = Int(id & JobIndex.pageMask)
        guard let number = numbers[key], pages[number].slots[offset] != JobIndex.none else { return }
        count -= 1
        pages[number].count -= 1
        if pages[number].count > 0 {
            pages[number].slots[offset] = JobIndex.none
            return
        }
        numbers[key] = nil
        pages[number].slots = []
        free.append(number)
        if latest?.key == key { latest = nil }
    }

    /// Visits all slots in the order of their ids.
    func forEach<E>(_ visit: (JobStore.Slot) throws(E) -> Void) throws(E) {
        for key in numbers.keys.sorted() {
            guard let number = numbers[key] else { continue }
            for slot in pages[number].slots where slot != JobIndex.none { try visit(slot) }
        }
    }
}

/// Order of a tube's ready jobs: (priority, id).
enum ByPriority: HeapOrder {
    static func precedes(_ a: JobStore.Slot, _ b: JobStore.Slot, in jobs: borrowing JobStore) -> Bool {
        let x = jobs[a].priority
        let y = jobs[b].priority
        return x != y ? x < y : jobs[a].id < jobs[b].id
    }
    static func place(_ slot: JobStore.Slot, at position: Int, in jobs: inout JobStore) {
        jobs[slot].heapIndex = UInt32(truncatingIfNeeded: position)
    }
}

/// Order of a tube's delayed or buried jobs: (end of the delay or burial number, id).
enum ByDeadline: HeapOrder {
    static func precedes(_ a: JobStore.Slot, _ b: JobStore.Slot, in jobs: borrowing JobStore) -> Bool {
        let x = jobs[a].deadline
        let y = jobs[b].deadline
        return x != y ? x < y : jobs[a].id < jobs[b].id
    }
    static func place(_ slot: JobStore.Slot, at position: Int, in jobs: inout JobStore) {
        jobs[slot].heapIndex = UInt32(truncatingIfNeeded: position)
    }
}

/// Order of all reserved jobs, and of all delayed ones: (deadline, id).
enum ByTimer: HeapOrder {
    static func precedes(_ a: JobStore.Slot, _ b: JobStore.Slot, in jobs: borrowing JobStore) -> Bool {
        ByDeadline.precedes(a, b, in: jobs)
    }
    static func place(_ slot: JobStore.Slot, at position: Int, in jobs: inout JobStore) {
        jobs[slot].timerIndex = UInt32(truncatingIfNeeded: position)
    }
}
