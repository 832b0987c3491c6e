// How a job refers to the data of its sources. Its root links the sources' blobs into the job and lists them as
// *borrowed*, before it commits input that refers to them. From then on they are blobs of this job like any other: they
// get its number of copies, move off leaving nodes, and outlast the source.
import Model
import Scheduling
import Wire

/// The shards of an input segment whose data one node stores. Only a hint for assigning them.
public struct ShardHome: TaggedRecord, Sendable {
    public var node: NodeID
    public var shards: ShardSet

    public init(node: NodeID, shards: ShardSet) {
        self.node = node
        self.shards = shards
    }

    public static var absent: ShardHome { ShardHome(node: .absent, shards: ShardSet()) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &node)
        field(2, &shards)
    }
}

extension ScatterJob {
    /// Whether each shard's input is a list of references.
    public var hasReferenceShards: Bool { chain.usesReferences && chain.input != nil && spec.shardsAreFiles }

    public func borrowedBlob(_ digest: ContentDigest) -> Blob? {
        let index: Int = borrowed.partitioningIndex { $0.digest >= digest }
        return index < borrowed.count && borrowed[index].digest == digest ? borrowed[index] : nil
    }

    mutating func take(borrowed blobs: [Blob]) -> SchedulingResult {
        guard chain.usesReferences, chain.isReady, blobs.allSatisfy(\.isValid) else {
            return invalid("blob of a source")
        }
        var seen: Set<ContentDigest> = []
        let new: [Blob] = blobs.filter { borrowedBlob($0.digest) == nil && seen.insert($0.digest).inserted }
        guard !new.isEmpty else { return .unchanged }
        borrowed = (borrowed + new).sorted { $0.digest < $1.digest }
        return .done
    }

    /// Corrects a list of blobs that may be released. A release goes by digest, and a borrowed blob can also hold a
    /// reused result, so such a blob goes only when it is spent in both roles.
    /// - Parameter kept: further blobs that must stay.
    func accountingForBorrowed(_ spent: [Blob], sparing kept: [Blob]) -> [Blob] {
        guard !borrowed.isEmpty || !kept.isEmpty else { return spent }
        // A job that has succeeded can still run another merge, which needs the files for all shards.
        let isOver: Bool = isAbandoned || state == .succeeded && chain.files.isEmpty
        let needed: Set<ContentDigest> = Set((kept + (isOver ? [] : borrowed)).map(\.digest))
        let output: Set<ContentDigest> = isOver ? Set(outputBlobs.map(\.digest)) : []
        let unused: [Blob] = isOver ? borrowed.filter { !$0.isReleased && !output.contains($0.digest) } : []
        return spent.filter { !needed.contains($0.digest) } + unused
    }
}

extension [Blob] {
    /// For an archive: whether its blobs only list references to its files, and its size as a tar archive.
    public var holdReferences: Bool { first?.resolvedBytes ?? 0 > 0 }
    public var archiveBytes: Int { reduce(0) { $0 + ($1.resolvedBytes > 0 ? $1.resolvedBytes : $1.size) } }
}

extension ScatterJobMachine {
    /// The jobs that have yet to take data from this one.
    func readers(of job: ScatterJob) -> [ScatterJob] {
        dependents(of: job).compactMap { table[$0] }.filter { $0.unreadSources.contains { $0.key == job.key } }
    }

    /// Whether a new job may link the blobs of this source. The blobs of reused results also hold other results of the
    /// source's owner, which the permission to read the source does not cover.
    func mayBorrow(from named: JobSource, for job: ScatterJob) -> Bool {
        guard let source = table[named.id] else { return false }
        return job.owner.isEmpty || job.owner == source.owner || !source.spec.cache
    }

    /// The chain of a job that is being created.
    func newChain(of definition: ScatterJob, level: Int) -> JobChain {
        var chain: JobChain = definition.chain.submitted
        let lenders: [JobSource] = (definition.spec.shardsAreFiles ? chain.inputSources : []) + chain.files
        chain.usesReferences =
            level >= FeatureLevel.sourceReferences && !lenders.isEmpty
            && lenders.allSatisfy { mayBorrow(from: $0, for: definition) }
        if chain.isEach, let first = chain.input.flatMap({ table[$0.id] }) { chain.origin = first.shardOrigin }
        return chain
    }
}

// MARK: - Older clients

/// The fields of a record that need ``FeatureLevel/sourceReferences``. They travel beside the record, so that a client
/// of an earlier release can still follow the job.
private struct ReferenceFields: TaggedRecord {
    var chain: JobChain = .absent
    var eachJobs: [String] = []
    var afterJobs: [String] = []
    var homes: [[ShardHome]] = []

    static var absent: ReferenceFields { ReferenceFields() }

    mutating func fields(_ field: inout FieldCoder) {
        field(1, &chain)
        field(2, &eachJobs)
        field(3, &afterJobs)
        field(4, &homes)
    }
}

extension JobChain {
    var withoutReferenceFields: JobChain {
        var plain: JobChain = self
        plain.isEach = false
        plain.joined = []
        plain.origin = 0
        plain.after = []
        plain.hasWaited = false
        plain.usesReferences = false
        for index in plain.archive.indices { plain.archive[index].resolvedBytes = 0 }
        return plain
    }
}

extension ScatterJob {
    /// Clears the fields that an earlier release cannot decode, and returns them as text; empty if none is set.
    mutating func removeReferenceFields() -> String {
        guard chain.usesReferences || !chain.after.isEmpty else { return "" }
        let fields = ReferenceFields(
            chain: chain, eachJobs: spec.eachJobs, afterJobs: spec.afterJobs, homes: input.map(\.homes))
        chain = chain.withoutReferenceFields
        spec.eachJobs = []
        spec.afterJobs = []
        for index in input.indices { input[index].homes = [] }
        return Base64.encode(fields.encoded)
    }

    /// Undoes ``removeReferenceFields()``. Returns false if the text cannot be read.
    mutating func restoreReferenceFields(_ text: String?) -> Bool {
        guard let text else { return true }
        guard let bytes = Base64.decode(text), let fields = try? ReferenceFields(encoded: bytes) else { return false }
        chain = fields.chain
        spec.eachJobs = fields.eachJobs
        spec.afterJobs = fields.afterJobs
        for (index, homes) in zip(input.indices, fields.homes) { input[index].homes = homes }
        return true
    }
}
