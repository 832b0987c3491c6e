// Decides when one attempt stores its checkpoint, and what it reports. One step is under way at a time.
//
//     opening ──▶ idle ──▶ announcing ──▶ uploading ──▶ committing ──▶ idle
//                  └──▶ reporting ──▶ idle
//
// An attempt that will probably be brief may start without its opening, and then reports only if it turns out to last.
//
// The driver calls ``nextStep(now:)`` after each input, and several times a second.
import Model
import ScatterJobs

public struct CheckpointMachine: Sendable {
    public enum Step: Equatable, Sendable {
        /// Answered by ``CheckpointMachine/answered(_:now:)``.
        case send(CheckpointReport)
        /// Store the newest file, for as long as ``CheckpointMachine/wantsUpload``. Answered by
        /// ``CheckpointMachine/uploaded(_:now:)``.
        case upload(CheckpointMark)
        /// The shard has gone on without this attempt.
        case stopCommand
    }

    public enum Upload: Equatable, Sendable {
        case stored(StoredCheckpoint)
        /// The file was written to meanwhile, or is no longer wanted.
        case abandoned
        case failed(String)
    }

    private enum Stage: Equatable {
        case opening, idle, reporting, announcing, announced, uploading, committing, over
        case uploaded(StoredCheckpoint)
    }

    /// In units of `pace`: the age before which an attempt is not worth storing, the longest pause between two uploads,
    /// and the pause after a report that got no answer.
    private static let pauses: (first: Int, longest: Int, unanswered: Int) = (3, 30, 5)
    /// The pause between two uploads is this part of the attempt's age, so a short shard risks little of its work.
    private static let agePart: Int = 10
    /// An attempt is brief for this part of `pace`. That is also the most work for which no successor or client may wait.
    private static let briefPart: Int = 4
    /// How long an attempt may run without making the file, before it is told so. Its name may be mistyped.
    private static let absenceWarningDelay: TimeSpan = .seconds(60)

    private let pace: TimeSpan
    private var stage: Stage = .opening
    /// The last report that was sent, with what the next one will add.
    private var report: CheckpointReport = CheckpointReport()
    private var attempt: AttemptID
    private var fencedAttempt: UInt64?
    private var beganAt: MonotonicTime = .zero
    private var uploadAt: MonotonicTime = .zero
    private var reportAt: MonotonicTime = .zero
    private var warnings: [String] = []
    private var hasNewFile: Bool = false
    /// Whether the shard has ever made the file, even in a way that does not count.
    private var hasSeenFile: Bool = false
    /// Whether ``CheckpointReport/problem`` says that it has not.
    private var reportsAbsence: Bool = false
    private var owesReport: Bool = false
    private var mayHaveStored: Bool = false
    private var isOutdated: Bool = false
    private var isHurried: Bool = false
    private var hasEnded: Bool = false
    /// Whether the present or last upload began after the command's end. It gets no second try.
    private var isLastUpload: Bool = false
    /// Whether the attempt continues from a version that ``StoredCheckpoint/followsOutput``.
    public private(set) var isShortened: Bool = false
    /// The version that was stored when the attempt began.
    private var basis: StoredCheckpoint?
    private var commitsNewContent: Bool = false
    /// Whether the attempt has committed content that its shard did not have before.
    public private(set) var hasStoredNewContent: Bool = false

    /// - Parameter pace: a second, except in simulations.
    public init(shard: Int, run: Int, attempt: AttemptID, pod: String, pace: TimeSpan = .seconds(1)) {
        self.pace = pace
        self.attempt = attempt
        (report.shard, report.version.run, report.pod) = (shard, run, pod)
    }

    /// Whether nothing is left to do after the command's end.
    public var isDone: Bool {
        stage == .over
            || hasEnded && stage == .idle
                && (isFenced || !hasNewFile && !owesReport && !isOutdated && report.pod.isEmpty)
    }

    /// After the command's end, a newer file has the remaining time to itself.
    public var wantsUpload: Bool { stage == .uploading && !(hasEnded && hasNewFile) }
    /// See ``StoredCheckpoint/followsOutput``.
    public var followsOutput: Bool { report.followsOutput }
    private var isFenced: Bool { fencedAttempt == attempt.number }
    private var hasReported: Bool { report.version.serial > 0 }

