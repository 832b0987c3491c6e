// Decides how this host reaches one other: when to try the direct way, when and where to log in, and whether streams
// take the tunnel. Pure.
import Model

struct TunnelPlan {
    /// What a direct connection to the other node has shown.
    enum Reach {
        case unknown, none
        /// This host reaches the other, which has not said the same.
        case oneWay
        case mutual
    }

    struct Failure: Equatable, Error {
        enum Kind {
            /// sshd has refused the key, or does not confine it. Hosts ban an address for a few refusals.
            case denied
            /// Another machine may have that address, as seen from here.
            case wrongHostKey
            /// The host has not answered, or there is no route to it.
            case unreachable
            case other
        }

        var kind: Kind
        var reason: String
    }

    /// One pass over the endpoints of the other host.
    private struct Round {
        /// The endpoints that remain to be tried.
        var left: [Int] = []
        /// The most telling failure so far.
        var failure: Failure?
        var hasReachedHost: Bool = false
    }

    private static let probePauses: (direct: TimeSpan, tunnelled: TimeSpan) = (.seconds(5), .seconds(30))
    /// How long both ends have for learning that they need no session, before it is closed.
    private static let settleTime: TimeSpan = .seconds(12)
    /// The host that did not open the last session leaves the other this head start.
    private static let headStart: TimeSpan = .seconds(1)
    /// fail2ban's default is five refusals in ten minutes.
    private static let refusalPauses: [TimeSpan] = [.seconds(60), .seconds(300), .seconds(900)]
    /// `ufw limit` admits five connections in 30 seconds, so the first quick tries must soon become slower than that.
    private static let pauses: [TimeSpan] =
        [.milliseconds(500), .seconds(2), .seconds(4)] + Array(repeating: .seconds(8), count: 15) + [.seconds(30)]
    /// For this long after a session, an unreachable host is tried without growing pauses, which no limit of the host can
    /// count. A flapping link may return for only a few seconds, and work on the host ends unless a session uses those.
    private static let eagerLogins: (time: TimeSpan, pause: TimeSpan) = (.seconds(120), .seconds(1))
    /// A session that ends sooner counts as a failed login, so that a host that drops each is not dialled in a loop.
    private static let soundSessionTime: TimeSpan = .seconds(10)

    private(set) var reach: Reach = .unknown
    /// Why the last round of logins has failed.
    private(set) var failure: Failure?
    private var reachSince: MonotonicTime = .zero
    private var wasProbeLost: Bool = false
    private var nextProbe: MonotonicTime = .zero
    private var nextRound: MonotonicTime = .zero
    private var failedRounds: Int = 0
    private var eagerRounds: Int = 0
    private var eagerUntil: MonotonicTime = .zero
    private var refusals: Int = 0
    private var firstEndpoint: Int = 0
    private var provenEndpoint: Int?
    private var round: Round = Round()
    private var distrusted: [Int: MonotonicTime] = [:]
    private var openSince: MonotonicTime?

    var usesTunnel: Bool { reach == .none }
    var wantsSession: Bool { reach != .mutual }

    func closesSession(now: MonotonicTime) -> Bool { reach == .mutual && now - reachSince >= TunnelPlan.settleTime }

    // MARK: - The direct way

    /// The other node has started, or has a new address.
    mutating func forgetReach() { (reach, nextProbe) = (.unknown, .zero) }

    mutating func takeProbe(now: MonotonicTime) -> Bool {
        guard now >= nextProbe else { return false }
        nextProbe = .distantFuture
        return true
    }

    mutating func probed(_ found: Reach, now: MonotonicTime) {
        // A busy agent may miss one probe.
        let isDoubt: Bool = found == .none && [.oneWay, .mutual].contains(reach) && !wasProbeLost
        wasProbeLost = found == .none
        guard !isDoubt else { return nextProbe = now }
        if found != reach { (reach, reachSince) = (found, now) }
        // A node that does not answer may only be starting, so the first probes come sooner.
        let isSettled: Bool = found == .none && now - reachSince >= TunnelPlan.probePauses.tunnelled
        nextProbe = now + (isSettled ? TunnelPlan.probePauses.tunnelled : TunnelPlan.probePauses.direct)
        if found == .mutual { failure = nil }
    }

    // MARK: - Logins

    /// `up` may have repaired something, and waits for the outcome.
    mutating func retryNow() {
        (failure, nextRound, failedRounds, refusals, distrusted, round) = (nil, .zero, 0, 0, [:], Round())
        if nextProbe != .distantFuture { nextProbe = .zero }
    }

    /// To be called whenever a session may have opened or ended.
    mutating func follow(isOpen: Bool, now: MonotonicTime) {
        if isOpen {
            openSince = openSince ?? now
            round = Round()
            if failure?.kind != .denied { failure = nil }
            return
        }
        guard let since = openSince.take() else { return }
        (eagerRounds, eagerUntil) = (0, now + TunnelPlan.eagerLogins.time)
        if now - since >= TunnelPlan.soundSessionTime { failedRounds = 0 }
        let pause: TimeSpan = failedRounds == 0 ? .zero : nextPause
        let next: MonotonicTime = now + pause + (provenEndpoint == nil ? TunnelPlan.headStart : .zero)
        nextRound = failure?.kind == .denied ? max(nextRound, next) : next
        failedRounds += 1
    }

    private var nextPause: TimeSpan { TunnelPlan.pauses[min(max(failedRounds - 1, 0), TunnelPlan.pauses.count - 1)] }

    /// The endpoint at which to log in now, out of `count`. Not to be called during a login.
    mutating func takeLogin(among count: Int, now: MonotonicTime) -> Int? {
        guard wantsSession, openSince == nil, now >= nextRound else { return nil }
        round.left.removeAll { $0 >= count }
        if round.left.isEmpty {
            let all: [Int] = (0..<count).map { (firstEndpoint + $0) % count }
            round = Round(left: all.filter { distrusted[$0] ?? .zero <= now })
        }
        return round.left.isEmpty ? nil : round.left.removeFirst()
    }

    mutating func loggedIn(at endpoint: Int) {
        (firstEndpoint, provenEndpoint, refusals, failure, round) = (endpoint, endpoint, 0, nil, Round())
    }

    mutating func loginFailed(at endpoint: Int, _ found: Failure, now: MonotonicTime) {
        let refusalPause: TimeSpan = TunnelPlan.refusalPauses[min(refusals, TunnelPlan.refusalPauses.count - 1)]
        if found.kind == .denied {
            // Several endpoints usually lead to one sshd, so the next has to wait as well.
            (failure, round, nextRound, firstEndpoint) = (found, Round(), now + refusalPause, endpoint + 1)
            refusals += 1
            return
        }
        if found.kind == .wrongHostKey { distrusted[endpoint] = now + TunnelPlan.refusalPauses[1] }
        if round.failure == nil || found.kind == .wrongHostKey && provenEndpoint == nil { round.failure = found }
        // An endpoint that has worked is the likely one, so the others get only every fourth round.
        if endpoint == provenEndpoint, found.kind != .wrongHostKey, (failedRounds + eagerRounds) % 4 != 0 {
            round.left = []
        }
        round.hasReachedHost = round.hasReachedHost || found.kind != .unreachable
        guard round.left.isEmpty else { return }
        failure = round.failure
        if !round.hasReachedHost, now < eagerUntil {
            eagerRounds += 1
            return nextRound = now + TunnelPlan.eagerLogins.pause
        }
        failedRounds += 1
        nextRound = now + nextPause
    }
}
