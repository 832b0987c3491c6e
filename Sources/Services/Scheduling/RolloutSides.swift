// Sorts the pods of an open rollout into the new ones, whose queue jobs are judged, and the old ones, with which they are
// compared. Their nodes count the jobs: see `NodeCore/JobOutcomes`.
import Model

package enum RolloutSide: Equatable, Sendable {
    /// The pod's jobs say nothing about a release.
    case uninvolved
    /// `isCompared` if new pods are judged against it.
    case old(isCompared: Bool)
    case new(Comparison)

    package struct Comparison: Equatable, Sendable {
        package var doOldJobsFail: Bool = false
        /// All jobs of another new pod have failed.
        package var inheritsFault: Bool = false
        /// An old pod is ready to work in the new one's place.
        package var hasSubstitute: Bool = true
        /// All nodes know the notice `noRecentSuccess`.
        package var hasLevel8Rules: Bool = true
    }
}

extension SchedulingMachine {
    /// The sides of a workload's pods, by their names. Those that are missing are uninvolved.
    package func rolloutSides(of workload: WorkloadRecord) -> [String: RolloutSide] {
        guard let change = workload.history.open else { return [:] }
        let all: [PodRecord] = pods(ownedBy: workload.id.owner).filter { !$0.status.phase.isTerminal }
        let outdated: Set<String> = Set(all.filter(workload.isOutdated).map(\.name))
        // The pods of an earlier bad release are no measure.
        let old: [PodRecord] = all.filter { outdated.contains($0.name) && !$0.deleting && !$0.failsAllJobs }
        let isTrial: Bool = workload.trialTime > .zero && !workload.history.isReturn && !old.isEmpty
        let failing: Int = old.count(where: \.lacksRecentSuccess)
        let new: RolloutSide = .new(
            RolloutSide.Comparison(
                doOldJobsFail: failing * 2 >= old.count, inheritsFault: change.verdict.hasFailedJobs,
                hasSubstitute: old.contains(where: \.isReady), hasLevel8Rules: workload.history.hasLevel8Rules))
        let sides: (old: RolloutSide, new: RolloutSide) = (
            .old(isCompared: isTrial && workload.history.hasLevel8Rules), isTrial ? new : .uninvolved
        )
        return Dictionary(all.map { ($0.name, outdated.contains($0.name) ? sides.old : sides.new) }) { $1 }
    }
}
