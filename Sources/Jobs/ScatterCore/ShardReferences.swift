// The input of a shard that takes the results of other jobs: a list of references, which the leaf resolves. It begins
// like a ``ShardBundle``, so its label is found in the same way.
//
//     the head of a bundle | version u8 | form u8 | failure | standard input | files
import Model
import ScatterJobs
import Wire

public struct ShardReferences: Equatable, Sendable {
    public enum Form: UInt8, Sendable {
        /// The shard is its only file, which is also its standard input.
        case file
        case withArgument
        case withoutArgument
    }

    private static let version: UInt8 = 1

    public var head: ShardBundle
    public var form: Form
    /// Why the shard fails without running; empty if it runs.
    public var failure: String = ""
    public var standardInput: DataReference = DataReference()
    public var files: [FileReference] = []

    public init(_ head: ShardBundle, form: Form) {
        self.head = head
        self.form = form
    }

    public var encoded: [UInt8] { encoded(head, asIdentity: false) }

    /// What a cache key covers: all that the shard gets, but not its label or where its data is stored.
    public var identity: [UInt8] {
        var unnamed: ShardBundle = head
        unnamed.label = ""
        return encoded(unnamed, asIdentity: true)
    }

    private func encoded(_ head: ShardBundle, asIdentity: Bool) -> [UInt8] {
        var writer = ByteWriter()
        writer.raw(head.encoded)
        writer.u8(ShardReferences.version)
        writer.u8(form.rawValue)
        writer.text(failure, max: GatherFailure.errorBytes)
        standardInput.write(to: &writer, asIdentity: asIdentity)
        for file in files { file.write(to: &writer, asIdentity: asIdentity) }
        return writer.bytes
    }

    public init(decoding bytes: [UInt8]) throws(CoterieError) {
        do throws(WireError) {
            guard let (head, count) = ShardBundle.decode(bytes[...]) else { throw .invalid(at: 0, what: "head") }
            var reader = ByteReader(bytes.dropFirst(count))
            guard try reader.u8() == ShardReferences.version, let form = Form(rawValue: try reader.u8()) else {
                throw .invalid(at: count, what: "version")
            }
            self.head = head
            self.form = form
            failure = try reader.string(max: GatherFailure.errorBytes)
            standardInput = try DataReference(reading: &reader)
            files = try FileReference.all(in: reader.rest())
        } catch { throw CoterieError(.failed, "the references of a shard cannot be read: \(error)") }
    }

    /// The byte ranges of blobs that the shard reads.
    public var slices: [BlobSlice] { standardInput.slices + files.flatMap(\.content.slices) }

    /// The shard as a client would have uploaded it, without its standard input.
    public var resolved: some Sequence<DataReference> {
        var beginning: [DataReference] = [DataReference(inline: head.encoded)]
        var archived: [FileReference] = files
        if form == .file, let file = archived.popLast() {
            var head = FileShardHead(path: file.entry.path)
            head.mode = file.entry.mode
            beginning = [DataReference(inline: head.encoded), file.content]
        }
        let ending: [DataReference] = archived.isEmpty ? [] : [DataReference(inline: TarEntry.end)]
        return (0..<archived.count + 2).lazy.flatMap { [beginning, archived] (number: Int) -> [DataReference] in
            number == 0 ? beginning : number <= archived.count ? archived[number - 1].archived : ending
        }
    }

    /// The nodes on which the shard should run, because they store most of its data. Empty if the shard is so small that
    /// it may run anywhere.
    public func homes(holders: (ContentDigest) -> [NodeID]) -> [NodeID] {
        let slices: [BlobSlice] = slices
        guard slices.reduce(0, { $0 + $1.count }) >= GatherMachine.locatedBytes else { return [] }
        var held: [NodeID: Int] = [:]
        for slice in slices { for node in holders(slice.digest) { held[node, default: 0] += slice.count } }
        return GatherMachine.mainHolders(among: held)
    }
}
