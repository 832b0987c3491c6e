// Lets a job's input be uploaded again, even while an earlier upload is still under way. The same bytes are always cut
// into the same segments (stored parts of the input). So a segment that the job already has is only compared by its
// digest, and is not stored again.
import Model
import ScatterJobs
import Security

struct InputReplay {
    /// The digests of the segments that have been cut so far, in order. Nil while a segment is being stored.
    private var digests: [ContentDigest?] = []

    /// Counts the next segment. Returns false if the job already has one in its place.
    mutating func addSegment(to job: ScatterJob) throws(CoterieError) -> Bool {
        digests.append(nil)
        try check(job, from: digests.count, isComplete: false)
        return digests.count > job.input.count
    }

    /// Records the digest of a segment, and throws if the job has another.
    mutating func note(_ digest: ContentDigest, ofSegment number: Int, in job: ScatterJob) throws(CoterieError) {
        digests[number] = digest
        try check(job, from: number, isComplete: false)
    }

    /// Throws if the job's segments differ from these.
    /// - Parameter isComplete: the input has no more segments.
    func check(_ job: ScatterJob, from start: Int = 0, isComplete: Bool) throws(CoterieError) {
        let both: Int = min(digests.count, job.input.count)
        if let other = (min(start, both)..<both).first(where: {
            digests[$0] != nil && digests[$0] != job.input[$0].blob.digest
        }) {
            throw InputReplay.conflict(job, "differs after byte \(other > 0 ? job.input[other - 1].endByte : 0)")
        }
        if job.inputEnded, digests.count > job.input.count { throw InputReplay.conflict(job, "is shorter") }
        if isComplete, digests.count < job.input.count { throw InputReplay.conflict(job, "is longer") }
    }

    /// Throws unless the job's stored input header equals `header`. The job must be open, which means that its header
    /// has been committed.
    static func check(header: [UInt8], of job: ScatterJob) throws(CoterieError) {
        guard job.header.map(\.digest) == (header.isEmpty ? [] : [try digest(of: header)]) else {
            throw conflict(job, "has another header")
        }
    }

    private static func digest(of bytes: [UInt8]) throws(CoterieError) -> ContentDigest {
        do { return try ContentHasher.digest(of: bytes) } catch {
            throw CoterieError(.failed, "cannot hash the input: \(error)")
        }
    }

    private static func conflict(_ job: ScatterJob, _ how: String) -> CoterieError {
        CoterieError(
            .conflict, "gather \(job.id) has had other input, which \(how)",
            hint: "repeat an upload with the same bytes and parameters, or submit a new job")
    }
}
