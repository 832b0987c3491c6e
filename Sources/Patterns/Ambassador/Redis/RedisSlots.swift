// The requests of one client that the Redis ambassador has not answered yet. Replies may come from several servers in any
// order, but the client gets them in the order of its requests, so early ones are held back.
import Model

/// One request and its reply.
struct RedisSlot {
    enum Kind {
        case plain
        case state(RedisStateChange)
        case exec
        case reset
        /// The policy refused the command. The server got an invalid command in its place, and the client gets this
        /// reply.
        case refused([UInt8])
    }

    var kind = Kind.plain
    /// The server connection on which the reply will arrive. Nil if the reply is complete, if the ambassador answers
    /// the request itself, or if the request waits for a master.
    var upstream: RedisUpstream?
    /// The whole command, so that it can be sent again or later. Empty if the command was streamed.
    var request: ArraySlice<UInt8> = []
    var isRead = false
    /// True if the reply may contain stored data. The client's later reads must then not return an older state.
    var showsData: Bool = false
    /// The replication position that a replica must have reached for its reply to be accepted.
    var required: ReplicationPosition?
    fileprivate(set) var isOnReplica = false
    var attempts = 0
    /// No other command of this client may run elsewhere until the reply has come.
    var isBarrier = false
    var mayWrite = false
    /// The command may legitimately take long, so its reply has no deadline.
    var mayTakeLong: Bool = false
    /// The command came before the master's list of commands, so it may be a blocking one.
    var isUnclassified: Bool = false
    /// Reply bytes that the client has not got yet.
    fileprivate(set) var held: [UInt8] = []
    /// The first two bytes of the reply; 0 until they have come.
    fileprivate(set) var firstByte: UInt8 = 0
    fileprivate(set) var secondByte: UInt8 = 0
    /// The client has got a part of the reply, so the request cannot be repeated.
    fileprivate(set) var hasLeft = false
    fileprivate(set) var isComplete = false
    /// The server failed, and nobody knows whether the command took effect. The client's connection ends here, as a
    /// direct connection to Redis would have.
    var isFatal = false

    var isError: Bool { firstByte == 0x2D }

    /// True if the client's connection must end when this command is lost. Later commands would otherwise run in
    /// another database, as another user or in another protocol.
    var isEssential: Bool {
        switch kind {
        case .state(.select), .state(.auth), .state(.hello), .reset: true
        case .state, .plain, .exec, .refused: false
        }
    }
}

/// All slots of a client, by the number of the request since the client connected.
struct RedisSlots {
    /// The reply to a read is held until it is complete, but only up to this size. Until then the read can be repeated
    /// elsewhere.
    static let retryLimit = 1 << 20

    private var slots = FIFO<RedisSlot>()
    private var firstNumber: UInt64 = 0
    private(set) var barriers = 0
    private(set) var writes = 0
    private(set) var heldBytes = 0
    /// Number of reads that replicas have not answered yet.
    private(set) var replicaReads = 0

    var count: Int { slots.count }
    var isEmpty: Bool { slots.isEmpty }
    var first: RedisSlot? { slots.first }
    var lastNumber: UInt64? { isEmpty ? nil : firstNumber + UInt64(count - 1) }

    /// False for a request whose reply is no longer wanted.
    func contains(_ number: UInt64) -> Bool {
        number >= firstNumber && number - firstNumber < UInt64(slots.count)
    }

    private func index(_ number: UInt64) -> Int { Int(number - firstNumber) }

    subscript(number: UInt64) -> RedisSlot {
        get { slots[index(number)] }
        _modify { yield &slots[index(number)] }
    }

    /// The requests that wait for a connection to the master.
    var waiting: [UInt64] {
        (0..<slots.count).filter { !slots[$0].isComplete && !slots[$0].isFatal && slots[$0].upstream == nil }
            .map { firstNumber + UInt64($0) }
    }

    /// Adds a request that was sent to `upstream`, or that waits for a master. Returns its number.
    mutating func append(_ slot: RedisSlot, to upstream: RedisUpstream?, isReplica: Bool) -> UInt64 {
        if slot.isBarrier { barriers += 1 }
        if slot.mayWrite { writes += 1 }
        let number = firstNumber + UInt64(slots.count)
        slots.append(slot)
        slots[slots.count - 1].attempts = 1
        assign(number, to: upstream, isReplica: isReplica)
        return number
    }

