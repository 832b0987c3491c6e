// The limits that servers commonly put on ssh logins from one address, and the schedule that stays within them. Pure.
//
// `ufw limit` rejects the sixth connection in 30 seconds. It also counts what it rejects, so only silence from the whole
// address lifts it. Machines that cannot talk to each other agree on that silence through the time of day: they log in
// only at the start of a *cycle*.
import Model

enum LoginLimit {
    /// How long a connection counts.
    static let window: TimeSpan = .seconds(31)
    /// The cluster's connections in a window. That leaves one for the owner.
    static let logins: Int = 4
    /// So many admitted connections in less than a window prove that a server has no such limit.
    static let disproof: (logins: Int, time: TimeSpan) = (6, .seconds(20))
    /// How long an attempt may go on sending packets that count.
    static let connectTime: TimeSpan = .seconds(5)
    /// After this much silence, a server admits the address again.
    static let quietTime: TimeSpan = .seconds(35)
    static let cycle: TimeSpan = .seconds(40)
    static let loginsPerCycle: Int = 3
    /// Separates the logins of one cycle, for an sshd with a small `MaxStartups`.
    static let spacing: TimeSpan = .milliseconds(700)
    /// fail2ban's default is five refusals in ten minutes. Refused hosts share one login in this many cycles.
    static let banWindow: TimeSpan = .seconds(600)
    static let cyclesPerRefusal: Int = 6

    static let possibleCause: String = "sshd may be off, or a rate limit such as ufw limit may block this address"

    /// One host's place among those that log in to a server from one address.
    struct Share: Equatable {
        var index: Int = 0
        var count: Int = 1
        /// Whether the server has admitted more logins from this address than a limit would.
        var admitsBursts: Bool = false

        /// This host's logins in a window, or nil if so many hosts share the address that they must take turns.
        var allowance: Int? { admitsBursts ? logins : count <= logins ? logins / count : nil }

        /// Whether this host may begin a login at this time of day, counted from 1970.
        func hasTurn(at clock: TimeSpan, wasRefused: Bool) -> Bool {
            let number: Int = Int(clock.milliseconds / cycle.milliseconds)
            let groups: Int = (count + loginsPerCycle - 1) / loginsPerCycle
            let isOwnCycle: Bool =
                wasRefused
                ? number % (count * cyclesPerRefusal) == index * cyclesPerRefusal
                : number % groups == index / loginsPerCycle
            let late: TimeSpan = clock - cycle * number - spacing * (index % loginsPerCycle)
            return isOwnCycle && late >= .zero && late < .seconds(2)
        }
    }

    /// The pause of a waiting client after its `count`th login in a row that has reached a host, but no node.
    static func pause(afterFailure count: Int, wasRejected: Bool, clock: TimeSpan) -> TimeSpan {
        guard count > 2 else { return .seconds(count < 2 ? 2 : 6) }
        guard wasRejected else { return .seconds(12) }
        return cycle - .milliseconds(clock.milliseconds % cycle.milliseconds)
    }
}
