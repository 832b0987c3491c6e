// ConfigMaps and Secrets: the texts and files from which pods take variables and volumes. The cluster keeps these objects, and the
// specification of each pod has a copy of the values that the pod uses.

/// The name and kind of a ConfigMap or Secret.
public struct ConfigReference: Hashable, Sendable {
    public enum Kind: String, Sendable, CaseIterable {
        case configMap = "ConfigMap"
        case secret = "Secret"
    }

    public var kind: Kind
    public var name: String

    public init(_ kind: Kind, _ name: String) {
        self.kind = kind
        self.name = name
    }
}

extension ConfigReference: CustomStringConvertible {
    public var description: String { "\(kind.rawValue) \(name)" }
}

/// A ConfigMap or Secret. Outside of clients, the values of a Secret are encrypted.
public struct ConfigObject: Hashable, Sendable {
    public var reference: ConfigReference
    public var data: [String: [UInt8]]

    /// The maximum size of the values of one object, before a Secret is encrypted. Kubernetes has the same limit.
    public static let byteLimit: Int = Limit.configBytes.maximum

    public init(_ reference: ConfigReference, _ data: [String: [UInt8]]) {
        self.reference = reference
        self.data = data
    }
}

/// The ConfigMap or Secret from which the files of a volume were made.
public struct FileOrigin: Hashable, Sendable {
    public var object: ConfigReference
    /// The key for each relative path. If empty, every key is a file with the name of the key.
    public var items: [String: String]
    /// Whether the pod can run without the object.
    public var isOptional: Bool

    public init(_ object: ConfigReference, items: [String: String] = [:], isOptional: Bool = false) {
        self.object = object
        self.items = items
        self.isOptional = isOptional
    }

    /// The files that the volume has if the object has these values.
    public func files(of data: [String: [UInt8]]) -> [String: [UInt8]] {
        items.isEmpty ? data : items.compactMapValues { data[$0] }
    }
}
