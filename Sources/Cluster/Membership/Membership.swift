// Cluster membership by gossip: which nodes are alive, at which address, with which tags. The protocol is SWIM (Das,
// Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2017): health multiplier, dynamic suspicion timeouts,
// buddy system. Three things go beyond the papers:
//
// - Every datagram carries a digest of the sender's view, so that nodes notice and repair differences within a second.
// - Seed addresses and dead members are pinged forever, so that a healed partition or a wrong start order repairs
//   itself.
// - Evidence that a process ended, such as a refused datagram or stream, declares a member dead sooner than silence
//   does.
//
// The core is pure: the driver passes in events and the time, and carries out the effects. Equal inputs give equal
// effects, because nothing depends on the order of a hash table.
//
//     var membership = Membership(id: id, name: "node0", address: here, cluster: "demo", incarnation: starts << 20,
//                                 generator: generator, now: now)
//     membership.handle(.join([seed]), now: now)
//     for effect in membership.takeEffects() { … }    // send datagrams, carry push-pulls, publish events
//     // Then wait for a datagram or for membership.nextDeadline, and call handle again.
//
// The extensions hold one part of the protocol each: Probing finds silent members, Suspicion declares them dead,
// Records merges statements into the view, Gossip spreads news, Sync repairs differences, Joining handles seed
// addresses, joins and leaves, and Streams reaches members that datagrams do not.
import Model
import Wire

/// The view that one node has of its cluster, and the protocol that keeps the view current.
public struct Membership: Sendable {
    /// Maximum size of a member's metadata, which gossip carries without reading it.
    public static let metaBytes = 256
    /// Up to this cluster size, each member exchanges its whole view with another once per
    /// ``MembershipOptions/pushPullInterval``. In larger clusters a member skips intervals at random, so that its
    /// traffic does not grow with the size of the view.
    static let exchangedMembers = 16
    /// Maximum number of seed addresses.
    public static let seedLimit = 64
    /// Maximum size of a member's encoded record. Every datagram has room for at least one record of this size.
    public static let recordBytes = 1_024
    /// Maximum jump of an incarnation in one statement. Without this limit a single datagram could raise a member's
    /// incarnation to the largest number, and the member could never refute anything again.
    public static let incarnationJump: UInt64 = 1 << 40

    public enum Input: Sendable {
        /// The time ``Membership/nextDeadline`` has come.
        case timer
        /// A datagram, already decrypted, and its source address.
        case datagram(ArraySlice<UInt8>, from: SocketAddress)
        /// A datagram to this address was refused: nobody listens there (ICMP port unreachable).
        case refused(SocketAddress)
        /// The member's process has ended: its stream broke, and the address refused a new connection.
        case processDied(NodeID)
        /// The member has sent a datagram of another protocol from an address that is not the one in its record.
        case heardElsewhere(NodeID, SocketAddress)
        /// A message of ``Effect/streamed(_:to:address:)``, and the authenticated peer of its stream.
        case streamed([UInt8], from: NodeID)
        /// A payload of ``Effect/pushPull(_:to:address:)`` that arrived on a stream. `from` is the authenticated peer
        /// of the stream, if the driver knows it.
        case pushPull([UInt8], from: NodeID?)
        /// Adds seed addresses, which are tried forever. After a leave, this also makes the node rejoin.
        case join([SocketAddress])
        /// Announces that this node leaves. ``Effect/left`` follows when the announcement has spread.
        case leave
        case update(tags: [String: String], meta: [UInt8])
        /// Forgets a dead or departed member at once, because it will not return under this id. Ignored while the
        /// member is present.
        case forget(NodeID)
    }

    public enum Effect: Hashable, Sendable {
        /// Encrypt these bytes and send them as one datagram.
        case datagram([UInt8], to: SocketAddress)
        /// Send these bytes to the member over a stream, as one message; the receiver's driver passes them to
        /// ``Input/pushPull(_:from:)``. The driver treats requests and replies alike.
        case pushPull([UInt8], to: NodeID, address: SocketAddress)
        /// The bytes of a datagram for a member that datagrams may not reach. Send them over a stream instead. The
        /// receiver's driver passes them to ``Input/streamed(_:from:)``.
        case streamed([UInt8], to: NodeID, address: SocketAddress)
        case event(MemberEvent)
        /// The leave has been announced often enough: the process may end.
        case left
    }

    /// Counts of what was refused, and of notable events, since the start.
    public struct Counters: Hashable, Sendable {
        public var malformed = 0
        public var otherCluster = 0
        /// Statements whose incarnation was too far ahead, see ``Membership/incarnationJump``.
        public var incarnationsRefused = 0
        /// Well-formed records that were refused: invalid address, short id in use by another member, or
        /// member table full.
        public var recordsRefused = 0
        /// Changes of this node's own tags or metadata that exceeded the size of a record.
        public var updatesRefused = 0
        public var probesFailed = 0
        /// How often this process noticed that it had been stopped (by a debugger, SIGSTOP or a busy host).
        public var stalls = 0
        /// How long members had been silent when this node itself found them dead.
        public var silences = Histogram.ofEvents

