// The one rule by which a pod counts for its rollout: it has been ready, without a restart, for `minReadySeconds`, and
// not all of its queue jobs have failed. A new pod that crashes after it has counted does not count again while old pods
// remain: it may have been idle until it inherited their clients, and is idle again after its restart.
import Model

/// What the leader has seen of one pod of a workload.
struct PodWatch: Sendable {
    /// The least time that a pod must be ready. Otherwise a program that fails right after its start would count.
    static let steadyTime: TimeSpan = .seconds(1)
    /// The least time after an in-place update of a sidecar that is ready merely because it runs.
    private static let uncheckedTime: TimeSpan = .seconds(5)
    /// What draining and killing add to a pod's grace period.
    private static let stopMargin: TimeSpan = .seconds(15)

    private(set) var counts: Bool = false
    /// Whether the pod has counted since it got its present containers.
    private(set) var hasCounted: Bool = false
    /// Whether the last observation has found a restart that no update explains.
    private(set) var hasJustCrashed: Bool = false
    /// What is wrong with the pod while it does not count, and since when something is.
    private(set) var fault: (what: PodFault, since: MonotonicTime)?
    /// Whether the pod's old containers may still be using their grace period.
    private(set) var isStopping: Bool = false
    /// Whether the pod had the template in force at the last observation.
    private(set) var isCurrent: Bool = false
    /// The pod did not work when the present change began, so nothing is gained by keeping it.
    var isSpent: Bool = false

    /// Whether the pod has crashed since it got its present containers, and whether it had counted before that.
    private var hasCrashed: Bool
    private var hasRelapsed: Bool = false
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

    /// - Parameter guardsOldPods: whether there are sound old pods that only a crash-free new pod may replace.
    mutating func observe(
        _ pod: PodRecord, of workload: WorkloadRecord, guardsOldPods: Bool = false, now: MonotonicTime
    ) {
        let present: (restarts: Int, updates: Int) = pod.restartsAndUpdates
        if let update = pod.pendingUpdate, update != lastUpdate {
            (lastUpdate, stopBegan, fault, hasCounted, isSpent) = (update, now, nil, false, false)
            (hasCrashed, hasRelapsed) = (false, false)
        }
        if present.updates != updates { stopBegan = nil }
        if pod.deleting, stopBegan == nil { stopBegan = now }
        isStopping =
            (pod.deleting || pod.pendingUpdate != nil) && !pod.status.phase.isTerminal
            && stopBegan.map { now - $0 < pod.spec.terminationGracePeriod + PodWatch.stopMargin } == true
        isCurrent = !workload.isOutdated(pod)
        hasJustCrashed = present.restarts - present.updates > restarts - updates
        hasCrashed = hasCrashed || hasJustCrashed
        hasRelapsed = guardsOldPods && isCurrent && (hasRelapsed || hasJustCrashed && hasCounted)
        // The jobs of a pod or a template that has proved itself say more about the queue's input than about the pod.
        let isOnTrial: Bool = isCurrent ? workload.history.open != nil && !workload.history.isReturn : !hasCounted
        let failsJobs: Bool = isOnTrial && pod.failsAllJobs
        let isSound: Bool = pod.isUp && !failsJobs && !hasRelapsed
        if !isSound || present.restarts != restarts { (soundSince, counts) = (nil, false) }
        (restarts, updates) = present
        if isSound, !counts {
            let since: MonotonicTime = soundSince ?? now
            soundSince = since
            counts = now - since >= requiredTime(of: pod, workload)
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

extension SchedulingMachine {
    /// Whether the pod is new in a rollout in which all jobs of a new pod have failed.
    package func sharesFailedJobs(_ pod: PodRecord) -> Bool {
        workload(of: pod).map { $0.history.open?.verdict.hasFailedJobs == true && !$0.isOutdated(pod) } ?? false
    }

    /// Whether the pod is new in an open rollout, and an old pod is ready to work in its place.
    package func hasOldSubstitute(_ pod: PodRecord) -> Bool {
        guard let workload = workload(of: pod), workload.history.open != nil, !workload.history.isReturn,
            !workload.isOutdated(pod)
        else { return false }
        return pods(ownedBy: workload.id.owner).contains { $0.isReady && !$0.deleting && workload.isOutdated($0) }
    }
}

extension ContainerStatus {
    package var isBackingOff: Bool { state == .waiting(reason: "CrashLoopBackOff") }
}

extension PodRecord {
    /// Whether the pod is ready, or would be if it led its election.
    var isUp: Bool { isReady || isStandby }

    /// Nodes report this only for workloads with `minReadySeconds`.
    package var failsAllJobs: Bool { status.recordedFindings.notices.contains { $0.kind == .failingJobs } }

    fileprivate var restartsAndUpdates: (restarts: Int, updates: Int) {
        status.containers.reduce((0, 0)) { ($0.0 + $1.restartCount, $0.1 + $1.updateCount) }
    }
}
