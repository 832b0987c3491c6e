// How K identical new nodes (`coterie agent --expect K`) form exactly one cluster. A node that has never belonged to a
// cluster is *virgin*.
//
// 1. Gossip tells each virgin of the others. When the same K virgins have been there for 400 ms, the one with the
// smallest id becomes the initiator.
//
// 2. The initiator asks all K nodes for a promise, which each node writes to disk. A node promises itself to one
// attempt at a time.
//
// 3. With all K promises, the initiator writes the first configuration, with the K nodes as voters, into its log. The
// others receive it by replication.
//
//     virgin ──ask──▶ promised(initiator, attempt) ──replication──▶ member
//        ▲                 │ released: the initiator gave up the attempt
//        └─────────────────┘
//
// Only one cluster can result, because two sides of a partition cannot both hold all K promises.
//
// Only the initiator uses the promises of its attempt, so it alone can give the attempt up, which happens when an
// initiator with a smaller id competes, when an existing cluster turns up, or when the set of virgins changes. Releases
// can get lost. So a node that refuses an initiator because of an older promise also reminds the holder of that
// promise, which then releases it if the attempt is over.
import Model
import Wire

/// A virgin node's durable promise to join one attempt to bootstrap a cluster.
public struct BootstrapPromise: Hashable, Sendable {
    public var initiator: NodeID
    public var attempt: UInt64
    /// The voters of the planned cluster, sorted.
    public var voters: [NodeID]

    public init(initiator: NodeID, attempt: UInt64, voters: [NodeID]) {
        self.initiator = initiator
        self.attempt = attempt
        self.voters = voters
    }

    /// The content of the file `promise`: version u8 (1), initiator 16, attempt u64, count varint, voters 16 each.
    public var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.u8(1)
        writer.nodeID(initiator)
        writer.u64(attempt)
        writer.count(voters.count)
        for voter in voters { writer.nodeID(voter) }
        return writer.bytes
    }

    public init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        guard try reader.u8() == 1 else { throw .invalid(at: 0, what: "promise version") }
        initiator = try reader.nodeID()
        attempt = try reader.u64()
        voters = []
        for _ in 0..<(try reader.count(max: 7, itemBytes: 16)) { voters.append(try reader.nodeID()) }
        try reader.finish()
    }
}

/// The protocol of a virgin node, without I/O.
struct Bootstrap: Sendable {
    /// The set of virgins must be unchanged for this long before an attempt starts.
    static let stability = TimeSpan.milliseconds(400)
    static let retry = TimeSpan.milliseconds(300)

    enum Message: Hashable, Sendable {
        case ask(BootstrapPromise)
        case granted(attempt: UInt64)
        /// `to` is the initiator to which the node has promised itself, or nil if the node is no longer virgin.
        case refused(attempt: UInt64, to: NodeID?)
        case release(attempt: UInt64)
    }

    enum Effect: Hashable, Sendable {
        /// Write the promise to disk (nil: delete it), then call ``Bootstrap/persisted(now:)``.
        case persist(BootstrapPromise?)
        case send(Message, to: NodeID)
        /// All K promises are held: write the first configuration to the log.
        case form(voters: [NodeID])
    }

    let id: NodeID
    let expect: Int
    private(set) var promise: BootstrapPromise?
    private(set) var nextDeadline = MonotonicTime.distantFuture

    private var attempts: UInt64
    private var granted: Set<NodeID> = []
    private var candidates: [NodeID] = []
    private var candidatesSince = MonotonicTime.zero
    /// Effects that must wait until the promise on disk matches ``promise``.
    private var afterPersist: [Effect] = []
    private var persisting = false
    private var effects: [Effect] = []
    private var formed = false

    /// `startCounter` makes the attempt numbers of different runs differ.
    init(id: NodeID, expect: Int, kept: BootstrapPromise?, startCounter: UInt64) {
        self.id = id
        self.expect = expect
        promise = kept
        attempts = startCounter << 20
        // This node was the initiator of an attempt when its previous process ended. Give the attempt up, because the
        // promises received for it were kept in memory only.
        if let kept, kept.initiator == id {
            promise = nil
            effects.append(.persist(nil))
            persisting = true
            for voter in kept.voters where voter != id {
                afterPersist.append(.send(.release(attempt: kept.attempt), to: voter))
            }
        }
    }

    mutating func takeEffects() -> [Effect] {
        defer { effects = [] }
        return effects
    }

