// A workload's template stores its environment variables with their values filled in. For `envFrom` and optional keys,
// the template also records the ConfigMap or Secret that they come from. So variables can be added and removed when
// that object gains or loses keys. The record is an annotation, which each revision keeps but pods do not get:
//
//   {CONTAINER: {"envFrom": [{"secret"|"configMap": NAME, "prefix"}], "env": [{"name", ("secret"|"configMap": NAME, "key")?}]}}
//
// `env` lists all declared variables in order, the optional ones with their source.
import Model
import Wire

extension PodSpec {
    private static let sourcesAnnotation = "coterie.internal/variable-sources"

    /// The JSON record of where a template's variables come from. Needs feature level 2.
    public var variableSources: String? {
        get { annotations[PodSpec.sourcesAnnotation] }
        set { annotations[PodSpec.sourcesAnnotation] = newValue }
    }

    var withoutVariableSources: PodSpec {
        var pod = self
        pod.variableSources = nil
        return pod
    }

    var sourcesByContainer: [String: VariableSources] {
        let members = variableSources.flatMap { try? JSONValue(parsing: $0) }?.objectValue ?? []
        return Dictionary(members.map { ($0.key, VariableSources($0.value)) }, uniquingKeysWith: { $1 })
    }
}

/// The sources of one container's variables.
struct VariableSources {
    private var imports: [(object: ConfigReference, prefix: String)] = []
    private var declared: [(name: String, object: ConfigReference?, key: String)] = []

    fileprivate init(_ document: JSONValue) {
        func object(_ item: JSONValue) -> ConfigReference? {
            if let name = item["secret"]?.stringValue { return ConfigReference(.secret, name) }
            return item["configMap"]?.stringValue.map { ConfigReference(.configMap, $0) }
        }
        for item in document["envFrom"]?.arrayValue ?? [] {
            if let object = object(item) { imports.append((object, item["prefix"]?.stringValue ?? "")) }
        }
        for item in document["env"]?.arrayValue ?? [] {
            declared.append((item["name"]?.stringValue ?? "", object(item), item["key"]?.stringValue ?? ""))
        }
    }

    var objects: [ConfigReference] { imports.map(\.object) + declared.compactMap(\.object) }

    /// Whether the container has this variable whatever keys its ConfigMaps and Secrets have.
    func requires(_ name: String) -> Bool { declared.contains { $0.name == name && $0.object == nil } }

    /// Recomputes a container's variables after the ConfigMap or Secret `changed` has changed, in the order that
    /// applying the manifest again would give. Values from other objects are kept, because the template may have newer
    /// ones than the stored objects. If a removed key had overridden a variable from another object, `stored` looks up
    /// that object to restore its value.
    func variables(
        _ present: [EnvironmentVariable], following changed: ConfigObject, stored: (ConfigReference) -> ConfigObject?
    ) -> [EnvironmentVariable] {
        let values = Dictionary(present.map { ($0.name, $0.value) }, uniquingKeysWith: { $1 })
        let names = Set(declared.map(\.name))
        var imported: [String: EnvironmentVariable.Source] = [:]
        let offered: [String: EnvironmentVariable.Source] = changed.variables
        var restorable: [ConfigReference: [String: EnvironmentVariable.Source]] = [:]
        func restored(_ key: String, of reference: ConfigReference) -> EnvironmentVariable.Source? {
            if restorable[reference] == nil { restorable[reference] = stored(reference)?.variables }
            return restorable[reference]?[key]
        }
        // Prefixes multiply the keys. A container with far too many variables is refused whatever else it imports.
        for (reference, prefix) in imports where imported.count <= 4 * PodLimits.environment {
            guard reference != changed.reference else {
                for (key, value) in offered { imported[prefix + key] = value }
                continue
            }
            for case (let name, .key(let key, let object, _)) in values where name.hasPrefix(prefix) {
                if object == reference, name == prefix + key {
                    imported[name] = values[name]
                } else if object == changed.reference,
                    let value = restored(String(name.dropFirst(prefix.count)), of: reference)
                {
                    imported[name] = value
                }
            }
        }
        var result = imported.filter { !names.contains($0.key) }.sorted { $0.key < $1.key }.map {
            EnvironmentVariable(name: $0.key, value: $0.value)
        }
        for (name, object, key) in declared {
            guard let value = object == changed.reference ? offered[key] : values[name] else { continue }
            result.append(EnvironmentVariable(name: name, value: value))
        }
        // Keep the variables that Coterie itself added when it turned a pattern, such as a WorkQueue, into a pod
        // template.
        let added = present.filter { if case .key = $0.value { false } else { !names.contains($0.name) } }
        return result.filter { variable in !added.contains { $0.name == variable.name } } + added
    }
}

extension ConfigObject {
    /// The values that are text, as variables by their keys. All variables that use one of them share its memory.
    var variables: [String: EnvironmentVariable.Source] {
        data.reduce(into: [:]) { all, entry in
            all[entry.key] = SealedSecret.variable(entry.value).map { .key(entry.key, reference, value: $0) }
        }
    }
}
