// Manifest files that a caller passes to the API, and their parsing.
import Manifests
import Model

public struct ManifestFile: Hashable, Sendable {
    /// The file's name, for error messages.
    public var name: String
    /// The manifest, in YAML or JSON.
    public var text: [UInt8]
    /// Leave out, with a note, the kinds and fields that Coterie lacks.
    public var skipsUnsupported: Bool
    /// The namespace of objects that name none. An object of another namespace is then an error.
    public var namespace: String?

    public init(name: String, text: [UInt8], skipsUnsupported: Bool = false, namespace: String? = nil) {
        self.namespace = namespace
        self.skipsUnsupported = skipsUnsupported
        self.name = name
        self.text = text
    }
}

extension [ManifestFile] {
    /// Parses the files into one set of objects, and reports the errors of all of them together. The pods of each file can use
    /// the ConfigMaps and Secrets of all files, and those in `cluster`.
    /// - Parameter mayLackObjects: a missing ConfigMap or Secret is no error, but the pods that need it are incomplete.
    public func parse(cluster: [ConfigObject]? = nil, mayLackObjects: Bool = false) throws(ManifestFailure)
        -> ManifestSet
    {
        try ManifestParser.parse(
            map { ($0.name, $0.text) }, cluster: cluster, mayLackObjects: mayLackObjects,
            skippingUnsupportedIn: Set(filter(\.skipsUnsupported).map(\.name)),
            namespaces: reduce(into: [:]) { $0[$1.name] = $1.namespace })
    }
}
