// The node's part in the rule that every job moves or says why it waits: it watches its own roots and leaves, and all jobs.
import Membership
import Model
import ScatterJobs
import Scheduling

extension NodeCore {
    /// A root is replaced sooner once its job's deadline has passed, so that the next one ends the job.
    package var silenceRules: SilenceRules {
        var limits: [String: TimeSpan] = [:]
        var sharing: [String: ScatterJob] = [:]
        for pod in state.scatter.running.isEmpty ? [] : state.scheduling.pods(on: options.id) {
            guard let job = scatterJob(ofPod: pod.name), job.createdAtLevel >= FeatureLevel.heartbeats else { continue }
            let isLate: Bool = pod.name == ScatterPods.rootName(job.id) && job.isOverdue(at: presentLogTime)
            limits[pod.name] = isLate ? .zero : options.silentNodeGrace
            if job.spec.here != nil { sharing[job.id] = job }
        }
        let isReached: Bool = leaderSince != nil && !state.scheduling.has(.unreached, options.id)
        var rules = SilenceRules(limits: limits, isHealthy: isReached && ownAilment == nil && !isReplaying)
        for job in sharing.values {
            let leases = LeafLeases(
                of: job, pods: state.scheduling.pods(ownedBy: .gather(job.id)), nodes: scatterNodes.map(\.view),
                grace: options.silentNodeGrace, name: membership.displayName)
            rules.leased.formUnion(leases.leaves.filter(\.value.isMovable).keys)
        }
        return rules
    }

    mutating func watchJobs() {
        guard !isReplaying else { return }
        let logTime: UInt64? = leaderSince == nil ? nil : presentLogTime
        let ends: [ScatterJobCommand] = jobWatch.review(
            state.scatter, state.scheduling,
            isPresent: { [membership] in membership.member($0)?.state.isPresent == true },
            logTime: logTime, now: now)
        guard isCurrentLeader else { return }
        for command in ends { submit(.scatter(command)) }
    }
}
