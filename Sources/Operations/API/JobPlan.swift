// What a job would do, found without creating it: its shards, which of them would run and why, and the size of its upload.
import Client
import EventLoop
import JobFiles
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

package struct JobPlan {
    package struct Shard {
        package let label: String
        /// The size of its input, which the shards of a grid share.
        package let bytes: Int
        /// Why it would run; nil if the cache has its result.
        package fileprivate(set) var reason: String?
    }

    package fileprivate(set) var shards: [Shard]
    /// The most bytes of input, and of shipped files, that the client would send. It sends less if the data compresses, or
    /// earlier jobs have parts of it.
    package fileprivate(set) var inputBytes: Int = 0
    package fileprivate(set) var fileBytes: Int = 0
    package let warnings: [String]
}

extension ClusterAPI {
    /// The most blobs, and the most files, that one question lists.
    private static let previewedItems: Int = 10_000

    /// Reads the job's input, as far as its digests are not remembered. Stores nothing, neither here nor in the cluster.
    package func plan(_ request: SubmitRequest) async throws(CoterieError) -> JobPlan {
        let request: SubmitRequest = try await preparingShardFiles(of: request)
        let spec: ScatterGatherSpec = request.spec
        guard request.clusterHoldsResults else {
            throw CoterieError(
                .conflict, "a dry run needs feature level \(FeatureLevel.heldResults)", hint: "upgrade all nodes first")
        }
        guard !spec.takesInputFromJob, spec.fileFrom.isEmpty else {
            throw CoterieError(
                .badInput, "a dry run cannot look into the results of another job",
                hint: "it does not go with --each, --from and --file-from")
        }
        var question = JobPreview()
        question.job = try await definition(of: request)
        // A job that the cluster would refuse is refused before its input is read.
        _ = try await ask(question)
        let origin: LocalInput.Origin = request.localOrigin ?? .stream(InputSource(bytes: []))
        let (input, archive): (LocalInput, ShippedArchive) = try await computing {
            [files = request.allFiles, isChecked = request.isChecked, client = request.client] () throws(CoterieError)
            in
            let input = LocalInput(origin, for: spec, isChecked: isChecked, client: client, isDryRun: true)
            try input.complete()
            return (input, ShippedArchive(files))
        }
        let blobs: [Blob] = try await computing { () throws(CoterieError) in try archive.blobs() }
        let step: Int = spec.shardsPerInput
        let reason: String = spec.cache ? "--refresh runs every shard" : "the job has no --cache"
        var plan = JobPlan(
            shards: try input.labels().enumerated().map {
                JobPlan.Shard(label: $1, bytes: input.parts[$0 / step].bytes, reason: reason)
            }, warnings: input.warnings)
        if spec.cache, !spec.refresh { try await lookUp(&plan.shards, question, input, archive, blobs: blobs) }
        for (number, part) in input.parts.enumerated() {
            let runs: Bool = plan.shards[number * step..<(number + 1) * step].contains { $0.reason != nil }
            if runs || !input.isWorthSkipping { plan.inputBytes += part.bytes }
        }
        plan.inputBytes += input.header.count
        plan.fileBytes = blobs.reduce(0) { $0 + $1.size }
        for start in stride(from: 0, to: archive.isRemembered ? blobs.count : 0, by: ClusterAPI.previewedItems) {
            question.archive = blobs[start...].prefix(ClusterAPI.previewedItems).map(\.digest)
            for (blob, isStored) in zip(blobs[start...], try await ask(question).isStored) where isStored {
                plan.fileBytes -= blob.size
            }
        }
        return plan
    }

    private func lookUp(
        _ shards: inout [JobPlan.Shard], _ question: JobPreview, _ input: LocalInput, _ archive: ShippedArchive,
        blobs: [Blob]
    ) async throws(CoterieError) {
        var question: JobPreview = question
        let context: ContentDigest = try await computing { () throws(CoterieError) in try input.context(with: archive) }
        var unasked: ArraySlice<CacheRequest.Shard> = try input.lookups(in: context).map(\.shard)[...]
        var unexplained: [Int] = []
        while !unasked.isEmpty {
            question.lookup = CacheRequest(leading: unasked, in: context)
            let answer: CacheAnswer = try await ask(question).cache
            let changes: [Int: String] = Dictionary(answer.changes.map { ($0.shard, $0.text) }) { $1 }
            for shard in unasked.prefix(max(answer.count, 1)).map(\.number) {
                if answer.hits.contains(shard) {
                    shards[shard].reason = nil
                } else if let change = changes[shard] {
                    shards[shard].reason = change
                } else if answer.known.contains(shard) {
                    shards[shard].reason =
                        "its earlier run has failed or not ended, was refreshed, or its result is gone"
                } else {
                    unexplained.append(shard)
                }
            }
            unasked = unasked.dropFirst(max(answer.count, 1))
        }
        // If some shard's key is known, the command and the shipped files are not the cause.
        var reason: String = "its input is new or has changed"
        if !shards.isEmpty, unexplained.count == shards.count {
            question.lookup = CacheRequest(leading: [], in: context)
            reason = try await difference(question, header: input.header, archive, blobs: blobs)
        }
        for shard in unexplained { shards[shard].reason = reason }
    }

    private func difference(_ question: JobPreview, header: [UInt8], _ archive: ShippedArchive, blobs: [Blob])
        async throws(CoterieError) -> String
    {
        var question: JobPreview = question
        question.lookup.wantsDifference = true
        question.archive = blobs.prefix(ClusterAPI.previewedItems).map(\.digest)
        if !header.isEmpty {
            let hasher = try DataHasher()
            try hasher.add(header[...])
            question.header = [try hasher.finish()]
        }
        if let sums = try await computing({ () throws(CoterieError) in try archive.sums() }),
            sums.count <= ClusterAPI.previewedItems
        {
            question.sums = sums.map { JobPreview.FileSum($0.key, checksum: Int($0.value)) }
        }
        let difference: String = try await ask(question).cache.difference
        return difference.isEmpty ? "none of your jobs with --cache has this leaf" : difference
    }

    private func computing<Value: Sendable>(_ work: @escaping @Sendable () throws(CoterieError) -> Value)
        async throws(CoterieError) -> Value
    {
        try await loop.blocking { Result(catching: work) }.get()
    }

    private func ask(_ question: JobPreview) async throws(CoterieError) -> JobPreview.Answer {
        let order: JSONValue = ["verb": .string(JobPreview.verb), "preview": .string(Base64.encode(question.encoded))]
        let document: JSONValue = try await client.admin(order, deadline: .seconds(300))
        guard let bytes = document["answer"]?.stringValue.flatMap({ Base64.decode($0) }),
            let answer = try? JobPreview.Answer(encoded: bytes)
        else { throw CoterieError(.failed, "an answer of the wrong kind") }
        return answer
    }
}
