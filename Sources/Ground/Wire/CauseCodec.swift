// Binary and JSON encodings of the causes of failures and waits, and of the problems that a node finds in a pod.
import Model

extension ByteWriter {
    public mutating func cause(_ cause: Cause) { text(cause.name, max: Cause.nameBytes) }
}

extension ByteReader {
    public mutating func cause() throws(WireError) -> Cause { Cause(name: try string(max: Cause.nameBytes)) }
}

extension Cause {
    /// Nil unless the value is a name.
    public init?(document: JSONValue?) {
        guard let name = document?.stringValue else { return nil }
        self.init(name: name)
    }
}

extension [WaitReason] {
    /// Reads the reasons why a scatter job waits from the job's JSON document.
    public init(inGather document: JSONValue) {
        self = WaitReason.list(
            (document["waiting"]?.arrayValue ?? []).compactMap(\.stringValue),
            causes: (document["waitingCauses"]?.arrayValue ?? []).compactMap { Cause(document: $0) })
    }

    /// The members of a scatter job's document that say why it waits.
    public var gatherMembers: JSONMembers {
        guard !isEmpty else { return [] }
        return .pairs([
            "waiting": .array(map { .string($0.text) }), "waitingCauses": .array(map { .string($0.cause.name) }),
        ])
    }
}

extension PodFindings {
    private static let noticeLimit: Int = 2 * PodLimits.containers * ContainerNotice.Kind.allCases.count

    func encode(into writer: inout ByteWriter) {
        writer.bool(hasOutdatedImage)
        writer.count(min(notices.count, PodFindings.noticeLimit))
        for notice in notices.prefix(PodFindings.noticeLimit) {
            writer.text(notice.container, max: Limits.nameBytes)
            writer.string(notice.kind.rawValue)
            writer.text(notice.text, max: ContainerNotice.textBytes)
            writer.optional(notice.since) { $0.varint($1) }
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(hasOutdatedImage: try reader.bool())
        for _ in 0..<(try reader.count(max: PodFindings.noticeLimit, itemBytes: 4)) {
            notices.append(
                ContainerNotice(
                    container: try reader.string(max: Limits.nameBytes), try reader.named("kind of notice"),
                    try reader.string(max: ContainerNotice.textBytes),
                    since: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.varint() }))
        }
    }
}