        public init() {}
    }

    /// Whether this node takes part. A leaving node still spreads its leave; a node that has left is silent.
    enum Phase: Hashable, Sendable {
        case active
        case leaving(until: MonotonicTime)
        case left
    }

    public let options: MembershipOptions
    let cluster: UInt32
    /// The record of this node.
    var me: GossipMember
    var phase = Phase.active
    var generator: SeededGenerator
    /// All other members, sorted by short id (the first 64 bits of the id), which is the key.
    var peers = Peers()
    /// Short ids of peers with a suspicion or with evidence that their process ended, sorted. Only these peers have
    /// timers of their own.
    var watched: [UInt64] = []
    /// Short ids of the dead peers, sorted.
    var dead: [UInt64] = []
    /// Digest of the view: XOR of ``digestPart(_:_:)`` over all present members, this node included.
    public internal(set) var digest: UInt64 = 0
    /// Number of present members, those that are alive or suspect. Includes this node while it is active.
    public internal(set) var presentCount = 0
    /// Lifeguard's local health score. 0 is healthy; probe intervals and timeouts are multiplied by score + 1. The
    /// score rises when this node's probes fail, when it is accused, and when it notices that it was stopped. It falls
    /// when a probe is answered.
    public internal(set) var healthScore = 0
    public internal(set) var counters = Counters()

    var effects: [Effect] = []
    /// The sender of the message that is being processed, by short id, if the message came over a stream.
    var streamSender: UInt64?
    var broadcasts = Broadcasts()
    /// The members of the current round of probes, by short id, and the position in the round.
    var probeOrder: [UInt64] = []
    var probeIndex = 0
    var nextProbe: MonotonicTime
    /// Pings without an answer yet, by ascending sequence number.
    var outstanding: [Outstanding] = []
    var sequence: UInt64
    var nextGossip = MonotonicTime.distantFuture
    var lastGossip: MonotonicTime
    var seeds: [SeedAddress] = []
    var nextDeadRetry = MonotonicTime.distantFuture
    var nextPushPull: MonotonicTime
    var nextReap = MonotonicTime.distantFuture
    /// Since when digests from other members differ from this node's. Nil while they agree.
    var mismatchSince: MonotonicTime?
    /// Earliest time of the next synchronisation, so that a lasting difference does not flood the network.
    var nextSync: MonotonicTime
    var viewChanged: MonotonicTime
    /// When this node learned of its first peer, see ``isNewcomer(now:)``.
    var newcomerSince: MonotonicTime?
    /// Last incarnations of forgotten members, by short id. A stale peer's record cannot bring such a member back.
    /// `tombstoneOrder` lists them oldest first, to drop the oldest.
    var tombstones: [UInt64: UInt64] = [:]
    var tombstoneOrder: [UInt64] = []

    public private(set) var nextDeadline = MonotonicTime.distantFuture

    /// Creates a node that knows only itself. `incarnation` must be higher after each start of the same id; the agent
    /// uses start counter × 2^20. The name may have ``Limits/nameBytes`` bytes, the version 32. Tags and metadata that
    /// do not fit into a record (see ``fits(name:tags:meta:version:)``) are left out and counted.
    public init(
        options: MembershipOptions = .init(), id: NodeID, name: String, address: SocketAddress,
        tags: [String: String] = [:],
        meta: [UInt8] = [], version: String = "", cluster: String, incarnation: UInt64, generator: SeededGenerator,
        now: MonotonicTime
    ) {
        self.options = options
        self.cluster = clusterHash(cluster)
        self.generator = generator
        me = GossipMember(
            id: id, name: name, address: address, incarnation: incarnation, tags: tags, meta: meta, version: version)
        lastGossip = now
        viewChanged = now
        nextSync = now
        nextProbe = .distantFuture
        nextPushPull = .distantFuture
        sequence = 0
        if !Membership.fits(name: name, tags: tags, meta: meta, version: version) {
            me.tags = [:]
            me.meta = []
            counters.updatesRefused += 1
        }
        sequence = self.generator.next() & 0xFFF
        nextProbe = now + random(below: options.probeInterval)
        nextPushPull = now + options.pushPullInterval + random(below: options.pushPullInterval)
        digest = Membership.digestPart(id.short, incarnation)
        presentCount = 1
        announceMyself(now: now)
        schedule()
    }

