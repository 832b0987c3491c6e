// Model of one job in a queue, as clients see it, from its put to its deletion. Each job is an object of its own, which
// makes long histories tractable. So the model does not check which of several ready jobs a reserve takes, nor that a
// batch is put as a whole. A reservation may end at any time after its TTR has passed since the reserve was called, but
// not before.

public struct JobModel: SequentialModel {
    public enum Input: Hashable, Sendable {
        case put(delayMilliseconds: UInt64, ttrMilliseconds: UInt64)
        /// A reserve that got this job.
        case take(lease: UInt64)
        case delete(lease: UInt64)
        case release(lease: UInt64, delayMilliseconds: UInt64)
        case touch(lease: UInt64)
        /// A linearizable read.
        case look
    }

    public enum Output: Hashable, Sendable {
        case done
        /// The job does not exist.
        case notFound
        /// The job exists, but the lease is not its current one.
        case leaseExpired
        /// The release used up the job's attempts.
        case buried
    }

    public struct State: Hashable, Sendable {
        enum Life: Hashable, Sendable { case absent, present, buried, deleted }
        var life = Life.absent
        var ttr: Int64 = 0
        var newestLease: UInt64 = 0
        var isReserved = false
        /// The earliest time at which the reservation or delay can end by itself.
        var noEarlier: Int64 = 0
    }

    /// If false, a reservation or delay may end at any time.
    public var isTimed: Bool
    /// See ``LeaseModel/slack``.
    public var slack: Int64

    public init(isTimed: Bool = true, slack: Int64 = 2_000_000) {
        self.isTimed = isTimed
        self.slack = slack
    }

    public var initial: State { State() }

    private func isOver(_ state: State, by time: Int64) -> Bool { !isTimed || time >= state.noEarlier - slack }

    private func after(_ milliseconds: UInt64, from time: Int64) -> Int64 {
        isTimed ? time &+ Int64(clamping: milliseconds).multipliedReportingOverflow(by: 1_000_000).partialValue : 0
    }

    public func step(_ state: State, _ operation: TimedOperation<Input, Output>) -> State? {
        var next = state
        switch (operation.input, operation.output) {
        case (.put(let delay, let ttr), nil), (.put(let delay, let ttr), .done?):
            guard state.life == .absent else { return nil }
            next.life = .present
            next.ttr = Int64(clamping: max(ttr, 1))
            next.noEarlier = delay == 0 ? 0 : after(delay, from: operation.invoked)
            return next
        case (.take(let lease), .done?):
            guard state.life == .present, lease > state.newestLease, isOver(state, by: operation.completed) else {
                return nil
            }
            next.newestLease = lease
            next.isReserved = true
            next.noEarlier = after(UInt64(state.ttr), from: operation.invoked)
            return next
        case (.delete(let lease), nil), (.delete(let lease), .done?):
            guard holds(lease, state) else { return nil }
            return State(life: .deleted)
        case (.release(let lease, let delay), nil), (.release(let lease, let delay), .done?):
            guard holds(lease, state) else { return nil }
            next.isReserved = false
            next.noEarlier = delay == 0 ? 0 : after(delay, from: operation.invoked)
            return next
        case (.release(let lease, _), .buried?):
            guard holds(lease, state) else { return nil }
            next.isReserved = false
            next.life = .buried
            return next
        case (.touch(let lease), .done?):
            guard holds(lease, state) else { return nil }
            next.noEarlier = max(state.noEarlier, after(UInt64(state.ttr), from: operation.invoked))
            return next
        case (.delete(let lease), .leaseExpired?), (.release(let lease, _), .leaseExpired?),
            (.touch(let lease), .leaseExpired?):
            guard state.life == .present || state.life == .buried else { return nil }
            guard holds(lease, state) else { return state }
            guard isOver(state, by: operation.completed) else { return nil }
            next.isReserved = false
            next.noEarlier = 0
            return next
        case (.delete, .notFound?), (.release, .notFound?), (.touch, .notFound?), (.look, .notFound?):
            return state.life == .absent || state.life == .deleted ? state : nil
        case (.look, .done?): return state.life == .present || state.life == .buried ? state : nil
        case (.touch, nil), (.look, nil): return state
        default: return nil
        }
    }

    private func holds(_ lease: UInt64, _ state: State) -> Bool {
        state.life == .present && state.isReserved && state.newestLease == lease
    }
}
