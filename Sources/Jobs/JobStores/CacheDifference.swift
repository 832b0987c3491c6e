// Explains why a job finds nothing in the cache, by comparing it with the last job that had the same leaf command. The
// explanation names files and variables, but no values.
import EventLoop
import Model
import NodeCore
import ScatterCore
import ScatterJobs
import Wire

extension ContentCopies {
    /// Archives larger than this are not read just to explain a cache miss.
    private static let comparedBytes: Int = 256 << 20
    private static let namedParts: Int = 4

    /// The explanation; empty if no earlier job had the same leaf command.
    /// - Parameter hasKnownKey: whether an earlier job had a shard with the same cache key as one of this job's shards.
    ///   If so, the explanation says that the result is unusable, instead of comparing the jobs.
    func difference(of job: ScatterJob, context: ContentDigest, hasKnownKey: Bool) async -> String {
        guard case (let earlier, var parts)? = view.jobs.cachePredecessor(of: job) else { return "" }
        let last: String = "gather \(earlier.id), the last job with this leaf"
        if hasKnownKey, earlier.state == .running { return "\(last), is still running" }
        guard !hasKnownKey else {
            return
                "earlier jobs had such shards, but their results have failed, may be wrong, were refreshed, or are gone"
        }
        if earlier.cacheKeys.last?.context != context { parts += await differentData(of: job, from: earlier) }
        if parts.isEmpty, earlier.hasReleasedResults { return "the results of \(last), were removed to make room" }
        let more: Int = parts.count - ContentCopies.namedParts
        return "this differs from \(last): "
            + (parts.isEmpty ? ["the input"] : parts).prefix(ContentCopies.namedParts).joined(separator: ", ")
            + (more > 0 ? ", and \(more) more" : "")
    }

    private func differentData(of job: ScatterJob, from earlier: ScatterJob) async -> [String] {
        let header: [String] = job.header.map(\.digest) == earlier.header.map(\.digest) ? [] : ["the header"]
        let archives: [[[ContentDigest]]] = [job, earlier].map { $0.fileArchives.map { $0.map(\.digest) } }
        guard archives[0] != archives[1] else { return header }
        guard let new = await fileDigests(of: job), let old = await fileDigests(of: earlier) else {
            return header + ["the shipped files"]
        }
        return header + Set(new.keys).union(old.keys).filter { new[$0] != old[$0] }.sorted().map { "the file \($0)" }
    }

    /// The checksums of the job's shipped files, by path. Nil if the archives are too large or no longer stored.
    private func fileDigests(of job: ScatterJob) async -> [String: FileDigests.Value]? {
        let blobs: [Blob] = Array(job.fileArchives.joined())
        guard blobs.bytes <= ContentCopies.comparedBytes, !blobs.contains(where: \.isReleased) else { return nil }
        var digests = FileDigests()
        for archive in job.fileArchives {
            digests.reader = TarReader()
            for blob in archive {
                guard let bytes = try? await fetch(blob, for: Job(key: job.key, owner: job.owner)),
                    let next = await loop.blocking({ [digests] in
                        try? blob.resolvedBytes > 0 ? digests.adding(references: bytes) : digests.adding(bytes)
                    })
                else { return nil }
                digests = next
            }
        }
        return digests.values
    }
}

/// The kind, mode and checksum of each file in a series of archives. That is exact enough to name changed files in a
/// message. Modification times are ignored.
private struct FileDigests: Sendable {
    struct Value: Equatable {
        var kind: TarEntry.Kind
        var mode: UInt32
        var checksum: UInt32 = 0
    }

    var reader: TarReader = TarReader()
    private(set) var values: [String: Value] = [:]
    private var path: String = ""

    func adding(references blob: [UInt8]) throws(WireError) -> FileDigests {
        var next: FileDigests = self
        for file in try FileReference.all(inArchiveBlob: blob) {
            let checksum = UInt32(truncatingIfNeeded: file.content.digest?.word(0) ?? 0)
            next.values[file.entry.path] = Value(kind: file.entry.kind, mode: file.entry.mode, checksum: checksum)
        }
        return next
    }

    func adding(_ bytes: [UInt8]) throws(WireError) -> FileDigests {
        var next: FileDigests = self
        next.reader.feed(bytes)
        while let event = try next.reader.next() {
            switch event {
            case .entry(let entry):
                next.path = entry.path
                next.values[entry.path] = Value(kind: entry.kind, mode: entry.mode)
            case .content(let content):
                let before: UInt32 = next.values[next.path]?.checksum ?? 0
                next.values[next.path]?.checksum = CRC32C.checksum(content, continuing: before)
            }
        }
        return next
    }
}