    /// Whether such a member fits into one record. ``Input/update(tags:meta:)`` refuses anything larger.
    public static func fits(name: String, tags: [String: String], meta: [UInt8], version: String) -> Bool {
        guard name.utf8.count <= Limits.nameBytes, tags.count <= Limits.tags, meta.count <= metaBytes,
            version.utf8.count <= Codec.versionBytes
        else { return false }
        var total = 64 + name.utf8.count + meta.count + version.utf8.count
        for (key, value) in tags {
            guard key.utf8.count + value.utf8.count <= Limits.tagBytes else { return false }
            total += key.utf8.count + value.utf8.count + 4
        }
        return total <= recordBytes
    }

    /// Processes one input. `now` must never go backwards. The resulting events are about other members. The only event
    /// about this node itself is an update of its tags or metadata.
    public mutating func handle(_ input: Input, now: MonotonicTime) {
        noticeStall(now: now)
        switch input {
        case .timer: break
        case .datagram(let bytes, let source): receive(bytes, from: source, now: now)
        case .streamed(let bytes, let from): receiveStreamed(bytes, from: from, now: now)
        case .refused(let address): addressRefused(address, now: now)
        case .processDied(let id): if isActive { processDied(id.short, now: now) }
        case .heardElsewhere(let id, let source): showRecord(to: id, at: source)
        case .pushPull(let bytes, let from): receivePushPull(bytes, from: from, now: now)
        case .join(let addresses): join(addresses, now: now)
        case .leave: leave(now: now)
        case .update(let tags, let meta): update(tags: tags, meta: meta, now: now)
        case .forget(let id): forget(id)
        }
        runTimers(now: now)
        schedule()
        precondition((0...peers.count + 1).contains(presentCount), "present members are known members")
    }

    /// Returns the effects since the last call, in order.
    public mutating func takeEffects() -> [Effect] {
        defer { effects = [] }
        return effects
    }

    /// All known members by ascending id, this node included. Dead and departed members stay listed until they
    /// are forgotten.
    public var members: [GossipMember] {
        var all = peers.map(\.member)
        all.insert(me, at: slot(of: me.id.short))
        return all
    }

    /// The member's address, or nil if the member is unknown.
    public func address(of id: NodeID) -> SocketAddress? {
        if id == me.id { return me.address }
        guard let peer = peer(id.short), peer.member.id == id else { return nil }
        return peer.member.address
    }

    public func member(_ id: NodeID) -> GossipMember? {
        if id == me.id { return me }
        guard let peer = peer(id.short), peer.member.id == id else { return nil }
        return peer.member
    }

    /// The member's name, or its id if the member is unknown.
    public func displayName(_ id: NodeID) -> String { member(id)?.name ?? id.description }

    var isActive: Bool { phase == .active }
    /// Whether this node sends and answers datagrams. A leaving node still does.
    var isTalking: Bool { phase != .left }
    var healthMultiplier: Int { healthScore + 1 }

    // MARK: Peers

    /// The index of this short id in `peers`, or the index at which to insert it.
    func slot(of short: UInt64) -> Int { peers.partitioningIndex { $0.short >= short } }

    func index(of short: UInt64) -> Int? {
        let slot = slot(of: short)
        return slot < peers.count && peers[slot].short == short ? slot : nil
    }

    func peer(_ short: UInt64) -> Peer? { index(of: short).map { peers[$0] } }

    /// Up to `count` different random peers that satisfy `condition`.
    mutating func randomPeers(_ count: Int, where condition: (Peer) -> Bool) -> [Peer] {
        guard count > 0, !peers.isEmpty else { return [] }
        var chosen: [Int] = []
        // If most peers qualify, a few random picks find enough. Otherwise all qualifying peers are shuffled.
        for _ in 0..<(3 * count) where chosen.count < count {
            let pick = Int.random(in: 0..<peers.count, using: &generator)
            if !chosen.contains(pick) && condition(peers[pick]) { chosen.append(pick) }
        }
        if chosen.count < count {
            var rest = peers.indices.filter { !chosen.contains($0) && condition(peers[$0]) }
            rest.shuffle(using: &generator)
            chosen += rest.prefix(count - chosen.count)
        }
        return chosen.map { peers[$0] }
    }

    mutating func random(below span: TimeSpan) -> TimeSpan {
        TimeSpan(nanoseconds: Int64.random(in: 0..<max(1, span.nanoseconds), using: &generator))
    }

    mutating func emit(_ kind: MemberEvent.Kind, _ member: GossipMember) {
        effects.append(.event(MemberEvent(kind: kind, member: member)))
    }

    mutating func changeHealth(_ delta: Int) {
        healthScore = min(max(0, healthScore + delta), max(0, options.healthMaximum))
    }

    // MARK: Timers

