// A leaf of a scatter job as a state machine: when it asks for shards, starts them, returns them, and leaves.
//
//     dialling ──▶ greeting ──▶ welcomed ──▶ ready          any phase ──▶ stopped
//         ▲────────────┴────────────┴──────────┘
//
// In a replicated job the leaf keeps each result until the root has committed it, and keeps working while there is no root: the
// next one adopts both. In a job of an older client, a lost connection ends what runs. With `here`, the end of its lease does.
//
// The driver passes an input, and then carries out ``nextEffect()`` until there is none. The machine never sees the bytes of a
// result.
import Model
import ScatterJobs

public struct LeafMachine {
    /// The driver calls ``beat(_:now:)`` this often.
    public static let beatInterval: TimeSpan = .milliseconds(200)
    /// After this long without a word from the root, the leaf starts nothing, and asks the cluster for a newer root.
    static let doubt: TimeSpan = .milliseconds(700)
    /// The exit code at the end of a lease. The pod starts the leaf again.
    public static let fencedCode: Int32 = 75
    private static let nameLimit: Int = 100

    enum Phase: Equatable {
        case dialling
        /// The leaf has said hello through this node.
        case greeting(through: NodeID?)
        /// The root has answered, and the leaf gets its program ready.
        case welcomed(PeerProtocol)
        case ready(PeerProtocol)
        case stopped
    }

    /// Whether the leaf takes more shards.
    enum Intake: Equatable {
        case open
        /// Until the running shard ends, the leaf holds no other.
        case holdingBack
        /// The leaf starts no more shards, and exits once its results are committed. That costs no shard an attempt.
        case leaving
    }

    /// What follows when the leaf has returned its shards for lack of a slot.
    enum SlotWait: Equatable {
        case none
        /// It asks for shards again when it has a slot.
        case awaiting
        /// It keeps that slot for the root's answer.
        case reserving
    }

    /// Work that the driver does for the machine, and that may outlast the connection for which it was begun.
    enum Request: Equatable {
        case none, pending, outdated
    }

    /// What the job's program was set up for.
    enum Program: Equatable {
        case none
        case unreplicated
        case replicated(key: UInt64, run: Int)
    }

    struct Task {
        enum Stage: Equatable {
            case receiving
            /// Its input comes from the content store.
            case fetching
            case waiting
            /// The program has it, so it cannot be returned.
            case launched
            /// The program has answered, and may yet turn out to have answered something else.
            case unconfirmed
            /// Its result is on the way to the content store.
            case storing
            case ended

            var isUnstarted: Bool { self == .receiving || self == .fetching || self == .waiting }
        }

        /// What the root of the present connection knows of the task.
        enum Standing: Equatable {
            case unknown, given, started
        }

        var attempt: AttemptID
        let shard: Int
        /// The attempt's number among those of its shard, from 1.
        let number: Int
        var stage: Stage = .receiving
        var standing: Standing = .given
        var storedInput: [BlobPart] = []
        var resultBytes: Int = 0
    }

    let settings: LeafSettings
    var phase: Phase = .dialling
    var intake: Intake = .open
    var program: Program = .none
    var preparation: Request = .none
    var epochCheck: Request = .none
    /// That of the latest root of a replicated job.
    var epoch: Int?
    var slot: LeafSlot = LeafSlot(isNeeded: false)
    var slotWait: SlotWait = .none
    /// Only in a job with `here`.
    var lease: LeafLease?
    var rootHeardAt: MonotonicTime = .zero

    var tasks: [LeafTaskID: Task] = [:]
    var taskOfAttempt: [AttemptID: LeafTaskID] = [:]
    var nextTask: UInt64 = 1
    /// This and the next two lists may name tasks that were dropped.
    var waiting: LeafBacklog<LeafTaskID> = LeafBacklog()
    /// With the program, oldest first.
    var launched: FIFO<LeafTaskID> = FIFO()
    /// Results that the root is to get.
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
    /// Since the leaf last looked for shards to return, one has come, or has failed.
    var hasNewShards: Bool = false
    var hasFailed: Bool = false

    var effects: FIFO<LeafEffect> = FIFO()
    var isAdvanceDue: Bool = false
    var awaitsEndOfTurn: Bool = false
    var awaitsWake: Bool = false

    public init(_ settings: LeafSettings) { self.settings = settings }

    // MARK: - What is known

    public var isStopped: Bool { phase == .stopped }

    /// Nil unless a root has welcomed the leaf on the present connection.
    public var peer: PeerProtocol? {
        switch phase {
        case .welcomed(let peer), .ready(let peer): peer
        case .dialling, .greeting, .stopped: nil
        }
    }

    /// Whether the leaf has shards that have not reached the program.
    public var hasUnstartedShards: Bool { tasks.values.contains(where: \.stage.isUnstarted) }

    var isConnected: Bool { phase != .dialling && phase != .stopped }
    var sendsAhead: Bool { peer?.sendsAhead ?? false }

    /// ``LeafEffect/advance`` comes last, so that the conditions for it show what all other effects have done.
    public mutating func nextEffect() -> LeafEffect? {
        if let effect = effects.popFirst() { return effect }
        guard isAdvanceDue, !isStopped else { return nil }
        isAdvanceDue = false
        return .advance
    }

