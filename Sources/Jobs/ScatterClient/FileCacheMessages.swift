// Requests that a leaf or a merge command sends to its node's file cache, on a stream of ``StoreProtocol``. The cache
// mounts the job's files into the pod as an overlay file system. It can also keep the *setup's result*, the files that
// the job's setup command produced, for other leaves. The node derives the job from the requesting pod, so a request
// names no content and cannot reach another job's files.
import Protocol
import ScatterJobs
import Wire

package enum FileCacheService {
    package static let name = "@files"
    package static let streams = StoreProtocol(name: "file cache", frameBytes: 8 << 20, concurrency: 1)
    /// The name of the working directory in each layer, and in the overlay.
    package static let workDirectory = "work"
    /// Where a container keeps its own copy of the files. The name is not hidden, because programs skip hidden paths.
    package static let copyDirectory = "/tmp/coterie-job"
}

/// A request to the file cache. After the error `unavailable`, the pod should repeat the request. After any other
/// error, the pod works without the cache.
package struct FileCacheRequest: TaggedRecord, Sendable {
    package enum Kind: String, TaggedName, Sendable {
        /// Mounts the job's files.
        case files
        /// Mounts the job's files together with the cached result of the setup, or asks this leaf to run the setup.
        case cachedSetup
        /// Announces the archive of the setup's result, which has about `bytes` bytes.
        case beginResult
        /// The request's attachment is the next piece of that archive. An empty attachment ends the archive.
        case resultPiece
        /// The setup's result cannot be shared, so the other leaves need not wait for it.
        case withholdResult
        /// Reports that the disk was too full for the leaf to make its own copy of the files.
        case lacksRoom
        /// Replaces the mounted overlay with a link to ``FileCacheService/copyDirectory``, which the pod then fills.
        case useCopy
        /// Fetches the value `name`. The answer is the path at which the pod can read it.
        case value

        package static var absent: Kind { .files }
    }

    package var kind: Kind
    /// The job's key and run, as the pod has read them.
    package var key: UInt64 = 0
    package var run = 0
    package var bytes = 0
    package var name: String = ""
    /// A revision of the job's record that the node must have reached.
    package var revision: Int = 0

    package init(_ kind: Kind) { self.kind = kind }
    package static var absent: FileCacheRequest { FileCacheRequest(.files) }

    package mutating func fields(_ field: inout FieldCoder) {
        field(1, &kind)
        field(2, &key)
        field(3, &run)
        field(4, &bytes)
        field(5, &name)
        field(6, &revision)
    }
}

/// What the node has mounted.
package struct MountedFiles: TaggedRecord, Sendable {
    package enum Setup: String, TaggedName, Sendable {
        /// The leaf runs the setup command, and does not share the result.
        case own
        /// The leaf runs the setup command, and sends the result to the cache. The mount contains only those of the
        /// job's files that the cached setup may depend on.
        case wanted
        case included

        package static var absent: Setup { .own }
    }

    package var setup: Setup = .own
    /// The modification times that the node changed when it unpacked the files. See ``ArrivalTimes/moved``.
    package var movedTimes: [UInt64] = []
    /// For a plain job, which gets no mount: the directories of the cache that hold the files, the lowest layer first.
    package var layers: [String] = []

    package init() {}
    package static var absent: MountedFiles { MountedFiles() }

    package mutating func fields(_ field: inout FieldCoder) {
        field(1, &setup)
        field(2, &movedTimes)
        field(3, &layers)
    }
}
