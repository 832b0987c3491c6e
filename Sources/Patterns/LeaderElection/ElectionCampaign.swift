// Takes part in an election on behalf of one pod: tries to acquire the election's lease, and renews it while it leads.
// A term is the time during which this process may act as the leader. Its end is computed from the time at which the
// last successful request was *sent* (``LeaseLimits/relianceEnd(sent:ttl:)``). So a slow answer or a frozen process can
// only shorten the term that this process believes in, never lengthen it.
//
//      ┌────────── lost, term over ◀─────────┐
//      ▼                                     │
// campaigning ─granted─▶ leading ──renew every ttl/3──┘
//      ▲  │ held: told who leads, asks again           │
//      │  └── waits at the cluster up to ttl/3         │
//      └────── after a pause ◀── resigned ◀────────────┘
//
// While the pod's application is down, the campaign is suspended: it neither acquires nor renews.
import PatternKit
import Client
import EventLoop
import Leases
import Model

public final class ElectionCampaign: Candidate {
    private enum State {
        case idle
        case campaigning
        case leading(token: UInt64)
        /// Has released the lease, and waits so that others can get it.
        case resting
        case suspended
        case stopped
    }

    private let loop: EventLoop
    private let service: any LeaseService
    private let key: String
    private let identity: ProgramIdentity
    private let ttl: TimeSpan
    private let report: Report
    private let timer: LoopTimer
    private let expiry: LoopTimer
    private var generator: SeededGenerator
    private var state = State.idle
    /// Grows with each change of state. Answers to requests from an earlier state are ignored.
    private var era: UInt64 = 0
    /// The holder id of this attempt to lead. Repeated acquires carry the same id, so the cluster does not take them
    /// for different holders. A container always has the same id, so after a crash and restart it keeps leading with
    /// the same token.
    private var holder = ""
    /// Number of renewals without an answer, and when the first of them was sent.
    private var outstanding = 0
    private var outstandingSince = MonotonicTime.zero
    private var backOff: BackOff
    private var outage = Outage()
    private var campaignStart = MonotonicTime.zero
    private var refusedSince: MonotonicTime?
    private var isEligible = true
    /// The token of a lease that a suspended campaign may still hold.
    private var abandoned: UInt64?
    /// True while the `abandoned` lease is being released. The next campaign must wait for that. It has the same holder
    /// id and could get the same lease back, which a late release would then end.
    private var isReleasing = false

    public private(set) var current: ElectionView?
    public var onChange: (() -> Void)?
    public var blocker: CoterieError? { outage.error(now: loop.now) }
    /// Called when our term has ended although we did not give it up. Another pod may get the lease soon after.
    public var onTermOver: (() -> Void)?
    /// Returns whether all work under the lease has stopped. If so, a lease that the cluster has revoked is released at
    /// once, so that another candidate can lead. Otherwise the lease is left to expire, because an app may rely on the
    /// deadline that it was told.
    var hasWorkStopped: () -> Bool = { false }
    /// How long each campaign waits for another holder; nil for no limit.
    var waitLimit: TimeSpan?
    /// Called when ``waitLimit`` has passed, with the name of the holder if it is known. The campaign asks no more.
    var onTaken: ((String?) -> Void)?
    /// Called when the cluster does not accept this program's key or permissions. The owner should stop the campaign.
    var onRefused: ((CoterieError) -> Void)?

    /// `name` is the name of the election; `ttl` may be 100 ms to one hour.
    public init(
        loop: EventLoop, service: any LeaseService, name: String, identity: ProgramIdentity, ttl: TimeSpan,
        seed: UInt64,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.service = service
        key = LeaseMachine.electionPrefix + name
        self.identity = identity
        self.ttl = ttl
        self.report = report
        timer = LoopTimer(loop: loop)
        expiry = LoopTimer(loop: loop)
        generator = SeededGenerator(seed: seed)
        backOff = BackOff(first: .milliseconds(50), longest: min(ttl / 3, .seconds(2)))
    }

    /// True while this process may act as the leader.
    public var leads: Bool { current.map { $0.isSelf && loop.now < $0.deadline } ?? false }

    public func start() {
        guard case .idle = state else { return }
        newCampaign()
    }

    /// Releases the lease if we hold it. `done` is called when the cluster has answered, or after two seconds.
    public func stop(_ done: @escaping () -> Void) {
        if case .leading(let token) = state {
            enter(.stopped)
            show(nil)
            let timeout = LoopTimer(loop: loop)
            var once: (() -> Void)? = done
            func end() {
                timeout.close()
                let done = once
                once = nil
                done?()
            }
            timeout.start(after: .seconds(2)) { end() }
            service.lease(.release(key: key, token: token), wait: nil) { _ in end() }
        } else {
            enter(.stopped)
            show(nil)
            done()
        }
        timer.close()
        expiry.close()
    }

