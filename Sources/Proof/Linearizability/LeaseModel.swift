// Model of a lease with fencing tokens, as its clients see it. Clients cannot observe when a lease expires. So the
// model lets it expire whenever that explains an answer, but never before its TTL has passed since the last grant or
// renewal was requested. (The cluster's clock for leases never runs faster than a real clock, and a request cannot be
// executed before it was made.) The check is therefore sound: every violation that it reports is real.

/// A lease on one key.
public struct LeaseModel: SequentialModel {
    public enum Input: Hashable, Sendable {
        /// If the current holder acquires again, it renews the lease and keeps its token.
        case acquire(holder: String, ttlMilliseconds: UInt64)
        /// `ttlMilliseconds` is the TTL of the grant, or 0 if unknown.
        case renew(token: UInt64, ttlMilliseconds: UInt64)
        case release(token: UInt64)
        /// A linearizable read.
        case inspect
    }

    public enum Output: Hashable, Sendable {
        case granted(token: UInt64)
        /// Another client holds the lease.
        case held(token: UInt64, holder: String)
        case renewed
        case released
        /// The token is not, or no longer, the holder's. `newest` is the last granted token, or 0 if the answer did not
        /// say.
        case lost(newest: UInt64)
        /// The answer to `inspect`: the newest token (0 if there never was one) and the current holder.
        case state(token: UInt64, holder: String?)
    }

    public struct Holding: Hashable, Sendable {
        /// The fencing token. Nil after a grant whose answer was lost.
        var token: UInt64?
        var holder: String
        var ttlNanoseconds: Int64
        /// The earliest time at which the lease can expire.
        var endsNoEarlier: Int64
    }

    public struct State: Hashable, Sendable {
        /// The newest token that any client was told of.
        var newest: UInt64 = 0
        /// A grant's answer was lost, so the real newest token is larger than ``newest``.
        var isNewestHidden = false
        var holding: Holding?
    }

    /// Allowance in nanoseconds for rounding to milliseconds and for clocks of different speeds.
    public var slack: Int64

    public init(slack: Int64 = 2_000_000) {
        self.slack = slack
    }

    public var initial: State { State() }

    private func mayHaveEnded(_ holding: Holding, by time: Int64) -> Bool {
        time >= holding.endsNoEarlier - slack
    }

    private static func nanoseconds(_ milliseconds: UInt64) -> Int64 {
        Int64(clamping: milliseconds).multipliedReportingOverflow(by: 1_000_000).partialValue
    }

    /// Returns whether `token` can be the newest one. If the newest token was unknown, records it.
    private func learn(_ token: UInt64, _ state: inout State) -> Bool {
        if state.isNewestHidden {
            guard token > state.newest else { return false }
            state.newest = token
            state.isNewestHidden = false
            if state.holding != nil { state.holding?.token = token }
            return true
        }
        return token == state.newest
    }

    public func step(_ state: State, _ operation: TimedOperation<Input, Output>) -> State? {
        var after = state
        switch (operation.input, operation.output) {
        case (.acquire(let holder, let ttl), nil):
            if let holding = state.holding, holding.holder == holder { return state }
            after.isNewestHidden = true
            after.holding = grant(nil, holder, ttl, operation.invoked)
            return after
        case (.acquire(let holder, let ttl), .granted(let token)?):
            if let holding = state.holding {
                if holding.holder == holder, learn(token, &after) {
                    after.holding?.endsNoEarlier = max(
                        holding.endsNoEarlier, operation.invoked &+ LeaseModel.nanoseconds(ttl))
                    return after
                }
                guard mayHaveEnded(holding, by: operation.completed) else { return nil }
                after = state
            }
            guard token > state.newest else { return nil }
            after.newest = token
            after.isNewestHidden = false
            after.holding = grant(token, holder, ttl, operation.invoked)
            return after
        case (.acquire(let own, _), .held(let token, let holder)?):
            guard let holding = state.holding, holding.holder == holder, holder != own, learn(token, &after) else {
                return nil
            }
            return after
        case (.renew(let token, let ttl), nil), (.renew(let token, let ttl), .renewed?):
            guard let holding = state.holding, learn(token, &after), after.holding?.token == token else { return nil }
            let time = ttl == 0 ? holding.ttlNanoseconds : LeaseModel.nanoseconds(ttl)
            after.holding?.endsNoEarlier = max(holding.endsNoEarlier, operation.invoked &+ time)
            // If the renewal's outcome is unknown, keep the old expiry time. That time is only a lower bound, so the
            // old value covers both cases: that the renewal was executed, and that it was not.
            return operation.output == nil ? state : after
        case (.release(let token), nil), (.release(let token), .released?):
            guard state.holding != nil, learn(token, &after), after.holding?.token == token else { return nil }
            after.holding = nil
            return after
        case (.renew(let token, _), .lost(let newest)?), (.release(let token), .lost(let newest)?):
            if newest > 0, !learn(newest, &after) { return nil }
            guard let holding = after.holding else { return after }
            if let held = holding.token, held != token { return after }
            if holding.token == nil, token <= after.newest { return after }
            guard mayHaveEnded(holding, by: operation.completed) else { return nil }
            after.holding = nil
            return after
        case (.inspect, nil): return state
        case (.inspect, .state(let token, let holder)?):
            guard learn(token, &after) else { return nil }
            guard let holding = after.holding else { return holder == nil ? after : nil }
            if let holder { return holding.holder == holder ? after : nil }
            guard mayHaveEnded(holding, by: operation.completed) else { return nil }
            after.holding = nil
            return after
        default: return nil
        }
    }

    private func grant(_ token: UInt64?, _ holder: String, _ ttl: UInt64, _ asked: Int64) -> Holding {
        let nanoseconds = LeaseModel.nanoseconds(ttl)
        return Holding(token: token, holder: holder, ttlNanoseconds: nanoseconds, endsNoEarlier: asked &+ nanoseconds)
    }
}
