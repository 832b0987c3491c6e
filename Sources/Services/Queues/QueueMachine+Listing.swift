// What operators and producers read about jobs: lists by state, failures and outcomes. Every `now` is in milliseconds
// of real time, the replicated clock that also advances while there is no leader.
import Model
import Wire

extension QueueMachine {
    /// The maximum number of jobs of one state in a list.
    public static let listLimit = 10_000

    /// The first jobs of a tube in this state, in the order in which they are served or kicked. Reserved jobs are
    /// ordered by id.
    func first(_ count: Int, in name: String, state: JobState) -> [JobStore.Slot] {
        guard let index = tubeIndex[name], let tube = tubeTable[index] else { return [] }
        switch state {
        case .ready: return first(count, of: tube.ready.items) { UInt64($0.priority) }
        case .delayed: return first(count, of: tube.delayed.items, by: \.deadline)
        case .buried: return first(count, of: tube.buried.items, by: \.deadline)
        case .reserved:
            guard tube.reserved > 0 else { return [] }
            let slots = timers.items.filter { store[$0].tube == index }
            return slots.map { (store[$0].id, $0) }.sorted { $0.0 < $1.0 }.prefix(count).map(\.1)
        }
    }

    private struct Candidate: Sendable, Comparable {
        var key: UInt64
        var id: UInt64
        var position: Int
        static func < (a: Self, b: Self) -> Bool { (a.key, a.id) < (b.key, b.id) }
    }

    /// The `count` smallest items of a binary heap. The running time depends on `count`, not on the size of the heap.
    private func first(_ count: Int, of heap: [JobStore.Slot], by key: (QueuedJob) -> UInt64) -> [JobStore.Slot] {
        var candidates = MinimumHeap<Candidate>()
        func offer(_ position: Int) {
            guard position < heap.count else { return }
            let job = store[heap[position]]
            candidates.insert(Candidate(key: key(job), id: job.id, position: position))
        }
        offer(0)
        var found: [JobStore.Slot] = []
        while found.count < count, let next = candidates.removeFirst() {
            found.append(heap[next.position])
            offer(2 * next.position + 1)
            offer(2 * next.position + 2)
        }
        return found
    }

    /// `{"tube","total","jobs":[…]}` with up to `limit` jobs of each state. Has no bodies and no output of commands, so
    /// the permission for statistics is enough. `workers` tells where the holders of reserved jobs run.
    public func listDocument(
        tube name: String, states: [JobState], limit: Int, now: UInt64,
        workers: (Set<UInt64>) -> [UInt64: (node: String?, pod: String?)]
    ) -> JSONValue {
        let slots = states.flatMap { first(min(limit, QueueMachine.listLimit), in: name, state: $0) }
        let places = workers(Set(slots.compactMap { leases[$0]?.holder }))
        let jobs = slots.map { slot -> JSONValue in
            let job = store[slot]
            let place = leases[slot].flatMap { places[$0.holder] }
            return [
                "id": JSONValue(job.id), "state": .string(job.state.name), "priority": JSONValue(job.priority),
                "bytes": JSONValue(job.body.count), "attempts": JSONValue(job.attempts),
                "ageMilliseconds": JSONValue(age(of: slot, now: now)),
                "leftMilliseconds": JSONValue(timeLeft(of: slot, now: now)),
                "node": JSONValue(place?.node), "pod": JSONValue(place?.pod),
                "failure": failures[job.id]?.document(withOutput: false) ?? .null,
            ]
        }
        let tube = tubeIndex[name].flatMap { tubeTable[$0] } ?? Tube(name: name)
        let counts: [JobState: Int] = [
            .ready: tube.ready.count, .reserved: tube.reserved, .delayed: tube.delayed.count,
            .buried: tube.buried.count,
        ]
        let total = states.reduce(0) { $0 + counts[$1, default: 0] }
        return ["tube": .string(name), "total": JSONValue(total), "jobs": .array(jobs)]
    }

    /// `{"id","tube","state",…}`. For an existing job, the document has its state and last `failure`. For a deleted job
    /// whose producer asked to keep the outcome, the state is `cancelled`, or `done` with `result` or `resultBase64`.
    /// Nil for any other job.
    public func outcomeDocument(job id: UInt64) -> JSONValue? {
        if let slot = slot(of: id) {
            return [
                "id": JSONValue(id), "tube": JSONValue(tube(ofJob: id)), "state": .string(store[slot].state.name),
                "failure": failures[id]?.document(withOutput: true) ?? .null,
            ]
        }
        guard let outcome = outcomes[id] else { return nil }
        guard outcome.isDone else { return ["id": JSONValue(id), "tube": .string(outcome.tube), "state": "cancelled"] }
        let text = String(validating: outcome.result, as: UTF8.self)
        return [
            "id": JSONValue(id), "tube": .string(outcome.tube), "state": "done",
            text == nil ? "resultBase64" : "result": .string(text ?? Base64.encode(outcome.result)),
        ]
    }
}

extension JobFailure {
    /// `{"exitCode","reason"}`, plus `standardError` if `withOutput` is true. Pass true only for clients that may read
    /// the job's body, because standard error often quotes the body.
    func document(withOutput: Bool) -> JSONValue {
        var members: JSONMembers = .pairs([
            "exitCode": exitCode.map { JSONValue(Int($0)) } ?? .null, "reason": .string(reason),
        ])
        if withOutput { members.text("standardError", standardError) }
        return .object(members)
    }
}
