// Commands that wait in the leader's memory: reserves until there is a job for them, and acquires until their lease is
// free.
import Model
import Protocol

struct ParkedCommands: Sendable {
    /// Identifies a parked command. The ids increase, so they also give the order of arrival.
    typealias ID = UInt64

    struct Parked: Sendable {
        let command: ClientCommand
        var until: MonotonicTime
    }

    private var commands: [ID: Parked] = [:]
    private var tubes = Waiters()
    private var leases = Waiters()
    private var lastID: ID = 0
    /// The earliest time at which a wait may be over.
    private(set) var nextDeadline = MonotonicTime.distantFuture

    var count: Int { commands.count }
    var isEmpty: Bool { commands.isEmpty }
    var hasTubeWaiters: Bool { !tubes.isEmpty }
    var hasLeaseWaiters: Bool { !leases.isEmpty }
    /// Number of waiting reserves by tube, for `queue list`.
    var countsByTube: [String: Int] { tubes.counts }
    /// Total number of entries in the lists of waiters for tubes and leases.
    var waiterCount: Int { tubes.total + leases.total }
    /// All parked commands, oldest first.
    var all: [ClientCommand] { commands.sorted { $0.key < $1.key }.map(\.value.command) }

    mutating func add(_ command: ClientCommand, until: MonotonicTime) -> ID {
        lastID += 1
        commands[lastID] = Parked(command: command, until: until)
        for tube in command.command.waitedTubes { tubes.add(lastID, for: tube) }
        if let lease = command.command.waitedLease { leases.add(lastID, for: lease) }
        nextDeadline = min(nextDeadline, until)
        return lastID
    }

    mutating func remove(_ id: ID) -> Parked? {
        guard let item = commands.removeValue(forKey: id) else { return nil }
        for tube in item.command.command.waitedTubes { tubes.remove(id, for: tube) }
        if let lease = item.command.command.waitedLease { leases.remove(id, for: lease) }
        return item
    }

    mutating func setDeadline(_ id: ID, _ until: MonotonicTime) {
        commands[id]?.until = until
        nextDeadline = min(nextDeadline, until)
    }

    /// The first `count` commands that wait for a job in this tube.
    func first(_ count: Int, forTube tube: String) -> ArraySlice<ID> { tubes.first(count, for: tube) }

    /// The commands that wait for this lease, oldest first.
    func all(forLease lease: String) -> [(id: ID, key: CommandIdentity)] {
        leases.first(.max, for: lease).compactMap { id in commands[id].map { (id, CommandIdentity($0.command)) } }
    }

    func command(_ id: ID) -> StateCommand? { commands[id]?.command.command }

    /// The commands whose wait is over, oldest first. Each must then be removed.
    mutating func expired(now: MonotonicTime) -> [ID] {
        nextDeadline = commands.values.lazy.map(\.until).filter { $0 > now }.min() ?? .distantFuture
        return commands.filter { $0.value.until <= now }.keys.sorted()
    }

    /// Makes sure that the next check for expired waits happens no later than this time.
    mutating func look(by time: MonotonicTime) { nextDeadline = min(nextDeadline, time) }

    /// Moves the next check for expired waits to this time.
    mutating func postpone(until time: MonotonicTime) { nextDeadline = time }

    /// Checks all invariants of the parked commands, for simulations and tests.
    func checkInvariants() {
        var mentions = 0
        for (id, item) in commands {
            let waited = item.command.command.waitedTubes
            for tube in waited {
                let wanted = waited.count { $0 == tube }
                precondition(tubes.count(of: id, for: tube) == wanted, "a parked reserve waits for each of its tubes")
            }
            mentions += waited.count
            if let lease = item.command.command.waitedLease {
                precondition(leases.count(of: id, for: lease) == 1, "a parked acquire waits for its lease")
                mentions += 1
            }
        }
        precondition(waiterCount == mentions, "only parked commands are listed as waiters")
        tubes.checkInvariants()
        leases.checkInvariants()
    }
}

/// The parked commands that wait for each tube, or for each lease, by its name.
private struct Waiters: Sendable {
    /// The ids in each list are ascending, so the oldest command comes first. No list is empty.
    private var lists: [String: [ParkedCommands.ID]] = [:]

    var isEmpty: Bool { lists.isEmpty }
    var counts: [String: Int] { lists.mapValues(\.count) }
    var total: Int { lists.values.reduce(0) { $0 + $1.count } }

    mutating func add(_ id: ParkedCommands.ID, for name: String) { lists[name, default: []].append(id) }

    mutating func remove(_ id: ParkedCommands.ID, for name: String) {
        guard var ids = lists.removeValue(forKey: name) else { return }
        let position = ids.partitioningIndex { $0 >= id }
        if position < ids.count, ids[position] == id { ids.remove(at: position) }
        if !ids.isEmpty { lists[name] = ids }
    }

    func first(_ count: Int, for name: String) -> ArraySlice<ParkedCommands.ID> { lists[name]?.prefix(count) ?? [] }

    func count(of id: ParkedCommands.ID, for name: String) -> Int { lists[name]?.count { $0 == id } ?? 0 }

    func checkInvariants() {
        for ids in lists.values {
            precondition(!ids.isEmpty && zip(ids, ids.dropFirst()).allSatisfy { $0 <= $1 }, "waiters are in order")
        }
    }
}