    /// Adds a request that the ambassador answers itself.
    mutating func append(answer: [UInt8]) {
        var slot = RedisSlot()
        slot.held = answer
        slot.isComplete = true
        heldBytes += answer.count
        slots.append(slot)
    }

    mutating func assign(_ number: UInt64, to upstream: RedisUpstream?, isReplica: Bool) {
        self[number].upstream = upstream
        self[number].isOnReplica = isReplica
        if isReplica { replicaReads += 1 }
    }

    /// Records that the replica has answered the request or has failed.
    mutating func leaveReplica(_ number: UInt64) {
        guard self[number].isOnReplica else { return }
        self[number].isOnReplica = false
        replicaReads -= 1
    }

    /// Takes a part of a reply. The bytes that may go to the client at once are added to `outgoing`.
    mutating func take(
        _ bytes: UnsafeRawBufferPointer, for number: UInt64, isLast: Bool, into outgoing: inout [UInt8]
    ) {
        let index = index(number)
        if slots[index].firstByte == 0 {
            slots[index].firstByte = bytes[0]
            if bytes.count > 1 { slots[index].secondByte = bytes[1] }
        } else if slots[index].secondByte == 0 {
            slots[index].secondByte = bytes[0]
        }
        if holds(index, bytes.count, isLast: isLast) {
            slots[index].held.append(contentsOf: bytes)
            heldBytes += bytes.count
        } else {
            letGo(index, into: &outgoing)
            outgoing.append(contentsOf: bytes)
            slots[index].hasLeft = true
        }
    }

    private func holds(_ index: Int, _ count: Int, isLast: Bool) -> Bool {
        // A replica may answer with an error that the master would not give. So errors, which are short, are held until
        // they are complete.
        if index > 0 || slots[index].isError { return true }
        guard slots[index].isRead, !slots[index].hasLeft else { return false }
        return !isLast && slots[index].held.count + count <= RedisSlots.retryLimit
    }

    private mutating func letGo(_ index: Int, into outgoing: inout [UInt8]) {
        guard !slots[index].held.isEmpty else { return }
        outgoing.append(contentsOf: slots[index].held)
        heldBytes -= slots[index].held.count
        slots[index].held = []
    }

    /// Drops the part of a reply that has come, because the request is sent again.
    mutating func forgetReply(_ number: UInt64) {
        heldBytes -= self[number].held.count
        self[number].held = []
        self[number].firstByte = 0
        self[number].secondByte = 0
    }

    /// Marks the request's reply as complete.
    mutating func complete(_ number: UInt64) {
        if self[number].isBarrier { barriers -= 1 }
        if self[number].mayWrite { writes -= 1 }
        self[number].upstream = nil
        self[number].request = []
        self[number].isComplete = true
    }

    /// Answers a request that no server will answer.
    mutating func complete(_ number: UInt64, with reply: [UInt8]) {
        complete(number)
        self[number].held = reply
        heldBytes += reply.count
    }

    /// Moves the complete replies at the front of the queue to `outgoing`. Returns false if it reaches a slot with
    /// `isFatal`, where the client's connection has to end.
    mutating func release(into outgoing: inout [UInt8]) -> Bool {
        while let head = slots.first {
            if head.isFatal { return false }
            guard head.isComplete else {
                // The reply at the head is still arriving. Its held part may go out now, unless the read may have to be
                // repeated.
                if !head.held.isEmpty && !head.isError
                    && (!head.isRead || head.held.count > RedisSlots.retryLimit)
                {
                    letGo(0, into: &outgoing)
                    slots[0].hasLeft = true
                }
                return true
            }
            letGo(0, into: &outgoing)
            slots.popFirst()
            firstNumber += 1
        }
        return true
    }

    /// Drops all requests. Replies to them may still come.
    mutating func removeAll() {
        firstNumber += UInt64(slots.count)
        slots = FIFO()
        barriers = 0
        writes = 0
        heldBytes = 0
        replicaReads = 0
    }
}
