// From feature level 2 on, the values of ConfigMaps and Secrets are not part of a workload's history: changing a value
// creates no revision, and a rollback to an earlier template uses the current values.
import Model
import Wire

extension SchedulingMachine {
    /// The template, updated with the keys and values of one ConfigMap or Secret.
    func refreshed(_ template: PodSpec, from object: ConfigObject) -> PodSpec {
        var pod = template.updated(from: object)
        let sources = template.sourcesByContainer
        func refresh(_ container: inout ContainerSpec) {
            guard let own = sources[container.name], own.objects.contains(object.reference) else { return }
            container.environment = own.variables(container.environment, following: object) { configTable[$0]?.object }
        }
        for i in pod.containers.indices { refresh(&pod.containers[i]) }
        for i in pod.initContainers.indices { refresh(&pod.initContainers[i]) }
        return pod
    }

    /// The template, updated with the current values of the ConfigMaps and Secrets that it uses, as far as they still
    /// exist.
    func refreshed(_ template: PodSpec) -> PodSpec {
        template.configReferences.sorted { $0.description < $1.description }.compactMap { configTable[$0]?.object }
            .reduce(template) { refreshed($0, from: $1) }
    }

    /// Updates a workload's template with the values of a ConfigMap or Secret that is being applied.
    mutating func follow(_ object: ConfigObject, in workload: WorkloadRecord, index: UInt64, now: UInt64)
        -> SchedulingResult
    {
        guard workload.definition.template.configReferences.contains(object.reference) else { return .unchanged }
        var record = workload
        if let refusal = setTemplate(
            refreshed(workload.definition.template, from: object), of: &record, pending: object)
        {
            return refusal
        }
        guard record != workload else { return .unchanged }
        return keep(record, isByClient: record.definition != workload.definition, index: index, now: now)
    }

    /// Replaces the template without making a revision. `pending` is a ConfigMap or Secret that is being applied and is
    /// not stored yet. Returns a refusal, or nil.
    func setTemplate(_ template: PodSpec, of record: inout WorkloadRecord, pending: ConfigObject? = nil)
        -> SchedulingResult?
    {
        record.definition.template = template
        if let why = record.definition.violation { return .refused(.tooLarge, why, hint: nil) }
        var reader = ByteReader(template.encoded)
        guard (try? PodSpec(decoding: &reader)) != nil else {
            return .refused(.tooLarge, "a value is too long for a variable", hint: "mount it as a file")
        }
        dropEqualRevisions(of: &record, pending: pending)
        return nil
    }

    /// Drops the revisions that differ from the current template only in values from ConfigMaps and Secrets.
    func dropEqualRevisions(of record: inout WorkloadRecord, pending: ConfigObject? = nil) {
        func comparable(_ template: PodSpec) -> PodSpec {
            let pod = refreshed(template)
            return (pending.map { refreshed(pod, from: $0) } ?? pod).withoutVariableSources
        }
        let current = comparable(record.definition.template)
        record.earlier.removeAll { comparable($0) == current }
    }

    /// Returns to an earlier template, with the present values. Returns a refusal, or nil.
    func rollBack(_ record: inout WorkloadRecord, to earlier: PodSpec) -> SchedulingResult? {
        let template = refreshed(earlier)
        if template.contentBytes <= PodLimits.specBytes,
            let value = deletedSecret(in: template, besides: record.definition.template)
        {
            return .refused(
                .conflict,
                "that revision of \(record.id.owner.text) needs the key \(value.key) of \(value.object), which was deleted",
                hint: "apply the Secret with that key first")
        }
        record.change(template: template)
        return setTemplate(template, of: &record)
    }

    /// A value of an earlier pod or template that must not return: its Secret or key was deleted, and the template in
    /// force lacks it too.
    func deletedSecret(in earlier: PodSpec, besides template: PodSpec) -> TemplateValue? {
        let inUse: Set<TemplateValue> = Set(template.configValues)
        return earlier.configValues.first {
            $0.object.kind == .secret && !inUse.contains($0) && configTable[$0.object]?.object.data[$0.key] == nil
        }
    }
}

struct TemplateValue: Hashable {
    var object: ConfigReference
    var key: String
    var bytes: [UInt8]
}

extension PodSpec {
    /// All values that the pod has from ConfigMaps and Secrets, in the same order on every node.
    var configValues: [TemplateValue] {
        var values: [TemplateValue] = []
        for case .key(let key, let object, let value) in allContainers.flatMap(\.environment).map(\.value) {
            values.append(TemplateValue(object: object, key: key, bytes: Array(value.utf8)))
        }
        for case .files(let files, let origin?) in volumes.flatMap(\.source.parts) {
            for (path, bytes) in files.sorted(by: { $0.key < $1.key }) {
                values.append(TemplateValue(object: origin.object, key: origin.items[path] ?? path, bytes: bytes))
            }
        }
        return values
    }
}
