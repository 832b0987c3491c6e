// ConfigMaps and Secrets as objects of the cluster. Pods and templates have copies of the values that they use. When an
// object changes, the workload templates that use it are updated, and their pods are then rolled out as after any other
// change of the template. Pods without a workload keep their values, because a pod cannot be changed.
import Model
import Wire

extension SchedulingLimits {
    /// The maximum number of ConfigMaps and Secrets together, and the maximum total size of their values.
    public static let configObjects: Int = Limit.objects.maximum
    public static let configBytes: Int = Limit.allConfigBytes.maximum
}

/// The replicated record of one ConfigMap or Secret.
struct ConfigRecord: Hashable, Sendable {
    var object: ConfigObject
    var uid: UInt64
    /// When a client created the object, by the client's clock, in seconds since 1970.
    var seconds: UInt64
    /// The earlier versions of a ConfigMap, the latest last: see ``Rollback``.
    var earlier: [ConfigObject] = []

    var bytes: Int { object.bytes }
}

extension ConfigObject {
    var bytes: Int { data.reduce(0) { $0 + $1.key.utf8.count + $1.value.count } }
}

extension SchedulingMachine {
    /// Creates a ConfigMap or Secret, or changes it together with the templates of the workloads that use it.
    mutating func applyConfig(_ object: ConfigObject, seconds: UInt64, index: UInt64, now: UInt64, level: Int)
        -> SchedulingResult
    {
        let reference = object.reference
        guard (1...Limits.nameBytes).contains(reference.name.utf8.count) else {
            return .refused(
                .badInput, "the name of a \(reference.kind.rawValue) has 1 to \(Limits.nameBytes) bytes", hint: nil)
        }
        guard object.data.count <= ConfigObject.keyLimit else {
            return .refused(.tooLarge, "\(reference) has more than \(ConfigObject.keyLimit) keys", hint: nil)
        }
        let present = configTable[reference]
        // From feature level 2 on, continue even if the object is unchanged. A rollback at a lower level may have left
        // old values in a template, and applying the object again corrects them.
        guard present?.object != object || level >= FeatureLevel.currentConfigValues else { return .unchanged }
        guard present != nil || configTable.count < SchedulingLimits.configObjects else {
            return .refused(
                .busy, "\(SchedulingLimits.configObjects) ConfigMaps and Secrets are the most there may be",
                hint: "delete unused ones")
        }
        var record = ConfigRecord(object: object, uid: present?.uid ?? 0, seconds: present?.seconds ?? seconds)
        guard
            configTable.values.reduce(record.bytes - (present?.bytes ?? 0), { $0 + $1.bytes })
                <= SchedulingLimits.configBytes
        else {
            return .refused(
                .busy, "all ConfigMaps and Secrets together may have \(SchedulingLimits.configBytes) bytes",
                hint: "delete unused ones")
        }
        // Work on a copy of the state, so that nothing changes if a workload refuses its new template.
        var changed = self
        var isChanged = present?.object != object
        for workload in workloads {
            let result =
                level >= FeatureLevel.currentConfigValues
                ? changed.follow(object, in: workload, index: index, now: now)
                : changed.revise(workload, for: object, index: index, now: now)
            if result == .done { isChanged = true }
            if case .refused(let code, let message, let hint) = result {
                return .refused(code, "\(workload.id.owner.text) uses \(reference): \(message)", hint: hint)
            }
        }
        guard isChanged else { return .unchanged }
        self = changed
        if present == nil { record.uid = nextUID(index) }
        if present != nil, level >= FeatureLevel.judgedRollouts {
            replaceValues(with: object)
        } else {
            configTable[reference] = record
        }
        return present == nil ? .created([record.uid]) : .done
    }

    /// The stored ConfigMap or Secret. The values of a Secret are encrypted.
    public func config(_ reference: ConfigReference) -> ConfigObject? { configTable[reference]?.object }

    /// Deletes a ConfigMap or Secret. Pods and templates keep the values that they have.
    mutating func deleteConfig(_ reference: ConfigReference) -> SchedulingResult {
        configTable.removeValue(forKey: reference) == nil ? .notFound(reference.description) : .done
    }

    // MARK: - Documents

    /// The object in the form of Kubernetes; nil if there is none of this name. For a Secret, the document has the keys
    /// but not the values.
    public func configDocument(_ reference: ConfigReference) -> JSONValue? {
        configTable[reference].map { configDocument($0, users: configUsers[reference] ?? []) }
    }

