// A leaf of a scatter job as a state machine: when it asks for shards, starts them, returns them, and leaves.
//
//     dialling ──▶ greeting ──▶ welcomed ──▶ ready          any phase ──▶ stopped
//         ▲────────────┴────────────┴──────────┘
//
// The leaf keeps each result until the root has committed it. It keeps working while there is no root, and the next
// root takes over the results and the running attempts. In a job with `here`, all shards write into one shared
// directory. Its leaves need a lease, and their attempts end when the lease expires.
//
// A leaf that is told to stop first stops its program. Until that has ended, the leaf keeps its slot and its connection,
// so that the node gives the cores to nobody else, and the root does not start the shard again.
//
// The driver passes an input, and then carries out ``nextEffect()`` until there is none. The machine never sees the
// bytes of a result.
import Model
import ScatterJobs

public struct LeafMachine {
    /// The driver calls ``beat(_:now:)`` this often.
    public static let beatInterval: TimeSpan = .milliseconds(200)
    /// After this long without a message from the root, the leaf starts no shards, and asks the cluster whether the job
    /// has a newer root.
    static let doubt: TimeSpan = .milliseconds(700)
    private static let nameLimit: Int = 100

    enum Phase: Equatable {
        case dialling
        /// The leaf has sent `leafHello` on a connection through this node, and waits for the root's answer.
        case greeting(through: NodeID?)
        /// The root has answered, and the leaf gets its program ready.
        case welcomed
        case ready
        case stopped
    }

    /// Whether the leaf takes more shards.
    enum Intake: Equatable {
        case open
        /// The leaf requests and queues no further shards until the running shard ends.
        case holdingBack
        /// The leaf starts no more shards, and exits once its results are committed. The shards that it gives back do
        /// not use up an attempt.
        case leaving
    }

    /// The leaf's state after it has returned its shards because it got no slot (a turn on one of the node's cores).
    enum SlotWait: Equatable {
        case none
        /// The leaf waits for a slot, and requests shards again once it has one.
        case awaiting
        /// The leaf has got a slot, and keeps it while it waits for the root to send a shard.
        case reserving
    }

    /// The state of an asynchronous request to the driver. A request is `outdated` if the connection to the root ended
    /// while the request was pending.
    enum Request: Equatable {
        case none, pending, outdated
    }

    /// What the job's program was set up for.
    struct Program: Equatable {
        let key: UInt64
        let run: Int
    }

    struct Task {
        enum Stage: Equatable {
            case receiving
            /// The task's input is being fetched from the content store.
            case fetching
            case waiting
            /// The program has the task, so the leaf cannot return it to the root.
            case launched
            /// A streaming program has answered, but the leaf has not yet checked that the answer belongs to this task.
            case unconfirmed
            /// The task's result is being written to the content store.
            case storing
            case ended

            var isUnstarted: Bool { self == .receiving || self == .fetching || self == .waiting }
        }

        /// What the root of the present connection knows of the task.
        enum RootView: Equatable {
            case unknown, given, started
        }

        var attempt: AttemptID
        let shard: Int
        /// The attempt's number among those of its shard, from 1.
        let number: Int
        var stage: Stage = .receiving
        var rootView: RootView = .given
        var storedInput: [BlobPart] = []
        var resultBytes: Int = 0
        /// See ``GatherMessage/watch(_:crowdLimit:)``.
        var isWatched: Bool = false
        var crowdLimit: Int?
    }

    let settings: LeafSettings
    var phase: Phase = .dialling
    var intake: Intake = .open
    /// The leaf's exit code, once it has been told to stop and waits for its program.
    var pendingExit: Int32?
    var program: Program?
    /// See ``programStuck()``.
    var hasStuckProgram: Bool = false
    var preparation: Request = .none
    var epochCheck: Request = .none
    /// The epoch of the latest root. Each new root has a higher epoch.
    var epoch: Int?
    var slot: LeafSlot = LeafSlot(isNeeded: false)
    var slotWait: SlotWait = .none
    /// The leaf's permission to run shards in a shared directory; nil unless the job has `here`.
    var lease: LeafLease?
    var rootHeardAt: MonotonicTime = .zero

