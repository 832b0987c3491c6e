// Requests of a leaf or a merge to the file cache of its node, on a stream of ``StoreProtocol``. The node knows the job by the pod, so a
// request names no content and can reach none of another job.
import Protocol
import ScatterJobs

package enum FileCacheService {
    package static let name = "@files"
    package static let streams = StoreProtocol(name: "file cache", frameBytes: 8 << 20, concurrency: 1)
    /// The name of the working directory in each layer, and in the overlay.
    package static let workDirectory = "work"
    /// Where a container keeps its own copy of the files. The name is not hidden, because programs skip hidden paths.
    package static let copyDirectory = "/tmp/coterie-job"
}

/// The error `unavailable` means that the request should be repeated. After any other, the pod does without the cache.
package struct FileCacheRequest: TaggedRecord, Sendable {
    package enum Kind: String, TaggedName, Sendable {
        /// Mounts the job's files.
        case files
        /// Mounts them with the result of the setup, or asks this leaf to run the setup.
        case cachedSetup
        /// Announces the archive of the setup's result, which has about `bytes` bytes.
        case beginResult
        /// The attachment is the archive's next piece, or empty at its end.
        case resultPiece
        /// The result cannot be shared, so the other leaves need not wait for it.
        case withholdResult
        /// The disk was too full for the leaf's own copies.
        case lacksRoom
        /// Replaces the mounted overlay with a link to ``FileCacheService/copyDirectory``, which the pod then fills.
        case useCopy

        package static var absent: Kind { .files }
    }

    package var kind: Kind
    /// The job's key and run, as the pod has read them.
    package var key: UInt64 = 0
    package var run = 0
    package var bytes = 0

    package init(_ kind: Kind) { self.kind = kind }
    package static var absent: FileCacheRequest { FileCacheRequest(.files) }

    package mutating func fields(_ field: inout FieldCoder) {
        field(1, &kind)
        field(2, &key)
        field(3, &run)
        field(4, &bytes)
    }
}

/// What the node has mounted.
package struct MountedFiles: TaggedRecord, Sendable {
    package enum Setup: String, TaggedName, Sendable {
        /// The leaf runs the setup for itself.
        case own
        /// The leaf runs the setup, and sends its result. Only the files that a cached setup sees are mounted.
        case wanted
        case included

        package static var absent: Setup { .own }
    }

    package var setup: Setup = .own
    /// See ``ArrivalTimes/moved``.
    package var movedTimes: [UInt64] = []

    package init() {}
    package static var absent: MountedFiles { MountedFiles() }

    package mutating func fields(_ field: inout FieldCoder) {
        field(1, &setup)
        field(2, &movedTimes)
    }
}