    /// Detects that this process was stopped: its deadline passed long ago. Answers may have arrived meanwhile, so all
    /// deadlines that would accuse other members are postponed by the lost time. (Lifeguard's idea of doubting oneself
    /// first, applied to the node's own pauses.)
    mutating func noticeStall(now: MonotonicTime) {
        guard nextDeadline != .distantFuture, now > nextDeadline + options.stallTolerance else { return }
        // Add one probe timeout to the lost time, because answers that arrived meanwhile are still waiting to be read.
        let lag = now - nextDeadline + options.probeTimeout
        counters.stalls += 1
        changeHealth(lag > options.probeInterval * 2 ? 2 : 1)
        for index in outstanding.indices { outstanding[index].shift(by: lag) }
        for short in watched {
            guard let index = index(of: short) else { continue }
            peers[index].suspicion?.shift(by: lag)
            peers[index].proof?.shift(by: lag)
        }
        nextProbe = max(nextProbe, now)
    }

    mutating func runTimers(now: MonotonicTime) {
        if case .leaving(let until) = phase, until <= now || !broadcasts.contains(subject: me.id.short) {
            finishLeave()
        }
        guard isTalking else { return }
        runOutstanding(now: now)
        if isActive {
            runWatched(now: now)
            if nextProbe <= now { probeNext(now: now) }
            if nextDeadRetry <= now { retryDead(now: now) }
            if nextPushPull <= now {
                nextPushPull = now + options.pushPullInterval / 2 + random(below: options.pushPullInterval)
                let turns = max(1, presentCount / Membership.exchangedMembers)
                if Int.random(in: 0..<turns, using: &generator) == 0,
                    let peer = randomPeers(1, where: { $0.member.state == .alive }).first
                {
                    synchronise(with: peer, now: now)
                }
            }
            trySeeds(now: now)
        }
        if nextReap <= now { reap(now: now) }
        if nextGossip <= now { gossip(now: now) }
        if case .leaving = phase, !broadcasts.contains(subject: me.id.short) { finishLeave() }
    }

    private mutating func schedule() {
        guard isTalking else {
            nextDeadline = .distantFuture
            return
        }
        var next = min(nextGossip, nextReap)
        for item in outstanding { next = min(next, item.nextAction) }
        for short in watched where isActive {
            guard let peer = peer(short) else { continue }
            if let suspicion = peer.suspicion { next = min(next, suspicion.nextAction) }
            if let proof = peer.proof { next = min(next, proof.nextAction) }
        }
        if isActive {
            next = min(next, nextProbe, nextDeadRetry, nextPushPull)
            for seed in seeds { next = min(next, seed.nextTry) }
        }
        if case .leaving(let until) = phase { next = min(next, until) }
        nextDeadline = next
    }

    // MARK: Invariants

    /// Checks the whole of this state, for simulations and tests.
    package func checkInvariants() {
        precondition(zip(peers, peers.dropFirst()).allSatisfy { $0.short < $1.short }, "peers ascend by short id")
        precondition(index(of: me.id.short) == nil, "this node is not its own peer")
        let present = peers.filter(\.member.state.isPresent).map(\.member) + (isActive ? [me] : [])
        precondition(presentCount == present.count, "the number of present members is right")
        precondition(
            digest == present.reduce(0) { $0 ^ Membership.digestPart($1.id.short, $1.incarnation) },
            "the digest covers the present members")
        for peer in peers {
            precondition((peer.member.state == .suspect) == (peer.suspicion != nil), "suspects have a suspicion")
            precondition(peer.proof == nil || peer.member.state.isPresent, "nothing is to be proved of the dead")
        }
        let watching = peers.filter { $0.suspicion != nil || $0.proof != nil }.map(\.short)
        precondition(watched == watching, "peers with timers are watched, others are not")
        precondition(dead == peers.filter { $0.member.state == .dead }.map(\.short), "the dead are listed")
        precondition(Set(tombstoneOrder) == Set(tombstones.keys), "each tombstone has its place in the order")
        precondition(tombstoneOrder.count == tombstones.count, "no tombstone has two places")
        precondition((0...max(0, options.healthMaximum)).contains(healthScore), "the health score is within its range")
    }

    // MARK: View digest

    /// A member's contribution to the view digest. The state is left out, because a suspicion that is still spreading
    /// needs no repair. Dead and departed members do not contribute, so forgetting them does not change the digest.
    static func digestPart(_ short: UInt64, _ incarnation: UInt64) -> UInt64 {
        var z = short ^ (incarnation &* 0x9E37_79B9_7F4A_7C15)
        z = (z ^ (z >> 30)) &* 0xBF58_476D_1CE4_E5B9
        z = (z ^ (z >> 27)) &* 0x94D0_49BB_1331_11EB
        return z ^ (z >> 31)
    }
}
