// The one rule by which a pod counts for its rollout: it has been ready, without a restart, for its time, and its queue
// jobs do not fail where those of the old pods succeed. A new pod that crashes after it has counted is held back while old
// pods remain: it may have been idle until it inherited their clients, and is idle again after its restart.
import Model

/// What the leader has seen of one pod of a workload.
struct PodWatch: Sendable {
    /// The least time that a pod must be ready. Otherwise a program that fails right after its start would count.
    static let steadyTime: TimeSpan = .seconds(1)
    /// The least time after an in-place update of a sidecar that is ready merely because it runs.
    private static let uncheckedTime: TimeSpan = .seconds(5)
    /// What draining and killing add to a pod's grace period.
    private static let stopMargin: TimeSpan = .seconds(15)
    /// How long a pod is held back after its first such crash, which may have had a passing cause. The second is final.
    private static let relapseTime: TimeSpan = .seconds(600)
    /// A pod that finishes its jobs within this time is not worth a substitute.
    private static let shortFinish: TimeSpan = .seconds(3)

    private(set) var counts: Bool = false
    /// Whether the pod has counted since it got its present containers.
    private(set) var hasCounted: Bool = false
    /// Whether the last observation has found a restart that no update explains.
    private(set) var hasJustCrashed: Bool = false
    /// What is wrong with the pod while it does not count, and since when something is.
    private(set) var fault: (what: PodFault, since: MonotonicTime)?
    /// Whether the pod's old containers may still be using their grace period.
    private(set) var isStopping: Bool = false
    /// Whether the pod is being replaced, and has been finishing its queue jobs for long.
    private(set) var isLingering: Bool = false
    /// Whether the pod had the template in force at the last observation.
    private(set) var isCurrent: Bool = false
    /// The pod did not work when the present change began, so nothing is gained by keeping it.
    var isSpent: Bool = false

    /// Whether the pod has crashed since it got its present containers.
    private var hasCrashed: Bool
    /// Set by a crash after the pod had counted.
    private var heldBackUntil: MonotonicTime?
    private var soundSince: MonotonicTime?
    private var restarts: Int = 0
    private var updates: Int = 0
    /// Each container's number of in-place updates when the pod last counted.
    private var countedUpdates: [String: Int] = [:]
    private var lastUpdate: UInt64?
    private var stopBegan: MonotonicTime?

    /// - Parameter isTrusted: whether the pod counts at once if it is ready, because an earlier leader has watched it.
    init(_ pod: PodRecord, isTrusted: Bool) {
        (restarts, updates) = pod.restartsAndUpdates
        counts = isTrusted && pod.isUp
        hasCounted = counts
        hasCrashed = updates == 0
    }

    /// - Parameters:
    ///   - trialTime: how long the pod must work if it is new.
    ///   - guardsOldPods: whether there are sound old pods that only a crash-free new pod may replace.
    mutating func observe(
        _ pod: PodRecord, of workload: WorkloadRecord, trialTime: TimeSpan = .zero, guardsOldPods: Bool = false,
        now: MonotonicTime
    ) {
        let present: (restarts: Int, updates: Int) = pod.restartsAndUpdates
        if let update = pod.pendingUpdate, update != lastUpdate {
            (lastUpdate, stopBegan, fault, hasCounted, isSpent) = (update, now, nil, false, false)
            (hasCrashed, heldBackUntil) = (false, nil)
        }
        if present.updates != updates { stopBegan = nil }
        if pod.deleting, stopBegan == nil { stopBegan = now }
        isCurrent = !workload.isOutdated(pod)
        let stopTime: TimeSpan? =
            (pod.deleting || pod.pendingUpdate != nil) && !pod.status.phase.isTerminal
            ? stopBegan.map { now - $0 } : nil
        isStopping =
            stopTime.map { pod.isFinishingJobs || $0 < pod.spec.terminationGracePeriod + PodWatch.stopMargin } == true
        isLingering = pod.isFinishingJobs && !(isCurrent && pod.deleting) && stopTime ?? .zero >= PodWatch.shortFinish
        hasJustCrashed = present.restarts - present.updates > restarts - updates
        hasCrashed = hasCrashed || hasJustCrashed
        if !guardsOldPods || !isCurrent {
            heldBackUntil = nil
        } else if hasJustCrashed, hasCounted {
            heldBackUntil = heldBackUntil == nil ? now + PodWatch.relapseTime : .distantFuture
        }
        let hasRelapsed: Bool = heldBackUntil.map { now < $0 } ?? false
        // The jobs of a pod or a template that has proved itself say more about the queue's input than about the pod.
        let isOnTrial: Bool = isCurrent ? workload.history.open != nil && !workload.history.isReturn : !hasCounted
        let failsJobs: Bool = isOnTrial && pod.failsAllJobs
        // A pod that crashes late is ready most of the time. Its node says when it has recovered.
        let isLooping: Bool =
            isCurrent && hasCrashed && workload.isJudged && workload.history.open != nil && pod.isInCrashLoop
        let isSound: Bool =
            pod.isUp && !failsJobs && !(isOnTrial && isCurrent && pod.lacksRecentSuccess) && !hasRelapsed && !isLooping
        if !isSound || present.restarts != restarts { (soundSince, counts) = (nil, false) }
        (restarts, updates) = present
        if isSound, !counts {
            let since: MonotonicTime = soundSince ?? now
            soundSince = since
            counts = now - since >= max(requiredTime(of: pod, workload), isCurrent ? trialTime : .zero)
        }
        guard counts else {
            // The containers of an earlier template say nothing about the update that is to replace them.
            let found: PodFault? = PodFault(pod, hasCrashed: hasCrashed, hasRelapsed: hasRelapsed, failsJobs: failsJobs)
            fault = isStopping ? nil : found.map { ($0, fault?.since ?? now) }
            return
        }
        (hasCounted, fault) = (true, nil)
        if updates > 0 { countedUpdates = Dictionary(pod.status.containers.map { ($0.name, $0.updateCount) }) { $1 } }
    }

