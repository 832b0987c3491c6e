// ConfigMaps and Secrets as bytes, and in the form of Kubernetes.
import Model

extension ConfigReference {
    public func encode(into writer: inout ByteWriter) {
        writer.bool(kind == .secret)
        writer.string(name)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(try reader.bool() ? .secret : .configMap, try reader.string(max: .pathBytes))
    }
}

extension ConfigObject {
    /// The maximum number of values. A volume cannot have more files.
    public static let keyLimit = PodLimits.files
    /// More than encryption adds to a Secret's value.
    private static let sealBytes: Int = 1_024

    public func encode(into writer: inout ByteWriter) {
        reference.encode(into: &writer)
        writer.files(data)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            try ConfigReference(decoding: &reader),
            try reader.files(max: .configBytes, extraBytes: ConfigObject.sealBytes))
    }

    /// The object as a manifest, with the members in `metadata` added to its metadata, and `others` added at the top
    /// level. The values of a Secret are printed as null. `apply` refuses null, so nobody can empty a Secret by
    /// applying what `get` has printed.
    public func document(metadata: JSONMembers = [], with others: JSONMembers = []) -> JSONValue {
        var texts: JSONMembers = []
        var binaries: JSONMembers = []
        for (key, bytes) in data.sorted(by: { $0.key < $1.key }) {
            if reference.kind == .secret {
                texts.value(key, .null)
            } else if !bytes.contains(0), let text = String(validating: bytes, as: UTF8.self) {
                texts.text(key, text)
            } else {
                binaries.text(key, Base64.encode(bytes))
            }
        }
        var members: JSONMembers = .pairs([
            "apiVersion": "v1", "kind": .string(reference.kind.rawValue),
            "metadata": .object(JSONMembers.pairs(["name": .string(reference.name)]) + metadata),
        ])
        members.object("data", texts)
        members.object("binaryData", binaries)
        return .object(members + others)
    }
}

extension ByteWriter {
    /// Writes a map from paths or keys to contents, sorted by path or key.
    mutating func files(_ files: [String: [UInt8]]) {
        count(files.count)
        for (path, content) in files.sorted(by: { $0.key < $1.key }) {
            string(path)
            slice(content)
        }
    }
}

extension ByteReader {
    mutating func files(max limit: Limit = .podBytes, extraBytes: Int = 0) throws(WireError) -> [String: [UInt8]] {
        var files: [String: [UInt8]] = [:]
        var last: String?
        for _ in 0..<(try count(max: .files, itemBytes: 2)) {
            let at = position
            let path = try string(max: .pathBytes)
            if let last, last >= path { throw .invalid(at: at, what: "order of files") }
            let content: ArraySlice<UInt8> = try slice(max: .requestBytes)
            guard content.count <= limit.maximum + extraBytes else { throw .overLimit(limit, found: content.count) }
            files[path] = Array(content)
            last = path
        }
        return files
    }
}