    public func resign(_ done: @escaping (CoterieError?) -> Void) {
        guard case .leading(let token) = state else { return done(CoterieError(.conflict, "this pod does not lead")) }
        enter(.resting)
        show(nil)
        service.lease(.release(key: key, token: token), wait: nil) { [weak self] result in
            switch result {
            case .success(.released), .success(.lost): done(nil)
            case .success(let other): done(CoterieError(.failed, "unexpected answer to a release: \(other)"))
            case .failure(let error): done(error)
            }
            guard let self, case .resting = state else { return }
            timer.start(after: ttl / 2) { [weak self] in self?.newCampaign() }
        }
        // If no answer comes, wait until the lease has expired.
        timer.start(after: ttl + ttl / 2) { [weak self] in self?.newCampaign() }
    }

    public func check(token: UInt64, _ done: @escaping (Result<Bool, CoterieError>) -> Void) {
        service.lease(.check(key: key, token: token), wait: nil) { result in
            switch result {
            case .success(.valid): done(.success(true))
            case .success(.lost): done(.success(false))
            case .success(.refused(let code, let message)): done(.failure(CoterieError(code, message)))
            case .success(let other): done(.failure(CoterieError(.failed, "unexpected answer to a check: \(other)")))
            case .failure(let error): done(.failure(error))
            }
        }
    }

    // MARK: - The pod's application

    /// Suspends or resumes the campaign, depending on whether the pod's application is down. `application` must be
    /// fresh: it must have been requested from the node after the previous call of this method.
    func follow(_ application: ApplicationState) {
        let wasEligible = isEligible
        isEligible = application.down == nil
        guard let container = application.down else {
            guard !wasEligible else { return }
            report("elector: the application runs again")
            if case .suspended = state, !isReleasing { newCampaign() }
            return
        }
        guard wasEligible else {
            // Release the lease once every process that may have been told that this pod leads has ended.
            if !application.isAnyRunning, !isReleasing { releaseAbandoned() }
            return
        }
        report("elector: the container \(container) is down, so this pod does not lead")
        switch state {
        case .leading(let token): abandoned = token
        case .campaigning: break
        case .idle, .resting, .suspended, .stopped: return
        }
        enter(.suspended)
        show(nil)
    }

