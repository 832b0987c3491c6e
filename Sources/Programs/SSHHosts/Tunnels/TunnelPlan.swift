// Decides how this host reaches one other: when to try the direct way, when and where to log in, and whether streams
// take the tunnel. The logins of all hosts together stay within a ``LoginLimit``. Pure.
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
            /// The connection was refused.
            case rejected
            /// sshd has closed the connection before the authentication, as it does beyond `MaxStartups`.
            case dropped
            case other
        }

        var kind: Kind
        var reason: String

        /// A rate limit rejects connections. That looks like a timeout when the server also limits its error messages.
        var mayBeRateLimit: Bool { kind == .rejected || kind == .unreachable }
    }

    /// One pass over the endpoints of the other host.
    private struct Round {
        /// The endpoints that remain to be tried.
        var left: [Int] = []
        /// The most telling failure so far.
        var failure: Failure?
        var drops: Int = 0
    }

    private static let probePauses: (direct: TimeSpan, tunnelled: TimeSpan) = (.seconds(5), .seconds(30))
    /// How long both ends have for learning that they need no session, before it is closed.
    private static let settleTime: TimeSpan = .seconds(12)
    /// The host that did not open the last session leaves the other this head start.
    private static let headStart: TimeSpan = .seconds(1)
    /// For a host that has its address alone. They keep its refusals below a ban.
    private static let refusalPauses: [TimeSpan] = [.seconds(60), .seconds(300), .seconds(900)]
    /// The pauses in the first minute without a session. They spread a host's allowance over a window. Later, each login
    /// follows a silence that lifts a limit, whoever has set it off.
    private static let quickLogins: (time: TimeSpan, pauses: [TimeSpan]) = (
        .seconds(60), [.seconds(1), .seconds(5), .seconds(8)]
    )
    /// For this long after a session, a host that does not answer at all is tried without growing pauses, because no limit
    /// counts packets that do not arrive. A flapping link may return for only a few seconds, and work on the host ends
    /// unless a session uses those.
    private static let eagerLogins: (time: TimeSpan, pause: TimeSpan) = (.seconds(120), .seconds(1))
    /// A session that ends sooner counts as a failed login, so that a host that drops each is not dialled in a loop.
    private static let soundSessionTime: TimeSpan = .seconds(10)

    var share: LoginLimit.Share = LoginLimit.Share()
    /// Whether an `up` decides when to try again after a possible rate limit. It talks to all hosts, and needs no cycle.
    var isInTrial: Bool = false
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
    private var quickUntil: MonotonicTime?
    /// Whether this round ignores the limit: one for `up`, or the first to a host that has never been reached.
    private var isUrgent: Bool = true
    private var awaitsUp: Bool = false
    private var loginStart: MonotonicTime = .zero
    /// The latest logins that a limit may have counted.
    private var counted: [MonotonicTime] = []
    private var generator: SeededGenerator
    private var refusals: Int = 0
    private var firstEndpoint: Int = 0
    private(set) var provenEndpoint: Int?
    private var round: Round = Round()
    private var distrusted: [Int: MonotonicTime] = [:]
    private var openSince: MonotonicTime?

    init(seed: UInt64) { generator = SeededGenerator(seed: seed) }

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

    /// An earlier process has logged in at this endpoint. Its neighbours may be starting too, as after a power cut.
    mutating func remember(endpoint: Int) { (firstEndpoint, provenEndpoint, isUrgent) = (endpoint, endpoint, false) }

    /// `up` may have repaired something, and waits for the outcome.
    mutating func retryNow() {
        (failure, nextRound, failedRounds, refusals, distrusted, round) = (nil, .zero, 0, 0, [:], Round())
        (isUrgent, awaitsUp, quickUntil) = (true, false, nil)
        if nextProbe != .distantFuture { nextProbe = .zero }
    }

    /// To be called whenever a session may have opened or ended.
    mutating func follow(isOpen: Bool, now: MonotonicTime) {
        if isOpen {
            openSince = openSince ?? now
            (round, isUrgent, awaitsUp) = (Round(), false, false)
            if failure?.kind != .denied { failure = nil }
            return
        }
        guard let since = openSince.take() else { return }
        (eagerRounds, eagerUntil) = (0, now + TunnelPlan.eagerLogins.time)
        quickUntil = now + TunnelPlan.quickLogins.time
        if now - since >= TunnelPlan.soundSessionTime { failedRounds = 0 }
        let pause: TimeSpan =
            (failedRounds == 0 ? .zero : quickPause) + (provenEndpoint == nil ? TunnelPlan.headStart : .zero)
        let next: MonotonicTime = now + pause + LoginLimit.spacing * (share.index % LoginLimit.logins)
        nextRound = failure?.kind == .denied ? max(nextRound, next) : next
        failedRounds += 1
    }

    private var quickPause: TimeSpan {
        TunnelPlan.quickLogins.pauses[min(max(failedRounds - 1, 0), TunnelPlan.quickLogins.pauses.count - 1)]
    }

    private func isQuick(_ now: MonotonicTime) -> Bool { share.allowance != nil && now < quickUntil ?? .zero }
    private func isEager(_ now: MonotonicTime) -> Bool { share.allowance != nil && now < eagerUntil }

    private func isWithinLimit(now: MonotonicTime, clock: TimeSpan) -> Bool {
        let recent: Int = counted.count { now - $0 < LoginLimit.window }
        guard recent < share.allowance ?? 1 else { return false }
        guard share.count > 1 else { return isQuick(now) || isEager(now) || recent == 0 }
        if refusals == 0, isQuick(now) || isEager(now) { return true }
        return recent == 0 && share.hasTurn(at: clock, wasRefused: refusals > 0)
    }

    /// The endpoint at which to log in now, out of `count`. `clock` is the time of day. Not to be called during a login.
    mutating func takeLogin(among count: Int, now: MonotonicTime, clock: TimeSpan) -> Int? {
        guard wantsSession, openSince == nil, now >= nextRound, !(awaitsUp && isInTrial) else { return nil }
        quickUntil = quickUntil ?? now + TunnelPlan.quickLogins.time
        guard isUrgent || isWithinLimit(now: now, clock: clock) else { return nil }
        round.left.removeAll { $0 >= count }
        if round.left.isEmpty {
            let all: [Int] = (0..<count).map { (firstEndpoint + $0) % count }
            round = Round(left: all.filter { distrusted[$0] ?? .zero <= now })
        }
        loginStart = now
        return round.left.isEmpty ? nil : round.left.removeFirst()
    }

    mutating func loggedIn(at endpoint: Int, now: MonotonicTime) {
        countLogin(now: now)
        (firstEndpoint, provenEndpoint, refusals, failure, round) = (endpoint, endpoint, 0, nil, Round())
    }

    private mutating func countLogin(now: MonotonicTime) {
        counted = counted.suffix(LoginLimit.logins - 1) + [min(now, loginStart + LoginLimit.connectTime)]
    }

    mutating func loginFailed(at endpoint: Int, _ found: Failure, now: MonotonicTime) {
        // After a rejection, a timeout may be a rate limit's.
        if found.kind == .rejected, endpoint == provenEndpoint ?? endpoint { eagerUntil = .zero }
        if found.kind != .unreachable || !isEager(now) { countLogin(now: now) }
        let jitter: TimeSpan = found.kind == .dropped ? .milliseconds(.random(in: 0...1_000, using: &generator)) : .zero
        switch found.kind {
        case .denied: return wasRefused(at: endpoint, found, now: now)
        case .dropped where isUrgent && round.drops + 1 < SSHConnection.attemptLimit:
            round.drops += 1
            round.left.insert(endpoint, at: 0)
            return nextRound = now + jitter * round.drops
        case .wrongHostKey: distrusted[endpoint] = now + TunnelPlan.refusalPauses[1]
        default: break
        }
        let isMoreTelling: Bool =
            provenEndpoint == nil
            && (found.kind == .wrongHostKey || found.kind != .unreachable && round.failure?.kind == .unreachable)
        if round.failure == nil || isMoreTelling { round.failure = found }
        if endpoint == provenEndpoint, found.kind != .wrongHostKey { round.left = alternatives(after: found, now: now) }
        guard round.left.isEmpty else { return }
        failure = round.failure
        awaitsUp = isUrgent && isInTrial && failure?.mayBeRateLimit == true
        isUrgent = false
        if isEager(now), failure?.kind == .unreachable {
            eagerRounds += 1
            return nextRound = now + TunnelPlan.eagerLogins.pause
        }
        failedRounds += 1
        nextRound = now + jitter + (isQuick(now) || isEager(now) ? quickPause : .zero)
    }

    /// The endpoints to try after the one that has worked. They usually lead to the same sshd, so they get only every
    /// fourth round, and none of a quick round in which that has answered.
    private func alternatives(after found: Failure, now: MonotonicTime) -> [Int] {
        let rounds: Int = failedRounds + eagerRounds
        guard rounds % 4 == 0, isUrgent || found.kind == .unreachable || !isQuick(now) else { return [] }
        guard !isUrgent, !isEager(now), !round.left.isEmpty else { return round.left }
        // Each now takes a login from the budget, so they alternate, and not before the proven one has had its tries.
        return rounds == 0 ? [] : [round.left[(rounds / 4 - 1) % round.left.count]]
    }

    private mutating func wasRefused(at endpoint: Int, _ found: Failure, now: MonotonicTime) {
        let own: TimeSpan = TunnelPlan.refusalPauses[min(refusals, TunnelPlan.refusalPauses.count - 1)]
        // The neighbours have the same key, so their first refusals have used up the address's share.
        let pause: TimeSpan = share.count > 1 ? LoginLimit.banWindow : own
        // Several endpoints usually lead to one sshd, so the next has to wait as well.
        (failure, round, nextRound, firstEndpoint, isUrgent) = (found, Round(), now + pause, endpoint + 1, false)
        refusals += 1
    }
}
