// Legacy pods are pods that were stored at feature level 0, that is, by the earliest release. The client of that
// release expanded workloads into pods and copied the values of Secrets into plain variables, so the cluster knows
// neither the workloads nor which variables are secret.
import Model

extension SchedulingMachine {
    private static let legacyKinds: Set = ["Deployment", "Job", "LeaderElection", "WorkQueue"]

    /// Called when the cluster leaves level 0. When an agent of that release was stopped, for example for an upgrade,
    /// it recorded its pods as ended. Such pods are scheduled again. Returns the highest uid of a legacy pod, or 0.
    public mutating func migrateLegacyPods() -> UInt64 {
        let legacy = pods.filter { !$0.belongsToGather }
        for pod in legacy where !pod.deleting && pod.wasStoppedWithAgent { unbind(pod.name) }
        return legacy.map(\.uid).max() ?? 0
    }

    /// The specification of a pod as documents show it, with the values of a legacy pod's variables hidden.
    /// `lastLegacyUID` is the highest uid of a legacy pod. Some clusters left level 0 without recording that uid, so a
    /// pod also counts as legacy if its owner is a workload that is not stored.
    func printableSpec(of pod: PodRecord, lastLegacyUID: UInt64) -> PodSpec {
        let isLegacy = pod.uid <= lastLegacyUID || legacyOwner(of: pod) != nil
        return isLegacy && !pod.belongsToGather ? pod.spec.withoutLiteralValues : pod.spec
    }

    /// The workloads of a kind that exist only as pods, reconstructed for documents. They are never stored: their strategy and
    /// their references to Secrets are unknown until the manifest is applied again.
    func legacyWorkloads(kind: String) -> [WorkloadRecord] {
        let owned = podTable.values.map(\.record).filter { legacyOwner(of: $0)?.kind == kind }
        return Dictionary(grouping: owned, by: legacyOwner).compactMap { id, pods in
            guard let id, var template = pods.min(by: { $0.uid < $1.uid })?.spec.withoutLiteralValues else {
                return nil
            }
            template.name = ""
            var record = WorkloadRecord(WorkloadDefinition(id: id, replicas: pods.count, template: template))
            if kind == "Job" { record.reconstructJob(from: pods) }
            return record
        }.sorted { $0.name < $1.name }
    }

    /// A stored workload, or else a reconstructed one.
    public func listedWorkload(_ id: WorkloadID) -> WorkloadRecord? {
        workload(id) ?? legacyWorkloads(kind: id.kind).first { $0.id == id }
    }

    private func legacyOwner(of pod: PodRecord) -> WorkloadID? {
        guard !pod.deleting, case .pattern(let kind, let name) = pod.owner, SchedulingMachine.legacyKinds.contains(kind)
        else { return nil }
        let id = WorkloadID(kind: kind, name: name)
        return workload(id) == nil ? id : nil
    }
}

extension WorkloadRecord {
    /// The annotation in the document of a workload that was reconstructed from its pods.
    public static let legacyAnnotation = "coterie.internal/needs-apply"

    /// A legacy Job ran all its pods at once and replaced none.
    fileprivate mutating func reconstructJob(from pods: [PodRecord]) {
        let isIndexed = definition.template.containers.contains { $0.environment.last?.name == JobRules.indexVariable }
        definition.rules = .job(JobRules(parallelism: pods.count, backoffLimit: 0, isIndexed: isIndexed))
        var progress = JobProgress(started: 0)
        progress.succeeded = Set(pods.filter { $0.status.phase == .succeeded }.compactMap { number(of: $0.name) })
        progress.failures = pods.count { $0.status.phase == .failed }
        if pods.allSatisfy(\.status.phase.isTerminal) { progress.state = progress.failures == 0 ? .complete : .failed }
        job = progress
    }
}

extension PodRecord {
    fileprivate var belongsToGather: Bool { if case .gather = owner { true } else { false } }

    /// Whether the pod ended only because its agent was stopped. That includes a succeeded pod with
    /// `restartPolicy: Always`, which can only succeed by exiting with 0 when it is asked to stop.
    fileprivate var wasStoppedWithAgent: Bool {
        switch status.phase {
        case .failed: status.reason == "Stopped" && spec.restartPolicy != .never
        case .succeeded: spec.restartPolicy == .always
        case .pending, .running: false
        }
    }
}

extension PodSpec {
    /// The specification with each literal value replaced by a reference to a Secret that does not exist. Unlike a
    /// placeholder text, such a reference makes `apply` fail, so nobody can apply the printed pod by mistake.
    fileprivate var withoutLiteralValues: PodSpec {
        func hide(_ container: ContainerSpec) -> ContainerSpec {
            var container = container
            for (i, variable) in container.environment.enumerated() where variable.isLiteral {
                container.environment[i].value = .key(
                    variable.name, ConfigReference(.secret, "hidden-by-upgrade"), value: "")
            }
            return container
        }
        var spec = self
        spec.initContainers = initContainers.map(hide)
        spec.containers = containers.map(hide)
        return spec
    }
}

extension EnvironmentVariable {
    fileprivate var isLiteral: Bool { if case .literal = value { true } else { false } }
}
