// The cluster-wide mapping from image names to images. The content of images is not here: nodes have it on their disks
// and give it to each other.
import Model
import Wire

extension SchedulingLimits {
    /// The maximum number of names of images.
    public static let images: Int = Limit.objects.maximum
}

/// The image for which a name stands now.
public struct ImageRecord: Hashable, Sendable {
    /// The whole name, as ``ImageReference/name``.
    public var name: String
    public var manifest: ContentDigest
    /// The size of all its blobs together.
    public var bytes: UInt64
    /// When the image got its name, by the clock of the client, in seconds since 1970.
    public var seconds: UInt64

    public init(name: String, manifest: ContentDigest, bytes: UInt64, seconds: UInt64) {
        self.name = name
        self.manifest = manifest
        self.bytes = bytes
        self.seconds = seconds
    }

    var document: JSONValue {
        [
            "name": .string(name), "digest": .string(manifest.description), "bytes": JSONValue(bytes),
            "createdAt": .string(LogTime.seconds(milliseconds: min(seconds, UInt64(UInt32.max)) * 1_000)),
        ]
    }

    func encode(into writer: inout ByteWriter) {
        writer.string(name)
        writer.string(manifest.digits)
        writer.varint(bytes)
        writer.varint(seconds)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        let name = try reader.string(max: .keyBytes)
        guard ImageReference(name)?.description == name,
            let manifest = ContentDigest(digits: try reader.string(max: 64))
        else { throw .invalid(at: at, what: "image") }
        self.init(name: name, manifest: manifest, bytes: try reader.varint(), seconds: try reader.varint())
    }
}

extension SchedulingMachine {
    mutating func nameImage(_ image: ImageRecord) -> SchedulingResult {
        guard imageTable[image.name] != nil || imageTable.count < SchedulingLimits.images else {
            return .refused(
                .busy, "\(SchedulingLimits.images) images are the most there may be",
                hint: "remove unused ones: coterie image list")
        }
        if imageTable[image.name]?.manifest == image.manifest { return .unchanged }
        imageTable[image.name] = image
        // Make the scheduler run again, because pods may be waiting for this image.
        haveWorkloadsChanged = true
        return .done
    }

    mutating func removeImage(_ name: String) -> SchedulingResult {
        imageTable.removeValue(forKey: name) == nil ? .notFound("image \(name)") : .done
    }

    /// All images, ordered by name.
    public var images: [ImageRecord] { imageTable.values.sorted { $0.name < $1.name } }
    public func image(named name: String) -> ImageRecord? { imageTable[name] }

    /// The JSON list of images. `architectures` are the CPU architectures of the cluster's nodes.
    public func imageListDocument(architectures: Set<String>) -> JSONValue {
        ["images": .array(images.map(\.document)), "architectures": .array(architectures.sorted().map { .string($0) })]
    }

    func encodeImages(into writer: inout ByteWriter) {
        writer.count(imageTable.count)
        for image in images { image.encode(into: &writer) }
    }

    mutating func decodeImages(from reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SchedulingLimits.images, itemBytes: 70)) {
            let image = try ImageRecord(decoding: &reader)
            imageTable[image.name] = image
        }
    }
}
