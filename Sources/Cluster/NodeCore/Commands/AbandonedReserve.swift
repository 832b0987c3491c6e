import Model
import Protocol
import Queues

/// A reserve that got jobs after its client had gone, so that the leader releases them.
///
/// The client may only have moved to another node, and repeat the reserve there. The stored reply then names jobs that
/// other workers may have. So the leader releases the jobs in a session whose id follows from that reply. Any leader
/// that finds this session knows that the reply is void, and reserves again in the same session, at most once. If the
/// leader loses office before the release is committed, the jobs stay reserved until their time to run ends.
public struct AbandonedReserve: Sendable {
    /// The releases have the sequences from 1, and the new reserve comes after all of them.
    public static let retrySequence: UInt64 = 1 << 32

    public let session: SessionID
    private let jobs: [ReservedJob]

    /// Nil unless the reply has jobs.
    public init?(session: SessionID, reply: StateResult) {
        guard case .queue(.reserved(let jobs)) = reply, let first = jobs.first else { return nil }
        var mixer = SeededGenerator(seed: session.high ^ first.lease)
        self.session = SessionID(high: mixer.next(), low: session.low ^ first.id)
        self.jobs = jobs
    }

    var firstRelease: CommandIdentity { CommandIdentity(session: session, sequence: 1) }

    var releases: [ClientCommand] {
        zip(firstRelease.sequence..., jobs).map { sequence, job in
            ClientCommand(session: session, sequence: sequence, firstOutstanding: 1, command: job.release)
        }
    }

    func retry(of reserve: ClientCommand) -> ClientCommand {
        ClientCommand(
            session: session, sequence: AbandonedReserve.retrySequence, firstOutstanding: 1, wait: reserve.wait,
            command: reserve.command)
    }
}

extension ReservedJob {
    /// The command that makes this job ready again, because no worker has received it.
    var release: StateCommand { .queue(.giveBack(id: id, lease: lease, delayMilliseconds: 0)) }
}
