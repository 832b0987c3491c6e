// Explains why a job finds nothing in the cache, by comparing it with the last job that had the same leaf command. The
// explanation names files, variables and the parts of Python calls, but no values.
import EventLoop
import Model
import NodeCore
import Protocol
import ScatterCore
import ScatterJobs
import Wire

extension ContentCopies {
    private static let namedParts: Int = 4

    /// The explanation; empty if no earlier job had the same leaf command.
    /// - Parameter hasKnownKey: whether an earlier job had a shard with the same cache key as one of this job's shards.
    ///   If so, the explanation says that the result is unusable, instead of comparing the jobs.
    /// - Parameter preview: describes the data of a job that does not exist.
    func difference(of job: ScatterJob, context: ContentDigest, hasKnownKey: Bool, preview: JobPreview? = nil) async
        -> String
    {
        guard case (let earlier, var parts)? = view.jobs.cachePredecessor(of: job) else { return "" }
        let last: String = "gather \(earlier.id), the last job with this leaf"
        if hasKnownKey, earlier.state == .running { return "\(last), is still running" }
        guard !hasKnownKey else {
            return
                "earlier jobs had such shards, but their results have failed, may be wrong, were refreshed, or are gone"
        }
        if earlier.cacheKeys.last?.context != context { parts += await differentData(of: job, preview, from: earlier) }
        if parts.isEmpty, earlier.hasReleasedResults { return "the results of \(last), were removed to make room" }
        let more: Int = parts.count - ContentCopies.namedParts
        return "this differs from \(last): "
            + (parts.isEmpty ? ["the input"] : parts).prefix(ContentCopies.namedParts).joined(separator: ", ")
            + (more > 0 ? ", and \(more) more" : "")
    }

    private func differentData(of job: ScatterJob, _ preview: JobPreview?, from earlier: ScatterJob) async -> [String] {
        let isHeaderEqual: Bool = preview?.header ?? job.header.map(\.digest) == earlier.header.map(\.digest)
        let header: [String] = isHeaderEqual ? [] : ["the header"]
        let archives: [[[ContentDigest]]] = [job, earlier].map { $0.fileArchives.map { $0.map(\.digest) } }
        guard preview.map({ [$0.archive].filter { !$0.isEmpty } }) ?? archives[0] != archives[1] else { return header }
        let own: FileSums? = preview == nil ? await fileSums(of: job) : nil
        let new: [String: UInt32]? =
            if let preview {
                preview.sums.map { Dictionary($0.map { ($0.path, UInt32(clamping: $0.checksum)) }) { $1 } }
            } else {
                own?.values
            }
        guard let new, let old = await fileSums(of: earlier) else { return header + ["the shipped files"] }
        let (ours, theirs): ([String: String], [String: String]) = (own?.declared.parts ?? [:], old.declared.parts)
        let parts: [String] = ours.isEmpty || theirs.isEmpty ? [] : differentNames(ours, theirs)
        // The names of the Python client's own files mean nothing to a user, so the parts take their place.
        let paths: [String] = differentNames(new, old.values).filter {
            parts.isEmpty || !$0.hasPrefix(DeclaredDigests.folder)
        }
        return header + parts + paths.map { "the file \($0)" }
    }

    /// The names with different values, and then those that only one side has, which mostly follow from the others.
    private func differentNames<Value: Equatable>(_ new: [String: Value], _ old: [String: Value]) -> [String] {
        let changed: [String] = new.keys.filter { old[$0] != nil && new[$0] != old[$0] }
        return changed.sorted() + Set(new.keys).symmetricDifference(old.keys).sorted()
    }

    /// The checksums of the job's shipped files, by path. Nil if the archives are too large or no longer stored.
    private func fileSums(of job: ScatterJob) async -> FileSums? {
        let blobs: [Blob] = Array(job.fileArchives.joined())
        guard blobs.bytes <= FileSums.comparedBytes, !blobs.contains(where: \.isReleased) else { return nil }
        var sums = FileSums()
        for archive in job.fileArchives {
            sums.beginArchive()
            for blob in archive {
                guard let bytes = try? await fetch(blob, for: Job(key: job.key, owner: job.owner)) else { return nil }
                let next: FileSums? = await loop.blocking { [sums] in
                    var next: FileSums = sums
                    let added: Void? = try? blob.resolvedBytes > 0 ? next.add(references: bytes) : next.add(bytes)
                    return added == nil ? nil : next
                }
                guard let next else { return nil }
                sums = next
            }
        }
        return sums
    }
}
