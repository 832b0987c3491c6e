// The replicated record of the changes that replace a workload's pods: when, why, what, and how the rollout went.
// Revisions are a separate list, of the templates that an undo can return to. A changed ConfigMap or Secret is a change,
// but no revision.
import Model
import Wire

/// What the leader has concluded about the rollout of one change.
public struct RolloutVerdict: Hashable, Sendable {
    /// The raw values are stored, so they never change.
    public enum State: String, Sendable, CaseIterable {
        case progressing
        /// A new pod does not work. Clients keep waiting, because its cause may pass.
        case stalled
        /// Clients stop waiting. The rollout still continues if its pods recover.
        case failed
        case complete
        /// Another change came while the rollout was progressing.
        case superseded
    }

    public var state: State
    /// Never quotes a program's output, which may contain a Secret.
    public var reason: String = ""
    /// The pod that `reason` is about; empty if there is none.
    public var pod: String = ""
    /// A new pod has crashed while it led its election. The leadership is not handed over a second time.
    var isLeaderCrash: Bool = false
    /// All queue jobs of a new pod have failed. Its replacement does not count merely because it is idle.
    var hasFailedJobs: Bool = false

    /// Ends the reason if old pods have crashed or failed their probes too.
    static let outageNote: String = "; old pods have failed too"

    public var isInTrouble: Bool { state == .stalled || state == .failed }
}

/// Stands for the values that a template has from a ConfigMap or Secret.
struct HashedValues: Hashable, Sendable {
    var object: ConfigReference
    var hash: UInt64
}

public struct WorkloadChange: Hashable, Sendable {
    /// The raw values are stored, so they never change.
    public enum Cause: String, Sendable, CaseIterable {
        /// The template that the workload had when the cluster began to record changes.
        case unknown
        case create, apply, undo, restart
        /// Only values from ConfigMaps and Secrets have changed.
        case config
    }

    /// Counts the workload's changes from 1.
    public var number: UInt64
    /// Since 1970; 0 if unknown.
    public var milliseconds: UInt64 = 0
    public var cause: Cause
    /// The ConfigMaps and Secrets whose values have changed.
    var objects: [ConfigReference] = []
    /// What has changed, for people.
    var fields: [String] = []
    /// The ``PodSpec/shape`` of the new template.
    var shape: UInt64
    public var verdict: RolloutVerdict = RolloutVerdict(state: .progressing)
    /// The values of the new template. Nil if the change was recorded below feature level 8.
    var values: [HashedValues]?
}

public struct WorkloadHistory: Hashable, Sendable {
    static let changeLimit: Int = 20
    static let objectLimit: Int = 16
    /// For how many milliseconds of log time a complete change can be opened again.
    private static let probationTime: UInt64 = 600_000

    /// The latest last. Empty for Jobs and CronJobs, and until the first change at feature level 7.
    public internal(set) var changes: [WorkloadChange] = []
    /// The ``PodSpec/shape`` of the last template that has rolled out whole.
    var provenShape: UInt64?
    /// The ConfigMaps and Secrets whose values differ from those of that time, with the values that have rolled out.
    var unproven: [HashedValues] = []
    /// Set while the latest change is complete, and might still be opened again.
    var probation: Probation?

    /// When a change has completed, and what was proven before.
    struct Probation: Hashable, Sendable {
        var since: UInt64
        var provenShape: UInt64?
        var unproven: [HashedValues]
    }

    /// Whether the latest change was made at feature level 8. Leaders and nodes judge it by the rules of that level.
    var hasLevel8Rules: Bool { changes.last?.values != nil }

    var unprovenObjects: [ConfigReference] { unproven.map(\.object) }

    /// The latest change, unless it has rolled out.
    public var open: WorkloadChange? { changes.last.flatMap { $0.verdict.state == .complete ? nil : $0 } }

    /// Whether the template in force has rolled out whole, though perhaps with other values.
    var isTemplateProven: Bool { changes.last.map { $0.shape == provenShape } ?? false }

    /// Whether the pods get the template and the values that have last rolled out whole. They then need no trial.
    var isReturn: Bool { isTemplateProven && unproven.isEmpty }

    mutating func add(_ change: WorkloadChange) {
        if changes.last?.verdict.state == .progressing {
            changes[changes.count - 1].verdict = RolloutVerdict(state: .superseded)
        }
        changes = changes.suffix(WorkloadHistory.changeLimit - 1) + [change]
        probation = nil
    }

    mutating func noteValues(of objects: [ConfigReference], from old: PodSpec, to new: PodSpec) {
        let added: [HashedValues] = objects.filter { !unprovenObjects.contains($0) }
            .map { HashedValues(object: $0, hash: old.hash(ofValuesFrom: $0)) }
        unproven = (unproven + added).filter { $0.hash != new.hash(ofValuesFrom: $0.object) }
            .suffix(WorkloadHistory.objectLimit)
    }

