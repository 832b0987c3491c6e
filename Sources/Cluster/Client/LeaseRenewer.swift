// The holder's side of a lease or a job reservation: renewals, and the deadline until which the holder may work.
import EventLoop
import Leases
import Model
import Queues

/// Renews one lease until it is lost or closed. The deadline counts from the time at which the last successful request
/// was sent, so a slow answer or a frozen process can only shorten it.
package final class LeaseRenewer {
    package enum Answer {
        case renewed, lost, unknown

        /// Converts the queue's answer to `touch`, the command that renews a job's reservation.
        package init(touch result: QueueResult?) {
            switch result {
            case .done: self = .renewed
            case .leaseExpired, .notFound: self = .lost
            default: self = .unknown
            }
        }
    }

    package enum Event {
        case extended
        /// The deadline has passed. Renewals continue, and may still extend it.
        case expired
        /// The cluster refused the renewal, because this holder no longer has the lease. No event follows.
        case lost
    }

    package typealias Request = (@escaping (Answer) -> Void) -> Void

    package let ttl: TimeSpan
    package private(set) var deadline: MonotonicTime
    private let loop: EventLoop
    private let request: Request
    private let firstRenewal: MonotonicTime
    private let renewal: LoopTimer
    private let expiry: LoopTimer
    private var onEvent: ((Event) -> Void)?

    /// `sent` is the time of the request that obtained the lease. `request` sends one renewal.
    package init(loop: EventLoop, ttl: TimeSpan, sent: MonotonicTime, request: @escaping Request) {
        self.loop = loop
        self.ttl = ttl
        self.request = request
        deadline = LeaseLimits.relianceEnd(sent: sent, ttl: ttl)
        firstRenewal = sent + LeaseLimits.renewalInterval(ttl: ttl)
        renewal = LoopTimer(loop: loop)
        expiry = LoopTimer(loop: loop)
    }

    package func start(_ onEvent: @escaping (Event) -> Void) {
        self.onEvent = onEvent
        watchDeadline()
        renewal.start(at: firstRenewal) { [weak self] in self?.renew() }
    }

    package func close() {
        onEvent = nil
        renewal.close()
        expiry.close()
    }

    private func renew() {
        let (sent, interval) = (loop.now, LeaseLimits.renewalInterval(ttl: ttl))
        // The next renewal does not wait for this answer: a lost request must not cost the lease.
        renewal.start(after: interval) { [weak self] in self?.renew() }
        request { [weak self] answer in
            guard let self, let onEvent else { return }
            switch answer {
            case .renewed:
                deadline = max(deadline, LeaseLimits.relianceEnd(sent: sent, ttl: ttl))
                watchDeadline()
                onEvent(.extended)
            case .lost:
                close()
                onEvent(.lost)
            case .unknown:
                guard loop.now - sent < interval / 2 else { return }
                renewal.start(after: interval / 4) { [weak self] in self?.renew() }
            }
        }
    }

    private func watchDeadline() { expiry.start(atLeaseEnd: deadline) { [weak self] in self?.onEvent?(.expired) } }
}

extension LoopTimer {
    /// Like `start(at:)`, but also fires promptly if the deadline passes while the host is suspended. libuv's timers do
    /// not count that time, so this one checks the clock four times a second.
    package func start(atLeaseEnd deadline: MonotonicTime, _ body: @escaping () -> Void) {
        start(at: min(deadline, EventLoop.clock() + .milliseconds(250))) { [weak self] in
            if EventLoop.clock() >= deadline { body() } else { self?.start(atLeaseEnd: deadline, body) }
        }
    }
}
