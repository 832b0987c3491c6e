// Renews the reservation of a job, and decides when the job's command may run. The reservation lasts for the job's time
// to run (ttr). If renewals fail, the command is stopped on the same schedule as in `coterie elect`:
//
//     last confirmed request ──── 3/4 ttr ──── 7/8 ttr ──── 15/16 ttr ───────────── ttr
//                                 SIGTERM      SIGKILL      the guard's SIGKILL     another worker may get the job
import PatternKit
import Client
import EventLoop
import Model
import Queues

final class ReservationRenewer {
    enum Order {
        /// The command may start or continue. Unless a later `run` extends the time, the guard (a watchdog process)
        /// must kill the command within `guardWindow`.
        case run(guardWindow: ClosedRange<MonotonicTime>)
        case terminate
        case kill
        /// The queue has refused a renewal, because the reservation no longer exists.
        case lost
    }

    private let loop: EventLoop
    private let renewer: LeaseRenewer
    private let warning: LoopTimer

    /// `asked` is the time at which the reserve request was sent.
    init(loop: EventLoop, service: any QueueService, job: ReservedJob, asked: MonotonicTime) {
        self.loop = loop
        warning = LoopTimer(loop: loop)
        let touch = QueueCommand.touch(id: job.id, lease: job.lease)
        let ttr = TimeSpan.milliseconds(Int64(min(job.ttrMilliseconds, QueueLimits.milliseconds)))
        renewer = LeaseRenewer(loop: loop, ttl: ttr, sent: asked) { done in
            service.queue(touch, wait: nil) { done(LeaseRenewer.Answer(touch: try? $0.get())) }
        }
    }

    func start(_ obey: @escaping (Order) -> Void) {
        renewer.start { [weak self] event in
            switch event {
            case .extended: self?.permit(obey)
            case .expired: obey(.kill)
            case .lost: obey(.lost)
            }
        }
        // Permit the command at once only if at least half of the lease is surely left. After a long wait for a job,
        // the reservation's age is unknown, so the first renewal must confirm it.
        if renewer.deadline - loop.now >= renewer.ttl / 2 { permit(obey) }
    }

    func close() {
        renewer.close()
        warning.close()
    }

    private func permit(_ obey: @escaping (Order) -> Void) {
        let deadline = renewer.deadline
        let ttr = renewer.ttl
        guard loop.now < deadline else { return }
        warning.start(at: deadline - ttr / 8) { obey(.terminate) }
        obey(.run(guardWindow: (deadline + ttr / 32)...(deadline + ttr / 16)))
    }
}
