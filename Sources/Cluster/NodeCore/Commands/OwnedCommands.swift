// The commands that entered the cluster at this node. The node *owns* a command until the client is answered, and gives
// it to one leader after another until then:
//
//     unsent ──a leader is there──▶ sent ──answer──▶ gone
//        ▲                           │
//        └── another leader, no answer in time, or refused
import Model
import Protocol
import Wire

struct OwnedCommands: Sendable {
    private struct Owned: Sendable {
        enum Stage: Hashable, Sendable {
            /// Listed in ``unsent``: goes to a leader as soon as there is one.
            case unsent
            /// Given to a leader, this node or another. Sent again at this time if no answer has arrived.
            case sent(resendAt: MonotonicTime)
        }

        let command: ClientCommand
        let origin: CommandOrigin
        let askedAt: MonotonicTime
        /// End of the wait, for a command that may wait.
        var waitUntil: MonotonicTime?
        var stage = Stage.unsent
        /// Number of sends that no leader has refused.
        var openSends = 0
        /// The command may have reached a log, so its outcome is unknown until an answer arrives.
        var mayBeLogged: Bool { openSends > 0 }
    }

    static let resendAfter = TimeSpan.seconds(1)
    /// The resend interval of commands that wait at the leader for a job or lease. A long silence is normal for such
    /// commands; sending again only guards against a lost frame.
    static let resendWaitingAfter = TimeSpan.seconds(3)
    /// After this time without a leader, commands that never left this node fail with `noLeader`.
    static let leaderTimeout = TimeSpan.seconds(2)
    static let limit = 200_000
    private static let emptiedLimit = 1_024

    private var session: OwnSession
    /// The total size of the job bodies in all owned commands, and the limit for that size. Without the limit, clients
    /// could fill the memory while there is no leader.
    private var bodyBytes = 0
    private let bodyLimit: Int
    private var commands: [UInt64: Owned] = [:]
    /// The ids of forwarded commands, by the commands' identity. Excludes commands that may wait for a job or lease.
    /// This node answers the listed commands as soon as it applies their log entry, often before the leader's reply
    /// arrives. A reserve that got jobs is the exception.
    private var forwarded: [CommandIdentity: UInt64] = [:]
    /// Commands to send as soon as there is a leader, oldest first. May still name commands that are gone.
    private var unsent: [UInt64] = []
    /// Commands whose wait ended with an empty result, newest last. A resent copy of such a command may still get a job,
    /// which must then be released because the client no longer waits: see ``isTooLate(_:for:)``.
    private var emptied: [UInt64] = []
    /// The earliest time at which ``sweep(isLeaderless:now:)`` has something to do.
    private(set) var nextSweep = MonotonicTime.distantFuture
    private(set) var metrics = CommandMetrics()

    init(session: SessionID, bodyLimit: Int) {
        self.session = OwnSession(id: session)
        self.bodyLimit = bodyLimit
    }

    var count: Int { commands.count }
    var isEmpty: Bool { commands.isEmpty }
    /// Number of commands that the node itself has submitted.
    var ownCount: Int { commands.values.count { $0.origin.isNode } }
    /// Whether an applied entry may answer a command that was forwarded to the leader.
    var hasForwarded: Bool { !forwarded.isEmpty }

    // MARK: - From the client, and back

    /// Wraps a command in the node's own session.
    mutating func wrap(_ command: StateCommand) -> ClientCommand { session.wrap(command) }

    /// Returns false if too many commands are under way.
    mutating func add(_ command: ClientCommand, from origin: CommandOrigin, id: UInt64, now: MonotonicTime) -> Bool {
        // The node's own commands are exempt from the limit on the number of commands: they are few, and no client
        // would repeat them.
        guard origin.isNode || commands.count < OwnedCommands.limit else { return false }
        let added = command.command.addedBytes
        guard added == 0 || bodyBytes == 0 || bodyBytes + added <= bodyLimit else { return false }
        bodyBytes += added
        commands[id] = Owned(
            command: command, origin: origin, askedAt: now, waitUntil: command.wait.map { now + $0 })
        unsent.append(id)
        nextSweep = min(nextSweep, now + OwnedCommands.resendAfter)
        return true
    }

    /// Ends a command with its result. Returns who gets the result; nil if nobody does.
    mutating func end(_ id: UInt64, with result: Result<StateResult, CoterieError>, now: MonotonicTime)
        -> CommandOrigin?
    {
        guard let place = commands.index(forKey: id) else { return nil }
        if commands.values[place].origin.isNode, case .failure(let error) = result, error.code == .busy {
            // Retry instead of giving up: a pod's status report, for example, would otherwise be lost.
            sendAgain(place, at: now + .milliseconds(200))
            return nil
        }
        let ended = forget(place)
        if !ended.origin.isNode { metrics.ended(ended.command, after: now - ended.askedAt, result) }
        return ended.origin
    }