    /// - Parameter hasPods: false if the workload wants no pods. Its rollout then completes, but proves nothing.
    mutating func conclude(_ verdict: RolloutVerdict, hasPods: Bool = true) {
        guard let change = open else { return }
        changes[changes.count - 1].verdict = verdict
        if verdict.state == .complete, hasPods { (provenShape, unproven) = (change.shape, []) }
    }

    /// Opens the latest change again because its pods keep crashing, unless it has been complete for long enough.
    mutating func reopen(with verdict: RolloutVerdict, now: UInt64) {
        guard let probation = probation.take(), !changes.isEmpty,
            now - min(now, probation.since) <= WorkloadHistory.probationTime
        else { return }
        changes[changes.count - 1].verdict = verdict
        (provenShape, unproven) = (probation.provenShape, probation.unproven)
    }

    /// Opens the latest change again if it has completed without pods. Returns whether it has.
    mutating func reopenIfUntested() -> Bool {
        guard !changes.isEmpty, open == nil, !isReturn else { return false }
        changes[changes.count - 1].verdict = RolloutVerdict(state: .progressing)
        return true
    }
}

extension SchedulingMachine {
    /// The workloads whose latest change or its verdict is new since the last call. Not part of the replicated state.
    public mutating func takeChangedRollouts() -> [WorkloadRecord] {
        defer { changedRollouts = [] }
        return changedRollouts.sorted().compactMap { workloadTable[$0] }
    }

    /// The workloads whose pods a command may replace, as they are before it.
    func workloads(changeableBy command: SchedulingCommand) -> [(name: String, before: WorkloadRecord?)] {
        switch command {
        case .applyConfig(let object, _):
            return workloads(using: object.reference).map { ($0.name, $0) }
        case .workload(.apply(let definition)): return [(definition.id.name, workloadTable[definition.id.name])]
        case .workload(.undo(let id)), .workload(.revert(let id, _, _)), .workload(.revertToChange(let id, _)),
            .workload(.restart(let id)):
            return [(id.name, workloadTable[id.name])]
        default: return []
        }
    }

    /// Adds a change to the workload's history if the command has given it other pods.
    mutating func recordChange(
        of name: String, from before: WorkloadRecord?, by command: SchedulingCommand, wallTime: UInt64, level: Int
    ) {
        guard var record = workloadTable[name], record.definition.rules.isRollable, record.pod(0) != before?.pod(0)
        else { return }
        let template: PodSpec = record.definition.template
        var change = WorkloadChange(number: 1, milliseconds: wallTime, cause: .create, shape: template.shape)
        if let before {
            if record.history.changes.isEmpty { record.history = startingHistory(of: before) }
            let difference = TemplateDifference(from: before.definition.template, to: template)
            change.number &+= record.history.changes.last?.number ?? 0
            (change.objects, change.fields) = (difference.objects, difference.fields)
            record.history.noteValues(of: difference.objects, from: before.definition.template, to: template)
            change.cause =
                switch command {
                case .workload(.undo), .workload(.revert), .workload(.revertToChange): .undo
                case .workload(.restart): .restart
                default: difference.isOnlyInValues ? .config : .apply
                }
        }
        if level >= FeatureLevel.judgedRollouts {
            change.values = template.hashedValues
            if let before, let last = record.history.changes.indices.last {
                record.history.changes[last].values = before.definition.template.hashedValues
            }
        }
        record.history.add(change)
        workloadTable[name] = record
        changedRollouts.insert(name)
    }

    /// The history of a workload from before feature level 7, judged by its present pods.
    private func startingHistory(of record: WorkloadRecord) -> WorkloadHistory {
        var history = WorkloadHistory()
        history.add(WorkloadChange(number: 1, cause: .unknown, shape: record.definition.template.shape))
        let present: [PodRecord] = pods(ownedBy: record.id.owner).filter { $0.node != nil && !$0.deleting }
        if !present.contains(where: record.isOutdated), present.contains(where: \.isReady) || record.replicas == 0 {
            history.conclude(RolloutVerdict(state: .complete))
        }
        return history
    }

    mutating func judge(_ id: WorkloadID, _ verdict: RolloutVerdict, step: UInt64, now: UInt64) -> SchedulingResult {
        guard var record = workload(id), record.step == step else { return .unchanged }
        let before: WorkloadHistory = record.history
        if before.open == nil {
            if verdict.isInTrouble { record.history.reopen(with: verdict, now: now) }
        } else {
            record.history.conclude(verdict, hasPods: record.replicas > 0)
            if verdict.state == .complete, record.replicas > 0, before.hasLevel8Rules {
                record.history.probation = WorkloadHistory.Probation(
                    since: now, provenShape: before.provenShape, unproven: before.unproven)
            }
        }
        guard record.history != before else { return .unchanged }
        store(record)
        if record.history.changes != before.changes { changedRollouts.insert(record.name) }
        return .done
    }
}

extension PodSpec {
    fileprivate var hashedValues: [HashedValues] {
        configReferences.sorted { $0.description < $1.description }.prefix(WorkloadHistory.objectLimit)
            .map { HashedValues(object: $0, hash: hash(ofValuesFrom: $0)) }
    }
}
