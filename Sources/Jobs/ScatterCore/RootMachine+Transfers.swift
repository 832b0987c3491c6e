// How a shard reaches its leaf. Each connection sends one shard at a time, and a shard may be cancelled at any step.
//
//     idle ──▶ finding ──shard──▶ sending ──shardInputEnd──▶ idle
import Model

extension RootMachine {
    mutating func enqueue(_ order: RootLink.Order, at: Int) {
        links[at].orders.append(order)
        links[at].unsent.insert(order.attempt)
        if links[at].transfer == .idle { beginNextTransfer(at) }
    }

    mutating func beginNextTransfer(_ at: Int) {
        links[at].transfer = .idle
        while let order = links[at].orders.popFirst() {
            guard links[at].unsent.contains(order.attempt) else {
                links[at].announced.remove(order.attempt)
                continue
            }
            links[at].transfer = .finding(order)
            return effects.append(.transfer(.findInput(order.attempt, shard: order.shard), to: links[at].id))
        }
    }

    /// Whether the leaf still needs the rest of this attempt's input. Mutating, so that a driver that holds the machine
    /// in a class does not copy it.
    public mutating func isSending(_ attempt: AttemptID, to leaf: LeafID) -> Bool {
        guard let at = position(of: leaf) else { return false }
        return links[at].unsent.contains(attempt)
    }

    public mutating func inputFound(_ input: ShardInput, for leaf: LeafID, now: MonotonicTime) {
        guard let at = position(of: leaf), case .finding(let order) = links[at].transfer else { return }
        let attempt: AttemptID = order.attempt
        guard links[at].unsent.contains(attempt) else { return transferEnded(to: leaf) }
        var byReference: Bool = false
        if case .shard(let grant, let total) = order {
            describe(attempt, input: input)
            links[at].announced.insert(attempt)
            let isDirect: Bool = DirectShards.numbers.contains(grant.shard)
            let shard = ShardOrder(
                attempt: attempt, shard: grant.shard, total: isDirect ? nil : total, number: grant.number,
                time: grant.deadline.map { max($0 - now, .milliseconds(1)) },
                inputBytes: input.bytes + input.headerBytes)
            send(.shard(shard), to: leaf)
            watchIfNeeded(grant, at: at)
            byReference = !isDirect && input.bytes >= settings.largeShardBytes
        }
        links[at].transfer = .sending(attempt)
        effects.append(.transfer(.sendInput(attempt, byReference: byReference), to: leaf))
    }

    public mutating func transferEnded(to leaf: LeafID) {
        guard let at = position(of: leaf) else { return }
        switch links[at].transfer {
        case .held, .idle: return
        case .finding(let order): links[at].announced.remove(order.attempt)
        case .sending(let attempt):
            links[at].announced.remove(attempt)
            if links[at].unsent.remove(attempt) != nil { send(.shardInputEnd(attempt), to: leaf) }
        }
        beginNextTransfer(at)
    }

    public mutating func transferFailed(to leaf: LeafID, _ error: CoterieError, now: MonotonicTime) {
        // `notFound` is not the job's failure: the shard may have ended meanwhile, and its input may have been deleted.
        // So close only this connection.
        if error.code == .notFound { disconnected(leaf, now: now) } else { fail(error.message, now: now) }
    }

    mutating func cancel(_ attempt: AttemptID, at: Int, grace: TimeSpan, now: MonotonicTime) {
        if links[at].unsent.remove(attempt) != nil, !links[at].announced.contains(attempt) {
            // The leaf never heard of this shard, so register its request for a shard again.
            ask(at, now: now)
        } else {
            send(.cancel(attempt, grace: grace), to: links[at].id)
        }
    }
}
