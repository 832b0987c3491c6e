// Says how two templates differ, for the record of a change. It compares their documents, which have no values from
// ConfigMaps and Secrets. Of those, it names only the keys.
import Model
import Wire

struct TemplateDifference {
    static let fieldLimit: Int = 8
    private static let fieldBytes: Int = 200
    /// How many characters of a value are shown, and how many of them may precede the first difference.
    private static let excerpt: (length: Int, lead: Int) = (40, 16)

    /// The ConfigMaps and Secrets that both templates use, with different values.
    private(set) var objects: [ConfigReference] = []
    /// Such as `containers[app].image: shop:1 -> shop:2`, or `ConfigMap site: MODE`.
    private(set) var fields: [String] = []
    private(set) var isOnlyInValues: Bool = false

    init(from old: PodSpec, to new: PodSpec) {
        let isSameShape: Bool = old.shape == new.shape
        if !isSameShape { compare(TemplateDifference.document(old), TemplateDifference.document(new), at: "") }
        let (before, after) = (Set(old.configValues), Set(new.configValues))
        let differing = Dictionary(grouping: before.symmetricDifference(after), by: \.object)
        for (object, values) in differing.sorted(by: { $0.key.description < $1.key.description }) {
            // If the template has changed too, it may be what has added or dropped a key.
            let keys: [String] = Dictionary(grouping: values, by: \.key).filter { isSameShape || $0.value.count > 1 }
                .keys.sorted()
            guard !keys.isEmpty else { continue }
            objects.append(object)
            fields.append("\(object): \(keys.joined(separator: ", "))")
        }
        isOnlyInValues = isSameShape && !objects.isEmpty
        objects = Array(objects.prefix(WorkloadHistory.objectLimit))
        if fields.count > TemplateDifference.fieldLimit {
            let shown: Int = TemplateDifference.fieldLimit - 1
            fields = fields.prefix(shown) + ["and \(fields.count - shown) more"]
        }
        fields = fields.map { $0.clipped(TemplateDifference.fieldBytes) }
    }

    private static func document(_ template: PodSpec) -> JSONValue {
        let pod: PodSpec = template.withoutVariableSources
        let metadata: JSONMembers = .pairs(["labels": JSONValue(pod.labels), "annotations": JSONValue(pod.annotations)])
        return .object(metadata + (pod.document(withDefaults: true).objectValue ?? []))
    }

    private mutating func compare(_ old: JSONValue?, _ new: JSONValue?, at path: String) {
        guard old != new else { return }
        if let before = TemplateDifference.parts(of: old, at: path),
            let after = TemplateDifference.parts(of: new, at: path),
            before != after, old != nil && new != nil || (old ?? new)?.arrayValue != nil
        {
            for key in Set(before.keys).union(after.keys).sorted() { compare(before[key], after[key], at: key) }
        } else if let before = TemplateDifference.text(old), let after = TemplateDifference.text(new) {
            let same: Int = zip(before.unicodeScalars, after.unicodeScalars).prefix { $0 == $1 }.count
            let excerpts: [String] = [before, after].map { TemplateDifference.excerpt(of: $0, differingAt: same) }
            fields.append("\(path): \(excerpts[0]) -> \(excerpts[1])")
        } else {
            fields.append(path + (old == nil ? " added" : new == nil ? " removed" : ""))
        }
    }

    /// The members of an object, or the items of a list in which each has a name, by their paths.
    private static func parts(of value: JSONValue?, at path: String) -> [String: JSONValue]? {
        guard let value else { return [:] }
        if let members = value.objectValue {
            return Dictionary(members.map { (path.isEmpty ? $0.key : "\(path).\($0.key)", $0.value) }) { $1 }
        }
        guard let items = value.arrayValue, items.allSatisfy({ $0["name"]?.stringValue != nil }) else { return nil }
        return Dictionary(items.map { ("\(path)[\($0["name"]?.stringValue ?? "")]", $0) }) { $1 }
    }

    /// A single value, or the words of a command.
    private static func text(_ value: JSONValue?) -> String? {
        guard let value, value.objectValue == nil else { return nil }
        guard let items = value.arrayValue else { return value.stringValue ?? value.text() }
        let words: [String] = items.compactMap(\.stringValue)
        return words.count == items.count ? words.joined(separator: " ") : nil
    }

    private static func excerpt(of text: String, differingAt position: Int) -> String {
        let scalars: [Unicode.Scalar] = text.unicodeScalars.map { $0.value < 32 ? " " : $0 }
        let start: Int = position + excerpt.lead <= excerpt.length ? 0 : position - excerpt.lead
        let end: Int = min(start + excerpt.length, scalars.count)
        return (start > 0 ? "…" : "") + String(String.UnicodeScalarView(scalars[start..<end]))
            + (end < scalars.count ? "…" : "")
    }
}

extension PodSpec {
    func hash(ofValuesFrom object: ConfigReference) -> UInt64 {
        var writer = ByteWriter()
        for value in configValues where value.object == object {
            writer.string(value.key)
            writer.u64(stableHash(value.bytes))
        }
        return stableHash(writer.bytes)
    }

    /// A hash of the template without the values from ConfigMaps and Secrets, and without the keys that only follow
    /// those objects.
    var shape: UInt64 {
        var pod: PodSpec = self
        let sources: [String: VariableSources] = sourcesByContainer
        func strip(_ container: inout ContainerSpec) {
            let own: VariableSources? = sources[container.name]
            container.environment = container.environment.compactMap { variable in
                guard case .key(let key, let object, _) = variable.value else { return variable }
                return own?.requires(variable.name) == false
                    ? nil : EnvironmentVariable(name: variable.name, value: .key(key, object, value: ""))
            }
        }
        for i in pod.containers.indices { strip(&pod.containers[i]) }
        for i in pod.initContainers.indices { strip(&pod.initContainers[i]) }
        pod.volumes = pod.volumes.map(\.withoutFiles)
        return stableHash(pod.encoded)
    }
}
