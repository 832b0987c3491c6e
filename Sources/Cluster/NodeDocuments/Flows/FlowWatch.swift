// The one rule for all flows: decides from the successive accounts of a flow whether it is in trouble. Silence is no
// trouble, and neither is input that is dropped on purpose.
import Model
import NodeCore
import Protocol

struct FlowWatch: Sendable {
    enum Trouble: String, Sendable {
        /// Input has had no delivery for a minute.
        case notDelivering
        /// Some input is delivered, but too much is dropped by faults.
        case losingInput
        case growingBacklog
    }

    typealias Verdict = (trouble: Trouble, since: MonotonicTime, cause: String?)

    static let limit: TimeSpan = .seconds(60)
    /// How long failures count without further input. The cause may be gone, and no delivery would show that.
    static let failureMemory: TimeSpan = .seconds(180)
    /// How long the loss of a lossless flow counts.
    static let lossMemory: TimeSpan = .seconds(3_600)
    /// Converts unread bytes into items of the backlog: the length of an ordinary log line.
    private static let itemBytes: Int = 200

    private struct Sample {
        var at: MonotonicTime
        var settled: Int
        var failed: Int
        var backlog: Int
    }

    private(set) var account: FlowAccount
    private(set) var observedAt: MonotonicTime
    /// The last three minutes and one earlier sample, oldest first.
    private var samples: [Sample] = []
    private var waitingSince: MonotonicTime?
    private var blockedSince: MonotonicTime?
    /// The failures since the last delivery.
    private var failing: (first: MonotonicTime, last: MonotonicTime, count: Int)?
    private var lastFailure: MonotonicTime?
    /// Since when failures have been too frequent, and since when the backlog has grown.
    private var losingSince: MonotonicTime?
    private var growingSince: MonotonicTime?

    init(_ first: FlowAccount, now: MonotonicTime) {
        account = FlowAccount(first.name, unit: first.unit, policy: first.policy)
        observedAt = now
        observe(first, now: now)
    }

    mutating func observe(_ new: FlowAccount, now: MonotonicTime) {
        // Counts that go back belong to a restarted container.
        guard new.settled >= account.settled, new.failed >= account.failed else {
            self = FlowWatch(new, now: now)
            return
        }
        let hasProgressed: Bool = new.delivered > account.delivered || new.filtered > account.filtered
        let failures: Int = new.failed - account.failed
        let backlog: Int = new.waiting + (new.unreadBytes + FlowWatch.itemBytes - 1) / FlowWatch.itemBytes
        if failures > 0 {
            lastFailure = now
            failing = (failing?.first ?? now, now, (failing?.count ?? 0) + failures)
        }
        if hasProgressed { failing = nil }
        waitingSince = backlog == 0 ? nil : hasProgressed ? now : waitingSince ?? now
        blockedSince = new.blocker == nil ? nil : blockedSince ?? now
        account = new
        observedAt = now
        // Bound the number of samples, however often a container reports.
        if let last = samples.last, now - last.at < .seconds(2) { return }
        samples.append(Sample(at: now, settled: new.settled, failed: new.failed, backlog: backlog))
        while samples.count > 1, now - samples[1].at >= FlowWatch.limit * 3 { samples.removeFirst() }
        losingSince = isLosing ? losingSince ?? sample(ago: .seconds(120))?.at : nil
        growingSince = isGrowing ? growingSince ?? samples[0].at : nil
    }

    /// What was wrong at the last observation.
    var verdict: Verdict? {
        if account.policy != .backlogOnly {
            if let since = blockedSince, hasLasted(since) { return (.notDelivering, since, account.blocker) }
            if let since = stalledSince { return (.notDelivering, since, account.lastError) }
            if let losingSince { return (.losingInput, losingSince, account.lastError) }
            if account.policy == .lossless, let lastFailure, observedAt - lastFailure < FlowWatch.lossMemory {
                return (.losingInput, lastFailure, account.lastError)
            }
        }
        guard let growingSince, let first = samples.first, let last = samples.last else { return nil }
        let about: String = account.unreadBytes > 0 ? "about " : ""
        return (
            .growingBacklog, growingSince,
            "\(about)\(last.backlog) \(account.unit) wait, after \(first.backlog) three minutes ago; "
                + "\(last.settled - first.settled) were finished meanwhile"
        )
    }

    private func hasLasted(_ since: MonotonicTime) -> Bool { observedAt - since >= FlowWatch.limit }

    private var stalledSince: MonotonicTime? {
        if let waitingSince, hasLasted(waitingSince) { return waitingSince }
        guard let failing, hasLasted(failing.first), observedAt - failing.last < FlowWatch.failureMemory else {
            return nil
        }
        // A short outage followed by silence proves nothing, unless the flow has never worked.
        let hasNeverWorked: Bool = account.settled == account.failed && failing.count >= 3
        return hasNeverWorked || failing.last - failing.first >= FlowWatch.limit ? failing.first : nil
    }

    private func sample(ago: TimeSpan) -> Sample? { samples.last { observedAt - $0.at >= ago } }

    /// Whether a tenth of the input has failed in each of the last four half minutes. A failover is shorter.
    private var isLosing: Bool {
        let marks: [Sample] = [120, 90, 60, 30, 0].compactMap { sample(ago: .seconds($0)) }
        return marks.count == 5
            && zip(marks, marks.dropFirst()).allSatisfy { earlier, later in
                let failures: Int = later.failed - earlier.failed
                return failures > 0 && failures * 10 >= later.settled - earlier.settled
            }
    }

    /// Whether the lowest backlog has risen over each of the last three minutes, and by more than the fluctuation of a
    /// busy flow. Comparing the lowest values ignores bursts that are worked off.
    private var isGrowing: Bool {
        guard let start = sample(ago: FlowWatch.limit * 3), let recent = sample(ago: FlowWatch.limit),
            let last = samples.last, last.backlog > recent.backlog
        else { return false }
        var lows: [Int] = [.max, .max, .max]
        for sample in samples {
            let minute: Int = min(Int((observedAt - sample.at).nanoseconds / FlowWatch.limit.nanoseconds), 2)
            lows[minute] = min(lows[minute], sample.backlog)
        }
        return lows[0] > lows[1] && lows[1] > lows[2]
            && lows[0] - lows[2] >= max(10, (last.settled - start.settled) / 10)
    }
}