    var tasks: [LeafTaskID: Task] = [:]
    var taskOfAttempt: [AttemptID: LeafTaskID] = [:]
    var nextTask: UInt64 = 1
    /// The tasks that wait for the program. `waiting`, `launched` and `outbox` may still list tasks that were dropped.
    var waiting: LeafBacklog<LeafTaskID> = LeafBacklog()
    /// The tasks that the program has, oldest first.
    var launched: FIFO<LeafTaskID> = FIFO()
    /// The watched task that is launched. No other is launched meanwhile, and the program gets it only when the root
    /// says so.
    var watched: (id: LeafTaskID, isHeld: Bool)?
    /// The tasks whose results must still be sent to the root.
    var outbox: FIFO<LeafTaskID> = FIFO()
    /// Launched tasks that have ended before an older one.
    var endedEarly: Set<LeafTaskID> = []
    var lookahead: Lookahead = Lookahead(isStream: false)
    /// The number of tasks without a result.
    var active: Int = 0
    /// The number of shards that were asked for and have not come.
    var asked: Int = 0
    /// The number of results on their way to the content store, those of dropped tasks included.
    var storing: Int = 0
    var heldBytes: Int = 0
    /// Whether a shard has arrived (`hasNewShards`) or failed (`hasFailed`) since the leaf last checked for shards to
    /// return.
    var hasNewShards: Bool = false
    var hasFailed: Bool = false

    var effects: FIFO<LeafEffect> = FIFO()
    var isAdvanceDue: Bool = false
    var awaitsEndOfTurn: Bool = false
    var awaitsWake: Bool = false

    public init(_ settings: LeafSettings) { self.settings = settings }

    // MARK: - What is known

    public var isStopped: Bool { phase == .stopped }

    /// Whether the leaf has stopped, or waits for its program to end. It then dials no root: the leaf has no attempt to
    /// offer, so a root would conclude that nothing runs there.
    public var isEnding: Bool { isStopped || pendingExit != nil }

    /// Whether a root has welcomed the leaf on the present connection.
    public var isWelcomed: Bool { phase == .welcomed || phase == .ready }

    /// Whether the leaf has shards that have not reached the program.
    public var hasUnstartedShards: Bool { tasks.values.contains(where: \.stage.isUnstarted) }

    /// Whether the leaf keeps its slot for a shard whose start the root is recording.
    public var awaitsRecord: Bool { watched?.isHeld == true }

    var isConnected: Bool { phase != .dialling && phase != .stopped }

    /// The next effect for the driver to carry out. ``LeafEffect/advance`` comes last, so that the conditions that the
    /// driver then reports reflect all other effects.
    public mutating func nextEffect() -> LeafEffect? {
        if let effect = effects.popFirst() { return effect }
        guard isAdvanceDue, !isStopped else { return nil }
        isAdvanceDue = false
        return .advance
    }

    // MARK: - The connection

    /// - Parameter node: the id of the leaf's node, in the form in which blobs list their holders.
    public mutating func connected(through node: NodeID?) {
        guard phase == .dialling, !isEnding else { return }
        phase = .greeting(through: node)
        let limit: Int = LeafMachine.nameLimit
        send(.leafHello(name: String(settings.pod.prefix(limit)), node: String(settings.node.prefix(limit))))
    }

    public mutating func disconnected() {
        guard isConnected else { return }
        phase = .dialling
        asked = 0
        outbox = FIFO()
        if preparation == .pending { preparation = .outdated }
        if epochCheck == .pending { epochCheck = .outdated }
        for id in tasks(where: \.stage.isUnstarted) { drop(id) }
        forgetDroppedInBacklog()
        for index in tasks.indices { tasks.values[index].rootView = .unknown }
        advanceSoon()
    }

    public mutating func received(_ message: GatherMessage, now: MonotonicTime) {
        guard isConnected else { return }
        rootHeardAt = now
        switch message {
        case .durable(let epoch): welcomed(epoch: epoch)
        case .shard(let order): admit(order)
        case .shardInput(let attempt, let bytes):
            if let id = task(receiving: attempt) { effects.append(.appendInput(id, bytes)) }
        case .storedInput(let attempt, let parts):
            if let id = task(receiving: attempt) { tasks[id]?.storedInput += parts }
        case .shardInputEnd(let attempt): if let id = task(receiving: attempt) { inputEnded(id, now: now) }
        case .watch(let attempt, let limit):
            guard let id = task(receiving: attempt) else { break }
            tasks[id]?.isWatched = true
            tasks[id]?.crowdLimit = limit
        case .proceed(let attempt): if taskOfAttempt[attempt] == watched?.id { proceed() }
        case .adopted(let old, let new): adopted(old, as: new)
        case .cancel(let attempt, let grace): if let id = taskOfAttempt[attempt] { drop(id, grace: grace) }
        case .release(let attempts): for attempt in attempts { if let id = taskOfAttempt[attempt] { drop(id) } }
        case .jobUpdated: effects.append(.readUpdate)
        case .recall: recalled(now: now)
        case .inspection(.request(let request)): effects.append(.answer(request))
        case .inspection(.interrupt(let shard)):
            for id in tasks(where: { $0.shard == shard }) { effects.append(.interrupt(id)) }
        case .stop: stop(code: 0)
        case .alive: break
        default: effects.append(.disconnect(why: "it sent a message that is not for a leaf"))
        }
        advanceSoon()
    }

