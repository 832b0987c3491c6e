// Carries the status reports of pods from their node to the log.
import Model
import Scheduling

/// The reports about this node's pods that have not reached the log yet. Only one command with reports is in flight at
/// a time: commands that are sent again, to another leader for example, can overtake each other, and the cluster would
/// take an earlier status for the newest.
struct PodReportQueue: Sendable {
    /// One run of a pod.
    private struct Run: Hashable {
        let uid: UInt64
        let generation: UInt64

        init(_ report: PodReport) { (uid, generation) = (report.uid, report.generation) }
    }

    private var waiting: [PodReport] = []
    private var places: [Run: Int] = [:]
    private var isSending = false
    private var dueAt = MonotonicTime.distantFuture

    /// The time at which ``next(now:)`` has reports to send.
    var nextDeadline: MonotonicTime { isSending ? .distantFuture : dueAt }

    /// How long a report about a pod of a scatter job is delayed, so that it can be batched with other reports. The
    /// pods of a short job then cost each node one log entry. Failures are reported at once.
    static func delay(of report: PodReport, jobPod: PodRecord) -> TimeSpan {
        if report.gone { return .milliseconds(20) }
        guard jobPod.deleting || report.status.phase != .failed && report.status.message.isEmpty else { return .zero }
        // A leaf in a shared directory gets its lease, and so its first shard, only once it is reported as running.
        if jobPod.spec.sharesDirectory, !jobPod.deleting, report.status.phase == .running { return .milliseconds(50) }
        return .milliseconds(report.status.phase == .succeeded && !jobPod.deleting ? 100 : 300)
    }

    /// Queues a report. It replaces a waiting report about the same run of the same pod.
    mutating func add(_ report: PodReport, dueAt due: MonotonicTime) {
        dueAt = min(dueAt, due)
        if let place = places.updateValue(places[Run(report)] ?? waiting.count, forKey: Run(report)) {
            waiting[place] = report
        } else {
            waiting.append(report)
        }
    }

    /// The reports for the next command; nil while none is due, or the previous command is in flight. Call ``done()``
    /// when the command has been answered.
    mutating func next(now: MonotonicTime) -> [PodReport]? {
        guard !isSending, !waiting.isEmpty, now >= dueAt else { return nil }
        isSending = true
        defer { (waiting, places, dueAt) = ([], [:], .distantFuture) }
        return waiting
    }

    mutating func done() { isSending = false }
}