    /// The owned command with this identity, if it was forwarded to the leader.
    func forwardedID(of key: CommandIdentity) -> UInt64? { forwarded.isEmpty ? nil : forwarded[key] }

    @discardableResult
    private mutating func forget(_ place: Dictionary<UInt64, Owned>.Index) -> Owned {
        let gone = commands.remove(at: place).value
        bodyBytes -= gone.command.command.addedBytes
        if !forwarded.isEmpty, gone.command.wait == nil { forwarded[CommandIdentity(gone.command)] = nil }
        session.ended(gone.command)
        return gone
    }

    /// Forgets the commands whose origin matches, because nobody waits for them. `mayBeLogged` says whether a leader
    /// may already have the command.
    mutating func cancel(_ matches: (CommandOrigin) -> Bool) -> [(id: UInt64, key: CommandIdentity, mayBeLogged: Bool)]
    {
        commands.filter { matches($0.value.origin) }.keys.sorted().compactMap { id in
            guard let place = commands.index(forKey: id) else { return nil }
            let gone = forget(place)
            return (id, CommandIdentity(gone.command), gone.mayBeLogged)
        }
    }

    /// Ends the wait of a command by sending it once more, with no time left.
    mutating func endWait(of origin: CommandOrigin, now: MonotonicTime) {
        for id in commands.filter({ $0.value.origin == origin }).keys.sorted() {
            commands[id]?.waitUntil = now
            markUnsent(id)
        }
    }

    // MARK: - To a leader

    /// The commands to give to a leader now. Each must be passed to ``give(_:isReady:)`` or ``forward(_:now:)``.
    mutating func takeUnsent() -> [UInt64] {
        defer { unsent = [] }
        return unsent
    }

    /// Unsent commands of clients that are certainly in no log.
    var refusable: [UInt64] {
        unsent.filter { id in commands[id].map { !$0.mayBeLogged && !$0.origin.isNode } ?? false }
    }

    /// Hands a command to this node in its role as leader. A command that needs a ready leader stays unsent until then.
    mutating func give(_ id: UInt64, isReady: Bool) -> (command: ClientCommand, waitUntil: MonotonicTime?)? {
        guard let place = commands.index(forKey: id) else { return nil }
        let waitUntil = commands.values[place].waitUntil
        guard isReady || !commands.values[place].command.needsReadyLeader else {
            unsent.append(id)
            return nil
        }
        commands.values[place].stage = .sent(resendAt: .zero)
        commands.values[place].openSends += 1
        return (commands.values[place].command, waitUntil)
    }

    /// The payload of the `forward` frame that brings a command to another node.
    mutating func forward(_ id: UInt64, now: MonotonicTime) -> [UInt8]? {
        guard let place = commands.index(forKey: id) else { return nil }
        var command = commands.values[place].command
        let waitUntil = commands.values[place].waitUntil
        let isWaiting = waitUntil.map { $0 > now } ?? false
        let timeout = isWaiting ? OwnedCommands.resendWaitingAfter : OwnedCommands.resendAfter
        commands.values[place].stage = .sent(resendAt: now + timeout)
        commands.values[place].openSends += 1
        if command.wait == nil { forwarded[CommandIdentity(command)] = id }
        // A timeout counts from the client's request, however often the command is sent.
        if let waitUntil { command.wait = max(.zero, waitUntil - now) }
        var writer = ByteWriter(capacity: 64 + command.command.weight)
        writer.u64(id)
        command.encode(into: &writer)
        return writer.bytes
    }

    /// A leader refused a command, which is not logged by this attempt. Sends it again when the next leader is known, or
    /// after a short pause.
    mutating func refused(_ id: UInt64, pause: TimeSpan = .milliseconds(50), now: MonotonicTime) {
        guard let place = commands.index(forKey: id) else { return }
        commands.values[place].openSends = max(0, commands.values[place].openSends - 1)
        sendAgain(place, at: now + pause)
    }

    /// Whether a command must be retried despite a refusal: this attempt did not reach a log, but an earlier attempt
    /// may have.
    func outlivesRefusal(_ id: UInt64) -> Bool { commands[id].map { $0.openSends > 1 } ?? false }

    /// Whether this result brings a job or lease for a command that was already answered with an empty result. The
    /// caller must then release the jobs. Returns true at most once for each command.
    mutating func isTooLate(_ result: StateResult, for id: UInt64) -> Bool {
        if let owned = commands[id] {
            if result.isEmptyHanded, owned.waitUntil != nil {
                if emptied.count >= OwnedCommands.emptiedLimit { emptied.removeFirst() }
                emptied.append(id)
            }
            return false
        }
        guard !result.isEmptyHanded, let position = emptied.lastIndex(of: id) else { return false }
        emptied.remove(at: position)
        return true
    }