    /// Sends a heartbeat to the root, and checks whether the root has been silent for too long.
    public mutating func beat(_ conditions: LeafConditions, now: MonotonicTime) {
        // Advance on every heartbeat: without a root no message triggers an advance, but a slot that was kept for the
        // next shard must still be released.
        advanceSoon()
        // A program that repeats unconfirmed tasks is at work although none is launched.
        if !launched.isEmpty || !conditions.isIdle, !hasLease(now: now) { return exit(code: LeafLeases.fencedCode) }
        // A held shard waits for the next root, but must not keep other jobs from the node for long.
        if let id = watched?.id, awaitsRecord, !isConnected, now - rootHeardAt > settings.rootSilence { drop(id) }
        guard isConnected else { return }
        let blocked: Task? = isWelcomed && conditions.isIdle && !awaitsRecord ? nextTaskToRun : nil
        send(blocked.map { .queued($0.attempt) } ?? .alive)
        let silence: TimeSpan = now - conditions.lastHeard
        if silence > settings.rootSilence {
            if isWelcomed { send(.redialling) }
            effects.append(.disconnect(why: "it has said nothing for \(settings.rootSilence)"))
        } else if silence > LeafMachine.doubt, epochCheck == .none, epoch != nil {
            epochCheck = .pending
            effects.append(.readEpoch)
        }
    }

    /// - Parameter newest: the epoch in the job's record; nil if that could not be read.
    public mutating func epochRead(_ newest: Int?) {
        defer { epochCheck = .none }
        if lease != nil, launched.isEmpty {
            // Without a confirmed root the leaf asks for its lease again, which repeats this check.
            if newest == nil || newest != epoch { lease = LeafLease() }
            isAdvanceDue = true
        }
        guard epochCheck == .pending, isConnected, let newest, let epoch, newest > epoch else { return }
        effects.append(.disconnect(why: "the job has a newer root"))
    }

    mutating func send(_ message: GatherMessage) { effects.append(.send(message)) }

    // MARK: - The node, time, and the end

    func hasLease(now: MonotonicTime) -> Bool { lease?.isValid(rootHeardAt: rootHeardAt, now: now) ?? true }

    /// - Parameter leases: nil if they could not be read.
    public mutating func leasesRead(_ leases: LeafLeases?, now: MonotonicTime) {
        let hadLease: Bool = hasLease(now: now)
        lease?.read(leases, pod: settings.pod, node: settings.node, now: now)
        // A new root waits only for the leaves that could have a lease when it took over. So a leaf that gets its lease
        // checks that its root has not been replaced before then.
        if !hadLease, hasLease(now: now), epochCheck == .none {
            epochCheck = .pending
            effects.append(.readEpoch)
        }
        isAdvanceDue = true
    }

    public mutating func slots(_ event: SlotEvent, now: MonotonicTime) {
        slot.handle(event, now: now)
        if slot.state == .dismissed { intake = .leaving }
        isAdvanceDue = true
    }

    /// The leaf returns its unstarted shards, and exits once its results are committed.
    public mutating func leave() {
        intake = .leaving
        isAdvanceDue = true
    }

    /// Called when the connection can take more results, or the program can take more shards.
    public mutating func drained() { advanceSoon() }

    public mutating func turnEnded() {
        awaitsEndOfTurn = false
        isAdvanceDue = true
    }

    public mutating func woke() {
        awaitsWake = false
        advanceSoon()
    }

    /// Schedules an advance for the end of this turn of the event loop, so that one advance serves all inputs of the
    /// turn.
    mutating func advanceSoon() {
        guard !awaitsEndOfTurn, !isStopped else { return }
        awaitsEndOfTurn = true
        effects.append(.awaitEndOfTurn)
    }

    /// Stops the program if it has a shard, and then exits. The stopped attempts are never reported, so the root treats
    /// them as lost with the leaf. The leaf returns its waiting shards, and keeps its slot and its connection until its
    /// program is gone. It dials no new root meanwhile, so the next root of a job with `here` waits for its pod to end.
    /// An expired lease still kills at once.
    public mutating func stop(code: Int32) {
        guard !isEnding else { return }
        guard !launched.isEmpty else { return exit(code: code) }
        pendingExit = code
        intake = .leaving
        effects.append(.stopProgram)
        for id in tasks(where: { $0.stage == .launched }) { drop(id) }
        switch phase {
        case .greeting, .welcomed: effects.append(.disconnect(why: "the leaf is stopping"))
        case .dialling, .ready, .stopped: break
        }
        advanceSoon()
    }

    public mutating func programStopped() { if let pendingExit { exit(code: pendingExit) } }

    private mutating func exit(code: Int32) {
        guard !isStopped else { return }
        if isWelcomed { send(.leaving) }
        phase = .stopped
        effects.append(.exit(code))
    }
}
