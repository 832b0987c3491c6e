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

    public var isInTrouble: Bool { state == .stalled || state == .failed }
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
}

public struct WorkloadHistory: Hashable, Sendable {
    static let changeLimit: Int = 20
    static let objectLimit: Int = 16

    /// The latest last. Empty for Jobs and CronJobs, and until the first change at feature level 7.
    public internal(set) var changes: [WorkloadChange] = []
    /// The ``PodSpec/shape`` of the last template that has rolled out whole.
    var provenShape: UInt64?
    /// The ConfigMaps and Secrets whose values differ from those of that time.
    var unproven: [ChangedObject] = []

    struct ChangedObject: Hashable, Sendable {
        var object: ConfigReference
        /// A hash of the values that have rolled out.
        var provenValues: UInt64
    }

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
    }

    mutating func noteValues(of objects: [ConfigReference], from old: PodSpec, to new: PodSpec) {
        let added: [ChangedObject] = objects.filter { !unprovenObjects.contains($0) }
            .map { ChangedObject(object: $0, provenValues: old.hash(ofValuesFrom: $0)) }
        unproven = (unproven + added).filter { $0.provenValues != new.hash(ofValuesFrom: $0.object) }
            .suffix(WorkloadHistory.objectLimit)
    }

    /// - Parameter hasPods: false if the workload wants no pods. Its rollout then completes, but proves nothing.
    mutating func conclude(_ verdict: RolloutVerdict, hasPods: Bool = true) {
        guard let change = open else { return }
        changes[changes.count - 1].verdict = verdict
        if verdict.state == .complete, hasPods { (provenShape, unproven) = (change.shape, []) }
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
            return workloads.filter { $0.definition.template.configReferences.contains(object.reference) }
                .map { ($0.name, $0) }
        case .workload(.apply(let definition)): return [(definition.id.name, workloadTable[definition.id.name])]
        case .workload(.undo(let id)), .workload(.revert(let id, _, _)), .workload(.restart(let id)):
            return [(id.name, workloadTable[id.name])]
        default: return []
        }
    }

    /// Adds a change to the workload's history if the command has given it other pods.
    mutating func recordChange(
        of name: String, from before: WorkloadRecord?, by command: SchedulingCommand, wallTime: UInt64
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
                case .workload(.undo), .workload(.revert): .undo
                case .workload(.restart): .restart
                default: difference.isOnlyInValues ? .config : .apply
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

    mutating func judge(_ id: WorkloadID, _ verdict: RolloutVerdict, step: UInt64) -> SchedulingResult {
        guard var record = workload(id), record.step == step, let change = record.history.open,
            change.verdict != verdict
        else { return .unchanged }
        record.history.conclude(verdict, hasPods: record.replicas > 0)
        store(record)
        changedRollouts.insert(record.name)
        return .done
    }
}