    /// `{"apiVersion":"v1","kind":"ConfigMapList","items":[…]}`, ordered by name.
    public func configListDocument(_ kind: ConfigReference.Kind) -> JSONValue {
        let users = configUsers
        let records = configs.filter { $0.object.reference.kind == kind }
        return [
            "apiVersion": "v1", "kind": .string(kind.rawValue + "List"),
            "items": .array(records.map { configDocument($0, users: users[$0.object.reference] ?? []) }),
        ]
    }

    /// The values in base64, still encrypted for a Secret: `{"data":{KEY:VALUE}}`. Clients copy them into pods.
    /// `earlier` has the values before the last change, if they are kept.
    public func configDataDocument(_ reference: ConfigReference) -> JSONValue? {
        guard let record = configTable[reference] else { return nil }
        func values(_ object: ConfigObject) -> JSONValue { JSONValue(object.data.mapValues { Base64.encode($0) }) }
        var members: JSONMembers = .pairs(["data": values(record.object)])
        members.value("earlier", record.earlier.last.map(values))
        return .object(members)
    }

    private func configDocument(_ record: ConfigRecord, users: Set<String>) -> JSONValue {
        let created = LogTime.seconds(milliseconds: min(record.seconds, UInt64(UInt32.max)) * 1_000)
        return record.object.document(
            metadata: .pairs(["uid": .string(String(record.uid)), "creationTimestamp": .string(created)]),
            with: .pairs(["status": ["usedBy": .array(users.sorted().map { .string($0) })]]))
    }

    /// For each ConfigMap and Secret, the workloads and the standalone pods that use it.
    private var configUsers: [ConfigReference: Set<String>] {
        var users: [ConfigReference: Set<String>] = [:]
        for workload in workloads {
            for object in workload.definition.template.configReferences {
                users[object, default: []].insert("\(workload.id.kind)/\(workload.name)")
            }
        }
        for pod in podTable.values.map(\.record) where pod.owner == nil {
            for object in pod.spec.configReferences { users[object, default: []].insert("Pod/\(pod.name)") }
        }
        return users
    }

    /// All ConfigMaps and Secrets, in one order on all nodes.
    var configs: [ConfigRecord] {
        configTable.values.sorted {
            ($0.object.reference.kind.rawValue, $0.object.reference.name)
                < ($1.object.reference.kind.rawValue, $1.object.reference.name)
        }
    }

    // MARK: - Codec

    func encodeConfigs(into writer: inout ByteWriter) {
        writer.count(configTable.count)
        for record in configs {
            record.object.encode(into: &writer)
            writer.varint(record.uid)
            writer.varint(record.seconds)
        }
    }

    mutating func decodeConfigs(from reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SchedulingLimits.configObjects, itemBytes: 5)) {
            let at = reader.position
            let record = ConfigRecord(
                object: try ConfigObject(decoding: &reader), uid: try reader.varint(), seconds: try reader.varint())
            guard configTable[record.object.reference] == nil, record.uid <= lastUID else {
                throw .invalid(at: at, what: "ConfigMap or Secret: its name is there twice, or its id is too high")
            }
            configTable[record.object.reference] = record
        }
    }
}

extension PodSpec {
    /// The ConfigMaps and Secrets from which the pod has values.
    var configReferences: Set<ConfigReference> {
        var references = Set(sourcesByContainer.values.flatMap(\.objects))
        for case .key(_, let object, _) in allContainers.flatMap({ $0.environment.map(\.value) }) {
            references.insert(object)
        }
        for case .files(_, let origin?) in volumes.flatMap(\.source.parts) { references.insert(origin.object) }
        return references
    }

    /// The same pod with the values that the object has now. A variable keeps its old value if its key was removed, or
    /// if the new value is not text.
    func updated(from object: ConfigObject) -> PodSpec {
        guard configReferences.contains(object.reference) else { return self }
        let variables: [String: EnvironmentVariable.Source] = object.variables
        func update(_ container: inout ContainerSpec) {
            for i in container.environment.indices {
                guard case .key(let key, object.reference, _) = container.environment[i].value,
                    let value = variables[key]
                else { continue }
                container.environment[i].value = value
            }
        }
        var pod = self
        for i in pod.containers.indices { update(&pod.containers[i]) }
        for i in pod.initContainers.indices { update(&pod.initContainers[i]) }
        for i in pod.volumes.indices {
            pod.volumes[i].source = pod.volumes[i].source.changingFiles { files, origin in
                origin.object == object.reference ? origin.files(of: object.data) : files
            }
        }
        return pod
    }
}