    // MARK: - Sending again

    /// Sends an applied command again soon, unless the leader replies first. The leader that wrote it may be gone.
    mutating func awaitReply(_ id: UInt64, now: MonotonicTime) {
        if let place = commands.index(forKey: id) { sendAgain(place, at: now + .milliseconds(50)) }
    }

    private mutating func sendAgain(_ place: Dictionary<UInt64, Owned>.Index, at time: MonotonicTime) {
        if case .sent = commands.values[place].stage { commands.values[place].stage = .sent(resendAt: time) }
        nextSweep = min(nextSweep, time)
    }

    private mutating func markUnsent(_ id: UInt64) {
        guard let place = commands.index(forKey: id), commands.values[place].stage != .unsent else { return }
        commands.values[place].stage = .unsent
        unsent.append(id)
    }

    private mutating func markAllUnsent() {
        unsent = commands.keys.sorted()
        for id in unsent { commands[id]?.stage = .unsent }
    }

    mutating func leaderAppeared() {
        markAllUnsent()
        nextSweep = .zero
    }

    mutating func leaderVanished(now: MonotonicTime) {
        // Mark commands that were already sent as unsent too. If this node becomes the next leader, it can then propose
        // all of them at once.
        markAllUnsent()
        nextSweep = min(nextSweep, now + OwnedCommands.leaderTimeout)
    }

    /// The stream to the leader broke, so frames in either direction may be lost. Sends all commands again.
    mutating func leaderStreamBroke() {
        for id in commands.keys.sorted() {
            if case .sent = commands[id]?.stage { commands[id]?.stage = .sent(resendAt: .zero) }
        }
        nextSweep = .zero
    }

    /// Finds the commands that have waited too long for a leader (`hopeless`), and the sent ones whose answer is
    /// `overdue`. The caller passes the overdue ones to ``sendAgain(_:)``, unless this node is the leader and still
    /// holds them.
    mutating func sweep(isLeaderless: Bool, now: MonotonicTime) -> (
        hopeless: [UInt64], overdue: [(id: UInt64, key: CommandIdentity)]
    ) {
        var hopeless: [UInt64] = []
        var overdue: [(id: UInt64, key: CommandIdentity)] = []
        nextSweep = now + OwnedCommands.resendAfter / 2
        for (id, owned) in commands.sorted(by: { $0.key < $1.key }) {
            if isLeaderless && !owned.mayBeLogged && now - owned.askedAt >= OwnedCommands.leaderTimeout
                && !owned.origin.isNode
            {
                hopeless.append(id)
            } else if case .sent(let resendAt) = owned.stage {
                if now >= resendAt {
                    overdue.append((id, CommandIdentity(owned.command)))
                } else {
                    nextSweep = min(nextSweep, resendAt)
                }
            }
        }
        return (hopeless, overdue)
    }

    mutating func sendAgain(_ ids: [UInt64]) {
        metrics.resent += UInt64(ids.count)
        for id in ids { markUnsent(id) }
        unsent.sort()
    }

    /// Checks all invariants of the owned commands, for simulations and tests.
    func checkInvariants() {
        let listed = Set(unsent)
        for (id, owned) in commands {
            precondition((owned.stage == .unsent) == listed.contains(id), "unsent commands are listed, others are not")
        }
        for (key, id) in forwarded {
            precondition(commands[id].map { CommandIdentity($0.command) } == key, "a forwarded command is owned")
        }
        precondition(bodyBytes == commands.values.reduce(0) { $0 + $1.command.command.addedBytes })
        session.checkInvariants()
    }
}

/// The session of the node's own commands.
private struct OwnSession: Sendable {
    let id: SessionID
    private var last: UInt64 = 0
    /// Sequences of the commands without an answer, ascending.
    private var outstanding: [UInt64] = []

    init(id: SessionID) { self.id = id }

    mutating func wrap(_ command: StateCommand) -> ClientCommand {
        last += 1
        outstanding.append(last)
        return ClientCommand(session: id, sequence: last, firstOutstanding: outstanding[0], command: command)
    }

    /// Records that a command needs no reply any more. Commands of other sessions are ignored.
    mutating func ended(_ command: ClientCommand) {
        guard command.session == id else { return }
        let position = outstanding.partitioningIndex { $0 >= command.sequence }
        if position < outstanding.count, outstanding[position] == command.sequence { outstanding.remove(at: position) }
    }

    func checkInvariants() {
        precondition(zip(outstanding, outstanding.dropFirst()).allSatisfy { $0 < $1 }, "sequences ascend")
        precondition(outstanding.last.map { $0 <= last } ?? true, "no sequence is above the last one")
    }
}