    private func requiredTime(of pod: PodRecord, _ workload: WorkloadRecord) -> TimeSpan {
        let replaced: [String] = pod.status.containers.filter { $0.updateCount > countedUpdates[$0.name] ?? 0 }
            .map(\.name)
        let isUnchecked: Bool = pod.spec.hasUncheckedSidecar(among: Set(replaced))
        return max(workload.minReadyTime, isUnchecked ? PodWatch.uncheckedTime : PodWatch.steadyTime)
    }
}

/// Why a pod does not work, as far as its status shows that.
struct PodFault: Sendable {
    /// Never quotes the pod's output.
    let text: String
    /// How long the fault must last before it stalls a rollout, because a sound pod may have it for a while.
    let minimumDuration: TimeSpan
    /// Whether the pod's program is failing at this moment, as opposed to waiting for something.
    let isFailing: Bool

    private init(_ text: String, minimumDuration: TimeSpan = .zero, isFailing: Bool = false) {
        (self.text, self.minimumDuration, self.isFailing) = (text, minimumDuration, isFailing)
    }

    /// - Parameter hasCrashed: false if the pod's notices of crashes are about containers that an update has replaced.
    init?(_ pod: PodRecord, hasCrashed: Bool, hasRelapsed: Bool, failsJobs: Bool) {
        let status: PodStatus = pod.status
        let notices: [ContainerNotice] = status.recordedFindings.notices
        func isNoted(_ container: ContainerStatus, _ kinds: ContainerNotice.Kind...) -> Bool {
            notices.contains { $0.container == container.name && kinds.contains($0.kind) }
        }
        if status.phase.isTerminal {
            self.init("\(pod.name) has ended" + (status.reason.isEmpty ? "" : " (\(status.reason))"), isFailing: true)
        } else if let container = status.containers.first(where: {
            $0.isBackingOff || hasCrashed && isNoted($0, .crashLoop, .outOfMemory)
        }) {
            let how: String =
                container.lastExit.map {
                    $0.reason == "OOMKilled" ? "runs out of memory" : "keeps exiting with \($0.code)"
                }
                ?? "keeps exiting"
            self.init("the container \(container.name) of \(pod.name) \(how)", isFailing: container.isBackingOff)
        } else if hasRelapsed {
            self.init("\(pod.name) crashed after it had counted; delete that pod to try again", isFailing: true)
        } else if failsJobs {
            self.init("all jobs of \(pod.name) fail", minimumDuration: .seconds(8), isFailing: true)
        } else if !pod.isStandby, let container = status.containers.first(where: { isNoted($0, .readinessProbe) }) {
            self.init(
                "the container \(container.name) of \(pod.name) fails its readiness probe",
                minimumDuration: .seconds(20))
        } else if PodStatus.imageFailureReasons.contains(status.reason) {
            self.init("\(pod.name) cannot get its image", minimumDuration: .seconds(20))
        } else if pod.isUnbound, !pod.pendingReasons.isEmpty {
            self.init("\(pod.name) fits on no node", minimumDuration: .seconds(20))
        } else {
            return nil
        }
    }
}

extension ContainerStatus {
    package var isBackingOff: Bool { state == .waiting(reason: "CrashLoopBackOff") }
}

extension PodRecord {
    /// Whether the pod is ready, or would be if it led its election.
    var isUp: Bool { isReady || isStandby }

    fileprivate var isInCrashLoop: Bool { status.recordedFindings.notices.contains { $0.kind == .crashLoop } }

    /// Nodes report this only for a new pod that they can compare with old ones.
    package var failsAllJobs: Bool { status.recordedFindings.notices.contains { $0.kind == .failingJobs } }

    var lacksRecentSuccess: Bool { status.recordedFindings.notices.contains { $0.kind == .noRecentSuccess } }

    fileprivate var restartsAndUpdates: (restarts: Int, updates: Int) {
        status.containers.reduce((0, 0)) { ($0.0 + $1.restartCount, $0.1 + $1.updateCount) }
    }
}