    /// Whether the command has run for too short a time to be worth a commit.
    public func isBrief(now: MonotonicTime) -> Bool { now - beganAt < pace / CheckpointMachine.briefPart }

    // MARK: - Before the command starts

    /// Whether the command may start from nothing, and without ``opening(problem:)``. If another attempt stores a version
    /// before this one has reported, the record refuses this one as outdated, so each version still continues the stored one.
    /// - Parameters:
    ///   - isKnown: whether the job's record has an entry for the shard, from a report or an adopted checkpoint.
    ///   - followsBriefSuccess: whether the leaf's last attempt has succeeded while it ``isBrief(now:)``.
    public func skipsOpening(isKnown: Bool, followsBriefSuccess: Bool) -> Bool {
        !isKnown && followsBriefSuccess && !hasReported
    }

    /// The report that shuts out earlier attempts. Once it is accepted, the stored version is the one to restore.
    public mutating func opening(problem: String = "") -> CheckpointReport {
        precondition(stage == .opening || stage == .over, "an attempt opens before its command starts")
        report.origin = attempt.number
        report.problem = problem
        return nextReport()
    }

    /// - Parameter isRestored: false if the stored version is lost, so that the command starts without it.
    public mutating func began(from stored: StoredCheckpoint?, isRestored: Bool = true, now: MonotonicTime) {
        guard stage == .opening else { return }
        (stage, basis) = (.idle, stored)
        if !hasReported { report.origin = attempt.number }
        report.basis = stored?.version ?? CheckpointVersion.absent
        isShortened = isRestored && stored?.followsOutput == true
        report.followsOutput = isShortened
        if !report.problem.isEmpty { (report.problem, owesReport) = ("", true) }
        (beganAt, hasSeenFile) = (now, stored != nil)
        uploadAt = now + pace * CheckpointMachine.pauses.first
    }

    // MARK: - Inputs

    /// A root has given the attempt a new id. Announcing it shuts out the attempts that this root has ended for it.
    public mutating func adopted(as id: AttemptID) {
        guard id > attempt else { return }
        attempt = id
        if stage != .opening { owesReport = true }
    }

    /// A new version is in place.
    public mutating func renamed() {
        hasNewFile = true
        sawFile()
    }

    /// The command has put something at the file's place.
    public mutating func sawFile() {
        hasSeenFile = true
        withdrawAbsence()
    }

    /// Reports a problem while a slow attempt has not made the file. Call this regularly.
    public mutating func noteAbsence(of path: String, now: MonotonicTime) {
        guard !hasSeenFile, !reportsAbsence, !hasEnded, now - beganAt >= CheckpointMachine.absenceWarningDelay else {
            return
        }
        report.problem =
            "has not made its checkpoint \(path) yet, and would start over: \(CheckpointMachine.absenceAdvice)"
        (reportsAbsence, owesReport) = (true, true)
    }

    /// The lasting warning for a slow attempt that has ended without ever making the file. One that has succeeded has lost
    /// nothing, so it must have been slower.
    public func warningOfAbsence(of path: String, hasResult: Bool, now: MonotonicTime) -> String? {
        guard !hasSeenFile, now - beganAt >= (hasResult ? CheckpointMachine.absenceWarningDelay : SlowAttempt.threshold)
        else {
            return nil
        }
        return "has ended an attempt without ever making its checkpoint \(path): \(CheckpointMachine.absenceAdvice)"
    }

    private static let absenceAdvice: String = "check that the program saves under that name, in its working directory"

    private mutating func withdrawAbsence() {
        guard reportsAbsence else { return }
        (report.problem, reportsAbsence, owesReport) = ("", false, true)
    }

    /// The command has written output or returned files. A buffer may have delayed them, so they count also against a
    /// version that is stored already.
    public mutating func wroteOutput() {
        guard !report.followsOutput else { return }
        report.followsOutput = true
        if mayHaveStored { owesReport = true }
    }

    /// See ``CheckpointReport/warning``.
    public mutating func warn(_ text: String) {
        warnings.append(text)
        owesReport = true
    }