    // MARK: - The connection

    /// - Parameter node: the leaf's node, as the holders of blobs name it.
    public mutating func connected(through node: NodeID?) {
        guard phase == .dialling else { return }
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
        for id in tasks(where: { $0.stage.isUnstarted || program == .unreplicated }) { drop(id) }
        forgetDroppedInBacklog()
        for index in tasks.indices { tasks.values[index].standing = .unknown }
        advanceSoon()
    }

    /// - Parameter isCurrent: the message's frame carries ``GatherLimits/revision``.
    public mutating func received(_ message: GatherMessage, isCurrent: Bool, now: MonotonicTime) {
        guard isConnected else { return }
        rootHeardAt = now
        switch message {
        case .durable(let epoch): welcomed(by: PeerProtocol(isReplicated: true, isCurrent: isCurrent), epoch: epoch)
        case .leafWelcome: welcomed(by: PeerProtocol(isReplicated: false, isCurrent: isCurrent), epoch: nil)
        case .file(let path, let executable, let bytes, let isLast):
            effects.append(.addFile(path: path, isExecutable: executable, bytes: bytes, isLast: isLast))
        case .filesEnd: if program == .none { effects.append(.furnish) } else { becomeReady() }
        case .shard(let order): admit(order)
        case .shardInput(let attempt, let bytes):
            if let id = task(receiving: attempt) { effects.append(.appendInput(id, bytes)) }
        case .storedInput(let attempt, let parts):
            if let id = task(receiving: attempt) { tasks[id]?.storedInput += parts }
        case .shardInputEnd(let attempt): if let id = task(receiving: attempt) { inputEnded(id, now: now) }
        case .adopted(let old, let new): adopted(old, as: new)
        case .cancel(let attempt, let grace): if let id = taskOfAttempt[attempt] { drop(id, grace: grace) }
        case .release(let attempts): for attempt in attempts { if let id = taskOfAttempt[attempt] { drop(id) } }
        case .recall: recalled(now: now)
        case .inspection(.question(let question)): effects.append(.answer(question))
        case .inspection(.interrupt(let shard)):
            for id in tasks(where: { $0.shard == shard }) { effects.append(.interrupt(id)) }
        case .stop: stop(code: 0)
        case .alive: break
        default: effects.append(.disconnect(why: "it sent a message that is not for a leaf"))
        }
        advanceSoon()
    }

    /// Tells the root that the leaf is there, and looks whether the root is.
    public mutating func beat(_ conditions: LeafConditions, now: MonotonicTime) {
        // Without a root no message comes, and a slot that was kept for the next shard must still go back.
        advanceSoon()
        if !launched.isEmpty, !hasLease(now: now) { return stop(code: LeafMachine.fencedCode) }
        guard isConnected else { return }
        let blocked: Task? = peer?.isReplicated == true && conditions.isIdle ? waiting.first.flatMap { tasks[$0] } : nil
        send(blocked.map { .queued($0.attempt) } ?? .alive)
        let silence: TimeSpan = now - conditions.lastHeard
        if silence > settings.rootSilence {
            effects.append(.disconnect(why: "it has said nothing for \(settings.rootSilence)"))
        } else if silence > LeafMachine.doubt, epochCheck == .none, epoch != nil {
            epochCheck = .pending
            effects.append(.readEpoch)
        }
    }

    /// - Parameter newest: the epoch in the job's record; nil if that could not be read.
    public mutating func epochRead(_ newest: Int?) {
        defer { epochCheck = .none }
        guard epochCheck == .pending, isConnected, let newest, let epoch, newest > epoch else { return }
        effects.append(.disconnect(why: "the job has a newer root"))
    }

    mutating func send(_ message: GatherMessage) { effects.append(.send(message)) }

    // MARK: - The node, time, and the end

    func hasLease(now: MonotonicTime) -> Bool { lease?.isValid(rootHeardAt: rootHeardAt, now: now) ?? true }

    /// - Parameter leases: nil if they could not be read.
    public mutating func leasesRead(_ leases: LeafLeases?, now: MonotonicTime) {
        lease?.read(leases, pod: settings.pod, node: settings.node, now: now)
        isAdvanceDue = true
    }

    public mutating func slots(_ event: SlotEvent, now: MonotonicTime) {
        slot.handle(event, now: now)
        if slot.state == .dismissed { intake = .leaving }
        isAdvanceDue = true
    }

    /// The connection takes results again, or the program takes shards.
    public mutating func drained() { advanceSoon() }

    public mutating func turnEnded() {
        awaitsEndOfTurn = false
        isAdvanceDue = true
    }

    public mutating func woke() {
        awaitsWake = false
        advanceSoon()
    }

    /// One advance serves all inputs of a turn.
    mutating func advanceSoon() {
        guard !awaitsEndOfTurn, !isStopped else { return }
        awaitsEndOfTurn = true
        effects.append(.awaitEndOfTurn)
    }

    public mutating func stop(code: Int32) {
        guard !isStopped else { return }
        if sendsAhead { send(.leaving) }
        phase = .stopped
        effects.append(.exit(code))
    }
}
