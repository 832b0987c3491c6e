// The size of a pod once its references are resolved. A small specification can describe a huge pod: a variable may repeat
// an earlier one, and many variables or files may each show the same annotations.
import Model

/// Counts what the variables, arguments and `downwardAPI` files of one pod expand to.
public struct ExpansionBudget: Sendable {
    /// As much as Linux passes to one program by default.
    public static let podBytes: Int = Limit.expansionBytes.maximum

    private var left: Int = ExpansionBudget.podBytes

    public init() {}

    /// Counts the value of a variable, or without a name an argument. Linux limits both in the same way.
    public mutating func take(_ bytes: Int, variable name: String? = nil, of container: String) throws(CoterieError) {
        let whole: Int = bytes + (name.map { $0.utf8.count + 1 } ?? 0)
        guard whole < PodLimits.textBytes else {
            throw CoterieError(
                .tooLarge,
                "container \(container): \(name.map { "the variable \($0)" } ?? "an argument") expands to \(whole) bytes, "
                    + "but Linux passes less than \(PodLimits.textBytes >> 10) KiB",
                hint: "check its $(NAME) references, or mount the value as a file")
        }
        try takeFromTotal(whole)
    }

    fileprivate mutating func takeFromTotal(_ bytes: Int) throws(CoterieError) {
        left -= bytes
        guard left < 0 else { return }
        throw CoterieError(
            .tooLarge,
            "the variables, arguments and downwardAPI files of the pod expand to more than "
                + "\(ExpansionBudget.podBytes >> 20) MiB",
            hint: "refer to large values less often")
    }
}

extension PodSpec {
    /// Throws if the pod expands beyond an ``ExpansionBudget`` even without the values that only its node knows.
    public func checkExpansion() throws(CoterieError) {
        var budget = ExpansionBudget()
        func length(of source: EnvironmentVariable.Source, _ known: [String: Int]) -> Int {
            switch source {
            case .literal(let text): expandedLength(of: text, known)
            case .key(_, _, let text): SealedSecret.ciphertext(ofText: text) == nil ? text.utf8.count : 0
            case .field(let path): metadata(at: path)?.utf8.count ?? 0
            case .resource: 0
            }
        }
        for container in allContainers {
            var known: [String: Int] = [:]
            for variable in container.environment {
                let bytes: Int = length(of: variable.value, known)
                try budget.take(bytes, variable: variable.name, of: container.name)
                known[variable.name] = bytes
            }
            for word in container.command + container.arguments {
                try budget.take(expandedLength(of: word, known), of: container.name)
            }
        }
        for case .fields(let fields) in volumes.flatMap(\.source.parts) {
            for source in fields.values { try budget.takeFromTotal(length(of: source, [:])) }
        }
    }

    /// The value of a `fieldRef` to the labels or annotations, or to one of them; nil for any other path.
    public func metadata(at path: String) -> String? {
        let shown: [String: String] =
            path.hasPrefix("metadata.labels") ? labels : annotations.filter { $0.key != PodSpec.addressAnnotation }
        for name in ["metadata.labels", "metadata.annotations"] {
            if path == name {
                return shown.sorted { $0.key < $1.key }
                    .map { $0.key + "=" + String(decoding: JSONValue.string($0.value).utf8, as: UTF8.self) }
                    .joined(separator: "\n")
            }
            if path.hasPrefix(name + "['") && path.hasSuffix("']") {
                return shown[String(path.dropFirst(name.count + 2).dropLast(2))] ?? ""
            }
        }
        return nil
    }

    /// The size of all texts and files, which is a little less than that of ``encoded``. Check it before encoding a pod with
    /// new values of a ConfigMap or Secret: its variables and files share one value in memory, but not when encoded.
    public var contentBytes: Int {
        var size: Int = 0
        for (key, value) in Array(labels) + Array(annotations) + Array(nodeSelector) {
            size += key.utf8.count + value.utf8.count
        }
        for case .files(let files, _) in volumes.flatMap(\.source.parts) {
            size += files.reduce(0) { $0 + $1.key.utf8.count + $1.value.count }
        }
        for container in allContainers {
            size += (container.command + container.arguments).reduce(0) { $0 + $1.utf8.count + 1 }
            for variable in container.environment {
                switch variable.value {
                case .literal(let text), .field(let text), .key(_, _, let text), .resource(let text, _, _):
                    size += variable.name.utf8.count + text.utf8.count
                }
            }
        }
        return size
    }
}