    /// The command is being stopped, so each new version is stored at once.
    public mutating func hurry() { isHurried = true }

    /// The command has ended without a result, or with one, which makes its checkpoint useless.
    public mutating func ended(hasResult: Bool) {
        (hasEnded, isHurried) = (true, true)
        withdrawAbsence()
        guard hasResult else { return }
        // A step under way is left behind. Only a warning is still worth a report.
        (hasNewFile, owesReport, isLastUpload) = (false, !warnings.isEmpty, true)
        if warnings.isEmpty { stage = .over }
    }

    /// Another attempt has taken this one's place, or the leaf exits.
    public mutating func abandon() { stage = .over }

    public mutating func nextStep(now: MonotonicTime) -> Step? {
        if stage == .idle, !hasReported, isHurried || !isBrief(now: now) { owesReport = true }
        switch stage {
        case .idle where isOutdated:
            stage = .over
            return hasEnded ? nil : .stopCommand
        case .idle where isFenced: return nil
        case .idle where hasNewFile && (hasEnded || now >= (isHurried ? reportAt : uploadAt)):
            (stage, isLastUpload) = (.announcing, hasEnded)
            let longest: TimeSpan = pace * CheckpointMachine.pauses.longest
            uploadAt = now + min(max((now - beganAt) / CheckpointMachine.agePart, pace), longest)
            return .send(nextReport())
        case .idle where hasEnded ? owesReport || !report.pod.isEmpty : owesReport && now >= reportAt:
            stage = .reporting
            if hasEnded { report.pod = "" }
            return .send(nextReport())
        case .announced:
            (stage, hasNewFile) = (.uploading, false)
            return .upload(CheckpointMark(shard: report.shard, version: report.version))
        case .uploaded(let file):
            (stage, mayHaveStored, report.problem) = (.committing, true, "")
            commitsNewContent = file.isNew(after: basis)
            var commit: CheckpointReport = report
            commit.file = file
            return .send(commit)
        case .opening, .idle, .reporting, .announcing, .uploading, .committing, .over: return nil
        }
    }

    /// Returns whether a version has been committed.
    @discardableResult
    public mutating func answered(_ answer: CheckpointReport.Answer, now: MonotonicTime) -> Bool {
        let sent: Stage = stage
        guard sent != .over else { return false }
        precondition([.reporting, .announcing, .committing].contains(sent), "only a report has an answer")
        stage = .idle
        switch answer {
        case .accepted:
            if sent == .announcing, hasNewFile { stage = .announced }
            if !report.warning.isEmpty { warnings.removeAll { [text = report.warning] in $0 == text } }
            if !warnings.isEmpty { owesReport = true }
            if sent == .committing, commitsNewContent { hasStoredNewContent = true }
            return sent == .committing
        case .fenced:
            fencedAttempt = report.version.attempt
            if sent == .committing { hasNewFile = true }
            owesReport = true
        case .outdated: isOutdated = true
        case .failed:
            if sent != .reporting { hasNewFile = !isLastUpload }
            owesReport = !hasEnded
            if hasEnded, !hasNewFile { report.pod = "" }
            pause(for: CheckpointMachine.pauses.unanswered, now: now)
        }
        return false
    }

    public mutating func uploaded(_ upload: Upload, now: MonotonicTime) {
        guard stage != .over else { return }
        precondition(stage == .uploading, "only an upload has this answer")
        switch upload {
        case .stored(let file): return stage = .uploaded(file)
        case .abandoned: break
        case .failed(let why):
            report.problem = "is unprotected, because its newest checkpoint could not be stored: \(why)"
            hasNewFile = hasNewFile || !isLastUpload
            uploadAt = now + pace * CheckpointMachine.pauses.longest
            isHurried = hasEnded
        }
        // The next report lets the nodes remove what was uploaded.
        (stage, owesReport) = (.idle, true)
    }

    private mutating func pause(for units: Int, now: MonotonicTime) {
        reportAt = now + pace * units
        uploadAt = max(uploadAt, reportAt)
    }

    private mutating func nextReport() -> CheckpointReport {
        report.version.attempt = attempt.number
        report.version.serial += 1
        report.warning = warnings.first ?? ""
        owesReport = false
        return report
    }
}
