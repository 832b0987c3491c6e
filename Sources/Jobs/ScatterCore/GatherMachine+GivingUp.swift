// A job that is given up starts no more shards. Its running shards may be worth hours, so they finish first, and a retry
// of the job finds their results.
import Model

extension GatherMachine {
    /// A wait for running shards is reported once one of them has run this long.
    private static let quietWait: TimeSpan = .seconds(2)

    /// A job that was hopeless continues if one of its running shards succeeds, as it would have with shorter shards.
    var isGivingUp: Bool { endReason != nil || wasHopeless && counts.successful == 0 }

    /// Fails the job for a reason that does not harm its running shards. If none has run for a minute, little is lost and
    /// the user is probably still watching, so the job ends at once.
    mutating func giveUp(because reason: String, now: MonotonicTime) {
        guard state == .running, endReason == nil else { return }
        let hasLongWork: Bool = attempts.contains { $0.isAdopted || now - $0.started >= options.longAttempt }
        guard hasLongWork, !options.failsFast else { return abort() }
        endReason = reason
        recallAll()
    }

    /// Call when a shard has failed for good.
    mutating func considerGivingUp() {
        guard !options.failsFast else { return abort() }
        guard !wasHopeless, counts.successful == 0, counts.failed + counts.timedOut >= options.hopelessAfter else {
            return
        }
        wasHopeless = true
        recallAll()
    }

    /// The wait reason to report while the job only waits for its running shards.
    func awaitedShards(now: MonotonicTime) -> String? {
        guard isGivingUp, attempts.contains(where: { now - $0.started >= GatherMachine.quietWait }) else { return nil }
        guard let endReason else {
            return "\(options.hopelessAfter) shards have failed and none has succeeded, "
                + "so no more start unless a running one succeeds"
        }
        return "it fails once its running shards have finished: \(endReason)"
    }
}