    /// `virgins` are the alive virgins with the same K, this node included.
    mutating func update(virgins: [NodeID], now: MonotonicTime) {
        guard expect > 0, !formed else { return }
        let sorted = Array(virgins.sorted().prefix(expect))
        if sorted != candidates {
            candidates = sorted
            candidatesSince = now
        }
        let stable = expect == 1 ? now : candidatesSince + Bootstrap.stability
        guard candidates.count == expect, candidates.first == id else {
            nextDeadline = .distantFuture
            return
        }
        guard now >= stable else {
            nextDeadline = stable
            return
        }
        nextDeadline = now + Bootstrap.retry
        guard !persisting else { return }
        if let promise {
            guard promise.initiator == id else { return }
            // If the set of candidates is unchanged, ask again, because an answer may have been lost. Otherwise one of
            // the nodes is gone, and the attempt is given up.
            if promise.voters == candidates { askRest(promise) } else { giveUp(promise) }
            return
        }
        attempts += 1
        let own = BootstrapPromise(initiator: id, attempt: attempts, voters: candidates)
        granted = [id]
        persist(own, then: [])
        // ``persisted(now:)`` asks the others once our own promise is durable.
    }

    private mutating func persist(_ value: BootstrapPromise?, then: [Effect]) {
        promise = value
        persisting = true
        effects.append(.persist(value))
        afterPersist.append(contentsOf: then)
    }

    mutating func persisted(now: MonotonicTime) {
        persisting = false
        effects.append(contentsOf: afterPersist)
        afterPersist = []
        if let promise, promise.initiator == id { askRest(promise) }
    }

    private mutating func askRest(_ promise: BootstrapPromise) {
        if granted.count == promise.voters.count && !formed {
            formed = true
            nextDeadline = .distantFuture
            effects.append(.form(voters: promise.voters))
            return
        }
        for voter in promise.voters where !granted.contains(voter) { effects.append(.send(.ask(promise), to: voter)) }
    }

    mutating func receive(_ message: Message, from sender: NodeID, isVirgin: Bool, now: MonotonicTime) {
        switch message {
        case .ask(let asked):
            guard asked.initiator == sender, asked.voters.contains(id) else { return }
            guard isVirgin, !formed else {
                effects.append(.send(.refused(attempt: asked.attempt, to: nil), to: sender))
                return
            }
            guard !persisting else { return }
            if let promise, promise != asked {
                if promise.initiator == sender && asked.attempt > promise.attempt {
                    // By starting this attempt, the initiator has given up its earlier one.
                    persist(asked, then: [.send(.granted(attempt: asked.attempt), to: sender)])
                } else {
                    effects.append(.send(.refused(attempt: asked.attempt, to: promise.initiator), to: sender))
                    if promise.initiator != id {
                        // The initiator that holds this node's promise may have given up, and its release may be lost.
                        // The reminder makes that initiator send the release again.
                        effects.append(.send(.granted(attempt: promise.attempt), to: promise.initiator))
                    } else if sender < id {
                        giveUp(promise)
                    }
                }
            } else if promise == nil {
                persist(asked, then: [.send(.granted(attempt: asked.attempt), to: sender)])
            } else {
                effects.append(.send(.granted(attempt: asked.attempt), to: sender))
            }
        case .granted(let attempt):
            guard let promise, promise.initiator == id, promise.attempt == attempt else {
                effects.append(.send(.release(attempt: attempt), to: sender))
                return
            }
            guard !persisting, promise.voters.contains(sender) else { return }
            granted.insert(sender)
            askRestIfComplete(promise)
        case .refused(let attempt, let other):
            guard let promise, promise.initiator == id, promise.attempt == attempt, !persisting, !formed else { return }
            // Give the attempt up if the refusing node has promised itself to an initiator with a smaller id, or
            // already belongs to a cluster (`other` is nil).
            if let other, other >= id { return }
            giveUp(promise)
        case .release(let attempt):
            guard let promise, promise.initiator == sender, promise.attempt == attempt, !persisting else { return }
            persist(nil, then: [])
        }
    }

    /// Abandons an attempt and releases its promises. Call it only for this node's own attempt, whose promises no other
    /// node uses.
    private mutating func giveUp(_ promise: BootstrapPromise) {
        granted = []
        persist(nil, then: promise.voters.filter { $0 != id }.map { .send(.release(attempt: promise.attempt), to: $0) })
    }

    private mutating func askRestIfComplete(_ promise: BootstrapPromise) {
        if granted.count == promise.voters.count { askRest(promise) }
    }
}

extension Bootstrap.Message {
    var encoded: [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .ask(let promise):
            writer.u8(1)
            writer.slice(promise.encoded)
        case .granted(let attempt):
            writer.u8(2)
            writer.u64(attempt)
        case .refused(let attempt, let to):
            writer.u8(3)
            writer.u64(attempt)
            writer.optional(to) { $0.nodeID($1) }
        case .release(let attempt):
            writer.u8(4)
            writer.u64(attempt)
        }
        return writer.bytes
    }

    init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        switch try reader.u8() {
        case 1: self = .ask(try BootstrapPromise(decoding: try reader.array(max: 1_024)))
        case 2: self = .granted(attempt: try reader.u64())
        case 3:
            self = .refused(
                attempt: try reader.u64(),
                to: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.nodeID() })
        case 4: self = .release(attempt: try reader.u64())
        default: throw .invalid(at: 0, what: "bootstrap message")
        }
    }
}
