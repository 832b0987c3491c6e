// Decides when the command of a reserved job may run. The schedule is that of `coterie elect`:
//
//     last confirmed request ──── 3/4 ttr ──── 7/8 ttr ──── 15/16 ttr ───────────── ttr
//                                 SIGTERM      SIGKILL      the guard's SIGKILL     another worker may get the job
import PatternKit
import Client
import EventLoop
import Model
import Queues

final class ReservationKeeper {
    enum Order {
        /// The command may start or continue. The guard must kill it within the window unless another order comes.
        case run(guardWindow: ClosedRange<MonotonicTime>)
        case terminate
        case kill
        /// The queue refused the token.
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
        // After a long wait the age of the reservation is unknown, so the first renewal must confirm it.
        if renewer.deadline - loop.now >= renewer.ttl / 2 { permit(obey) }
    }

    func close() {
        renewer.close()
        warning.close()
    }

    private func permit(_ obey: @escaping (Order) -> Void) {
        let (deadline, ttr) = (renewer.deadline, renewer.ttl)
        guard loop.now < deadline else { return }
        warning.start(at: deadline - ttr / 8) { obey(.terminate) }
        obey(.run(guardWindow: (deadline + ttr / 32)...(deadline + ttr / 16)))
    }
}
