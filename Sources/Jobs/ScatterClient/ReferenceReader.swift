// Reads the data to which references point, through the node's content store. Small files are fetched many at a time,
// as bare byte ranges, and are checked against their digests here. For anything else, the node checks the whole blob.
import EventLoop
import Model
import Protocol
import ScatterCore
import ScatterJobs
import Security
import Wire

/// Confined to its handle's loop.
package final class ReferenceReader {
    private static let smallBytes: Int = 256 << 10
    /// The limits of one request for small files.
    private static let groupBytes: Int = 1 << 20
    private static let groupCount: Int = 1_024
    private static let fetchesInFlight: Int = 3

    private let handle: JobHandle
    private let isWanted: () -> Bool
    /// Whether a read has failed, so that its remaining fetches need not wait for nodes.
    private var hasFailed: Bool = false

    /// - Parameter isWanted: a read throws soon after this becomes false. Until then it waits for nodes that are down.
    package init(_ handle: JobHandle, while isWanted: @escaping () -> Bool = { true }) {
        self.handle = handle
        self.isWanted = isWanted
    }

    /// Passes the bytes to `take`, in order. Throws `notFound` if some are lost.
    package func read(_ references: some Sequence<DataReference>, _ take: ([UInt8]) async throws(CoterieError) -> Void)
        async throws(CoterieError)
    {
        var fetches: [LoopFuture<[UInt8]>] = []
        var group: [DataReference] = []
        var groupBytes: Int = 0
        func begin(_ fetch: @escaping () async throws(CoterieError) -> [UInt8]) async throws(CoterieError) {
            fetches.append(LoopFuture(on: handle.loop, fetch))
            if fetches.count >= ReferenceReader.fetchesInFlight { try await take(fetches.removeFirst().value()) }
        }
        func endGroup() async throws(CoterieError) {
            guard !group.isEmpty else { return }
            try await begin { [self, group] () throws(CoterieError) in try await fetch(small: group) }
            group = []
            groupBytes = 0
        }
        do throws(CoterieError) {
            for reference in references where reference.count > 0 {
                guard
                    reference.slices.isEmpty || reference.digest != nil && reference.count <= ReferenceReader.smallBytes
                else {
                    try await endGroup()
                    for slice in reference.slices {
                        try await begin { [self] () throws(CoterieError) in try await fetch(slice) }
                    }
                    continue
                }
                group.append(reference)
                groupBytes += reference.count
                if groupBytes >= ReferenceReader.groupBytes || group.count >= ReferenceReader.groupCount {
                    try await endGroup()
                }
            }
            try await endGroup()
            for fetch in fetches { try await take(fetch.value()) }
        } catch {
            hasFailed = true
            throw error
        }
    }

    package func bytes(of reference: DataReference) async throws(CoterieError) -> [UInt8] {
        var all: [UInt8] = []
        try await read([reference]) { all += $0 }
        return all
    }

    private func fetch(small references: [DataReference]) async throws(CoterieError) -> [UInt8] {
        let slices: [BlobSlice] = references.flatMap(\.slices)
        let answer: [UInt8]? =
            slices.isEmpty ? nil : try? await handle.content(ContentRequest(.slices, bytes: slices.encoded))
        var rest: ArraySlice<UInt8> = (answer ?? [])[...]
        var all: [UInt8] = []
        for reference in references {
            all += reference.inline
            guard !reference.slices.isEmpty else { continue }
            var bytes: [UInt8] = Array(rest.prefix(reference.count))
            rest = rest.dropFirst(reference.count)
            if (try? ContentHasher.digest(of: bytes)) != reference.digest {
                // The node then checks the whole blob, drops a damaged copy, and turns to another.
                bytes = []
                for slice in reference.slices { bytes += try await fetch(slice) }
                guard (try? ContentHasher.digest(of: bytes)) == reference.digest else {
                    throw CoterieError(.failed, "a file of a source does not have the content that its list names")
                }
            }
            all += bytes
        }
        return all
    }

    private func fetch(_ slice: BlobSlice) async throws(CoterieError) -> [UInt8] {
        var request = ContentRequest(.get, Blob(digest: slice.digest, size: 0, holders: []))
        request.offset = slice.offset
        request.count = slice.count
        request.staysCached = slice.count < Blob.usualBytes / 2
        let bytes: [UInt8] = try await handle.persist(in: request, needing: [slice.digest]) { [self] in
            !hasFailed && isWanted()
        }
        guard bytes.count == slice.count else { throw CoterieError(.failed, "a result of a source is incomplete") }
        return bytes
    }
}

extension JobHandle {
    /// How long a job may finish no shard before its root checks that the data of its sources can be reached.
    private static let borrowedCheckInterval: TimeSpan = .seconds(5)

    /// Repeats a request to the content store while nodes are down or full; ``blocker`` says why it waits. Throws
    /// `notFound` if one of the blobs that it needs is lost.
    package func persist(
        in request: ContentRequest, needing digests: [ContentDigest], while isWanted: () -> Bool = { true }
    )
        async throws(CoterieError) -> [UInt8]
    {
        let began: MonotonicTime = loop.now
        var located: MonotonicTime = began
        var hasWaited: Bool = false
        defer { if hasWaited { note(nil) } }
        while true {
            try checkOpen()
            guard isWanted() else { throw CoterieError(.failed, "the data is no longer wanted") }
            do { return try await content(request) } catch {
                guard error.isTransient || error.code == .tooLarge else { throw error }
                hasWaited = loop.now - began > JobHandle.quietWait
                if hasWaited { note(error) }
            }
            if loop.now - located > .seconds(1) {
                if let verdict = await refusalToLocate(digests), verdict.code == .notFound { throw verdict }
                located = loop.now
            }
            await loop.sleep(.milliseconds(100))
        }
    }

    private func refusalToLocate(_ digests: [ContentDigest]) async -> CoterieError? {
        do { _ = try await content(ContentRequest(.locate, bytes: digests.encoded)) } catch { return error }
        return nil
    }

    /// For the root of a job whose leaves read borrowed blobs: sets ``blocker`` while the job makes no progress and no
    /// running node has one of these blobs. The leaves wait for it, but cannot tell the user.
    package func watchBorrowedData() {
        guard job.hasReferenceShards else { return }
        loop.spawn { [self] in
            var noted: CoterieError?
            while (try? checkOpen()) != nil {
                let settled: Int = job.settledCount
                await loop.sleep(JobHandle.borrowedCheckInterval)
                let refusal: CoterieError? = job.settledCount == settled ? await refusalToLocate([]) : nil
                guard blocker == nil || blocker == noted else { continue }
                noted = refusal?.code == .unavailable ? refusal : nil
                note(noted)
            }
        }
    }

    /// The files that a blob of an archive of references lists.
    package func files(listedIn blob: Blob) async throws(CoterieError) -> [FileReference] {
        let bytes: [UInt8] = try await fetch(blob, keeps: false)
        do { return try FileReference.all(inArchiveBlob: bytes) } catch {
            throw CoterieError(.failed, "the list of the sources' files cannot be read: \(error)")
        }
    }
}