    private func releaseAbandoned() {
        guard case .suspended = state, let token = abandoned else { return }
        isReleasing = true
        service.lease(.release(key: key, token: token), wait: nil) { [weak self] result in
            guard let self, case .suspended = state else { return }
            guard case .success = result else {
                return timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.releaseAbandoned() }
            }
            if abandoned == token { abandoned = nil }
            isReleasing = false
            if isEligible { newCampaign() }
        }
    }

    // MARK: - Campaigning

    private func enter(_ next: State) {
        state = next
        era += 1
        outstanding = 0
        timer.stop()
    }

    private func newCampaign() {
        if case .stopped = state { return }
        guard isEligible else { return enter(.suspended) }
        abandoned = nil
        campaignStart = loop.now
        holder =
            identity.holder.map(LeaseHolder.id(ofContainer:))
            ?? "\(identity.name)/\(String(generator.next(), radix: 16))"
        enter(.campaigning)
        stand()
    }

    private func stand() {
        guard case .campaigning = state else { return }
        let era = era
        let sent = loop.now
        let info = LeaseHolder.info(identity.info, waited: sent - campaignStart)
        service.lease(
            .acquire(key: key, holder: holder, info: info, ttlMilliseconds: UInt64(max(ttl.milliseconds, 0))),
            wait: min(ttl / 3, waitLeft)
        ) { [weak self] result in
            guard let self else { return }
            if era == self.era { return stood(result, sent: sent) }
            if case .suspended = state, case .success(.granted(let token, _)) = result { abandoned = token }
        }
    }

    private var waitLeft: TimeSpan { waitLimit.map { max(campaignStart + $0 - loop.now, .zero) } ?? ttl }

    private func stood(_ result: Result<LeaseResult, CoterieError>, sent: MonotonicTime) {
        switch result {
        case .success(.granted(let token, _)):
            reached()
            enter(.leading(token: token))
            show(
                ElectionView(
                    holder: identity.name, isSelf: true, token: token,
                    deadline: LeaseLimits.relianceEnd(sent: sent, ttl: ttl)))
            // If the acquire waited at the cluster, part of the term has passed already: renew at once.
            if loop.now - sent > ttl / 8 { renew() } else { renewLater(LeaseLimits.renewalInterval(ttl: ttl)) }
        case .success(.held(let view)):
            reached()
            let answered = loop.now
            if let holder = view.holder, view.expiresInMilliseconds > 0 {
                let deadline = min(
                    answered + .milliseconds(Int64(clamping: view.expiresInMilliseconds)),
                    LeaseLimits.relianceEnd(sent: answered, ttl: ttl))
                show(
                    ElectionView(
                        holder: holder.info["name"] ?? holder.id, isSelf: false, token: view.token, deadline: deadline))
            } else {
                show(nil)
            }
            guard waitLeft > .zero else {
                onTaken?(view.holder.map { $0.info["name"] ?? $0.id })
                return
            }
            // If the cluster answered at once instead of waiting, pause before the next request.
            let asked = answered - sent
            if asked < ttl / 6 {
                timer.start(after: min(ttl / 6, .seconds(1), waitLeft)) { [weak self] in self?.stand() }
            } else {
                stand()
            }
        case .success(.refused(let code, let message)): unreachable(CoterieError(code, message))
        case .success(let other): unreachable(CoterieError(.failed, "unexpected answer to an acquire: \(other)"))
        case .failure(let error): unreachable(error)
        }
    }

    private func reached() {
        if outage.end() { report("elector: the cluster answers again") }
        backOff.reset()
        refusedSince = nil
    }

    /// Calls `onRefused` and returns true if the cluster permanently denies this program access. Inside a pod, the
    /// denial must last 10 s to count as permanent, because a node briefly denies its pods access while it replays its
    /// Raft log.
    private func endsCampaign(_ error: CoterieError) -> Bool {
        guard error.code == .notAllowed, let onRefused else { return false }
        let since = refusedSince ?? loop.now
        refusedSince = since
        guard identity.holder == nil || loop.now - since >= .seconds(10) else { return false }
        self.onRefused = nil
        onRefused(error)
        return true
    }

    private func unreachable(_ error: CoterieError) {
        if endsCampaign(error) { return }
        if outage.add(error, now: loop.now) { report("elector: \(error); tried again") }
        timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.stand() }
    }

    // MARK: - Leading

    private func renewLater(_ delay: TimeSpan) { timer.start(after: delay) { [weak self] in self?.renew() } }

    /// Sends a renewal even if an earlier one has no answer yet: one lost request must not cost the lease.
    private func renew() {
        guard case .leading(let token) = state else { return }
        renewLater(LeaseLimits.renewalInterval(ttl: ttl) / (outstanding > 0 ? 2 : 1))
        let sent = loop.now
        // Forget renewals that have had no answer for two TTLs.
        if outstanding > 0 && sent - outstandingSince > ttl * 2 { outstanding = 0 }
        guard outstanding < 4 else { return }
        if outstanding == 0 { outstandingSince = sent }
        outstanding += 1
        let era = era
        service.lease(.renew(key: key, token: token), wait: nil) { [weak self] result in
            guard let self, era == self.era else { return }
            outstanding = max(outstanding - 1, 0)
            renewed(result, sent: sent, token: token)
        }
    }

    private func renewed(_ result: Result<LeaseResult, CoterieError>, sent: MonotonicTime, token: UInt64) {
        switch result {
        case .success(.renewed), .success(.granted):
            reached()
            let deadline = LeaseLimits.relianceEnd(sent: sent, ttl: ttl)
            // Answers may arrive out of order.
            guard deadline > current?.deadline ?? .zero else { return }
            show(ElectionView(holder: identity.name, isSelf: true, token: token, deadline: deadline))
        case .success(.lost):
            report("elector: the lease with token \(token) is lost")
            let wasLeading = current?.isSelf ?? false
            enter(.campaigning)
            show(nil)
            if wasLeading { onTermOver?() }
            guard hasWorkStopped() else { return newCampaign() }
            // If this request fails, the lease expires. The pause lets a waiting candidate go first.
            service.lease(.release(key: key, token: token), wait: nil) { _ in }
            timer.start(after: min(ttl / 2, .seconds(1))) { [weak self] in self?.newCampaign() }
        case .success(.refused(let code, let message)): failed(CoterieError(code, message))
        case .success(let other): failed(CoterieError(.failed, "unexpected answer to a renewal: \(other)"))
        case .failure(let error): failed(error)
        }
    }

    private func failed(_ error: CoterieError) {
        if endsCampaign(error) { return }
        if outage.add(error, now: loop.now) { report("elector: cannot renew: \(error); tried again") }
        renewLater(backOff.next(using: &generator))
    }

    private func show(_ view: ElectionView?) {
        current = view
        if let view, view.isSelf {
            expiry.start(atLeaseEnd: view.deadline) { [weak self] in self?.expired() }
        } else {
            expiry.stop()
        }
        onChange?()
    }

    /// No renewal was answered in time. The lease may still be ours, so renewals go on; if one succeeds, the term
    /// continues with the same token.
    private func expired() {
        guard let view = current, view.isSelf, loop.now >= view.deadline else { return }
        report("elector: leadership is unconfirmed: no renewal was answered in time")
        current = nil
        onChange?()
        onTermOver?()
    }
}
