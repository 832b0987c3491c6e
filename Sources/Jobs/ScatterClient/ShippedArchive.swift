// The archive of a job's shipped files, as the stretches that ``ArchiveCutter`` makes of it. The blobs of each stretch
// are remembered, so a later job reads only the stretches in which a file has changed. It has all unchanged blobs
// linked in one request. Nodes do not read those, so a damaged copy shows only when a leaf needs it.
import Client
import JobFiles
import Model
import ScatterCore
import ScatterJobs
import Security
import Wire

extension DigestMemory {
    init(of kind: String, at path: String) {
        self.init(of: kind, at: path, in: DefaultPaths.stateDirectory + "/digests")
    }
}

/// Calls block. Make them on any thread, one at a time.
package final class ShippedArchive: @unchecked Sendable {
    struct Stretch: Sendable {
        let files: [TreeFile]
        let isLast: Bool
        /// As first seen.
        fileprivate(set) var state: DataState = DataState([])
        /// Without holders. Nil if the stretch is not remembered.
        fileprivate(set) var blobs: [Blob]?

        func reader() -> TreeReader { TreeReader(files, hasEnd: isLast) }

        fileprivate var presentState: DataState {
            var state = DataState([isLast ? 1 : 0])
            state.add(files)
            return state
        }
    }

    private(set) var stretches: [Stretch]
    private let files: [TreeFile]
    /// Nil for a small archive.
    private var memory: DigestMemory?

    package init(_ files: [TreeFile]) {
        self.files = files
        let parts: [Range<Int>] = ArchiveCutter.stretches(of: files.map(\.entry))
        stretches = parts.map { Stretch(files: Array(files[$0]), isLast: $0.upperBound == files.count) }
        for number in stretches.indices { stretches[number].state = stretches[number].presentState }
        guard stretches.reduce(0, { $0 + $1.state.effort }) >= DataState.worthwhileEffort else { return }
        memory = DigestMemory(of: "shipped", at: ".")
        for number in stretches.indices {
            stretches[number].blobs = memory?.recall(stretches[number].state).flatMap {
                try? [Blob](encoded: Array($0))
            }
        }
    }

    /// Whether the blobs that the cluster has are not sent again, however small they are.
    package var isRemembered: Bool { memory != nil }

    func note(_ blobs: [Blob], ofStretch number: Int) {
        let names: [Blob] = blobs.map { Blob(digest: $0.digest, size: $0.size, holders: []) }
        memory?.note(names.encoded, for: stretches[number].state, later: stretches[number].presentState)
    }

    func save() { memory?.save() }

    /// The blobs of the whole archive, without storing them.
    package func blobs() throws(CoterieError) -> [Blob] {
        var all: [Blob] = []
        func name(_ blobs: [OutgoingBlob]) throws(CoterieError) {
            for blob in blobs {
                let hasher = try DataHasher()
                try hasher.add(blob.bytes[...])
                all.append(Blob(digest: try hasher.finish(), size: blob.bytes.count, holders: []))
            }
        }
        for stretch in stretches {
            if let known = stretch.blobs {
                all += known
                continue
            }
            let reader: TreeReader = stretch.reader()
            var cutter = ArchiveCutter()
            while case var rest = try reader.next()[...], !rest.isEmpty {
                while !rest.isEmpty { try name(cutter.take(&rest)) }
            }
            try name(cutter.finish())
        }
        return all
    }

    /// The archive's part of the cache's context; none without files.
    /// - Parameter check: throws if the digest is no longer wanted.
    func digests(check: () throws(CoterieError) -> Void) throws(CoterieError) -> [ContentDigest] {
        guard !files.isEmpty else { return [] }
        var (state, later): (DataState, DataState) = (DataState([2]), DataState([2]))
        for stretch in stretches { state.add(stretch.state) }
        if let known = memory?.recall(state).flatMap({ try? ContentDigest(encoded: Array($0)) }) { return [known] }
        let (reader, hasher): (TreeReader, DataHasher) = (TreeReader(files), try DataHasher())
        while case let bytes = try reader.next(), !bytes.isEmpty {
            try check()
            try hasher.add(archive: bytes[...])
        }
        let digest: ContentDigest = try hasher.finish()
        for stretch in stretches { later.add(stretch.presentState) }
        guard later.isSame(as: state) else {
            throw CoterieError(.failed, "a shipped file has changed while it was read", hint: "run the command again")
        }
        memory?.note(digest.encoded, for: state, later: later)
        return [digest]
    }

    /// Nil if the archive is too large to be read just for a message.
    package func sums() throws(CoterieError) -> [String: UInt32]? {
        guard stretches.reduce(0, { $0 + $1.state.bytes }) <= FileSums.comparedBytes else { return nil }
        let reader = TreeReader(files)
        var sums = FileSums()
        while case let bytes = try reader.next(), !bytes.isEmpty {
            guard (try? sums.add(bytes)) != nil else { return nil }
        }
        return sums.values
    }
}
