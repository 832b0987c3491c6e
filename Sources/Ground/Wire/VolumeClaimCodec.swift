// PersistentVolumeClaims as bytes, and in the form of Kubernetes.
import Model

extension VolumeClaimTerms {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.varint(bytes)
        writer.bool(access == .onePod)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(bytes: try reader.varint(), access: try reader.bool() ? .onePod : .oneNode)
    }
}

extension VolumeClaimSpec {
    public func encode(into writer: inout ByteWriter) {
        writer.string(name)
        terms.encode(into: &writer)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            name: try reader.string(max: .nameBytes), terms: try VolumeClaimTerms(decoding: &reader))
    }

    /// The claim as a manifest, with the members in `metadata` added to its metadata, and `others` added at the top
    /// level.
    public func document(metadata: JSONMembers = [], with others: JSONMembers = []) -> JSONValue {
        let members: JSONMembers = .pairs([
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": .object(JSONMembers.pairs(["name": .string(name)]) + metadata), "spec": terms.document,
        ])
        return .object(members + others)
    }
}

extension VolumeClaimUse {
    func encode(into writer: inout ByteWriter) {
        writer.string(name)
        writer.bool(isReadOnly)
        writer.optional(template) { $1.encode(into: &$0) }
        writer.varint(uid)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            name: try reader.string(max: .nameBytes), isReadOnly: try reader.bool(),
            template: try reader.optional { (r: inout ByteReader) throws(WireError) in
                try VolumeClaimTerms(decoding: &r)
            }, uid: try reader.varint())
    }
}

extension VolumeClaimTerms {
    /// `{"storage":"10Gi"}`, as Kubernetes writes the size of a volume.
    public var capacity: JSONValue {
        var (number, unit) = (bytes, "")
        for next in ["Ki", "Mi", "Gi", "Ti"] where number > 0 && number % 1_024 == 0 {
            (number, unit) = (number / 1_024, next)
        }
        return ["storage": .string("\(number)\(unit)")]
    }

    /// The `spec` of a claim, which is also valid in the `volumeClaimTemplates` of a StatefulSet.
    fileprivate var document: JSONValue {
        [
            "accessModes": [.string(access.rawValue)], "resources": ["requests": capacity],
            "storageClassName": "local",
        ]
    }
}
