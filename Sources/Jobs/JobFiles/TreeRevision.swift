// Unpacks a job's archive into an empty directory, or into one that has an earlier version of it. A *stretch* is a run
// of blobs that holds only whole entries. The files of stretches that both versions have are left as they are. The
// result is the same tree either way.
import EventLoop
import Glibc
import Model
import Wire

/// An update can fail, for example if one entry depends on another, as a hard link does. After any error the directory
/// holds neither version, and the archive must be unpacked into an empty directory. Calls block. Make them on any
/// thread, one at a time.
package final class TreeRevision: @unchecked Sendable {
    package struct Outcome: Sendable {
        package var times: ArrivalTimes
        /// The listing from which a later version can update this tree; nil if the tree cannot be updated.
        package var listing: TreeListing?
        /// How much more of the disk a revised tree takes than before; nil if the directory was empty.
        package var growth: Int?
    }

    private enum Stretch {
        case kept(TreeListing.Stretch)
        /// A newly unpacked stretch: the digests of its blobs, and the range of its entries in the writer's `written`
        /// list.
        case new([ContentDigest], Range<Int>)
    }

    private static let diskBlockBytes: Int = 512

    /// The positions of the blobs that ``take(_:)`` needs, in their order.
    package private(set) var wanted: [Int] = []

    private let directory: String
    private let digests: [ContentDigest]
    private let writer: TreeWriter
    /// The stretches that are kept from the earlier version, by the position of their first blob.
    private var kept: [Int: TreeListing.Stretch] = [:]
    private var stretches: [Stretch] = []
    /// The position of the next blob, and the first blob and entry of the stretch that is being written.
    private var position: Int = 0
    private var start: (blob: Int, entry: Int) = (0, 0)
    private var removedBytes: Int = 0

    /// - Parameters:
    ///   - digests: the digests of the archive's blobs.
    ///   - earlier: the listing of the version that the directory holds; nil if the directory is empty.
    package init(of directory: String, to digests: [ContentDigest], from earlier: TreeListing?) throws(CoterieError) {
        self.directory = directory
        self.digests = digests
        writer = try TreeWriter(into: directory, label: "the shipped files")
        writer.isRevising = earlier != nil
        try remove(plan(with: earlier?.stretches ?? []))
        try passKeptStretches()
    }

    private var mismatch: CoterieError { CoterieError(.conflict, "the shipped files do not fit the earlier ones") }

    /// Decides which old stretches are kept and which blobs must be read. Returns the old stretches that are not kept.
    private func plan(with old: [TreeListing.Stretch]) -> [TreeListing.Stretch] {
        var unused: [ContentDigest?: [Int]] = Dictionary(grouping: old.indices) { old[$0].digests.first }
        var next: Int = 0
        while next < digests.count {
            let match: Int? = unused[digests[next]]?.first { index in
                let isLast: Bool = next + old[index].digests.count == digests.count
                return digests[next...].starts(with: old[index].digests) && isLast == (index == old.count - 1)
            }
            if let match {
                unused[digests[next]]?.removeAll { $0 == match }
                kept[next] = old[match]
            } else {
                wanted.append(next)
            }
            next += match.map { old[$0].digests.count } ?? 1
        }
        return unused.values.joined().sorted().map { old[$0] }
    }

    private func remove(_ old: [TreeListing.Stretch]) throws(CoterieError) {
        let top: Int32 = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard top >= 0 else { throw writeFailure("cannot write into \(directory)") }
        defer { close(top) }
        for stretch in old {
            let files: [TreeWriter.Written] = try stretch.files()
            removedBytes += diskBytes(of: files + stretch.directories)
            for file in files where !file.remove(below: top) { throw mismatch }
        }
        // Removing a directory fails if it still holds kept entries, and it then stays. The new archive must still list
        // that directory before those entries, which `passKeptStretches` checks.
        for folder in old.flatMap(\.directories).reversed() { folder.remove(below: top) }
    }

    private func diskBytes(of items: some Sequence<TreeWriter.Written>) -> Int {
        items.reduce(0) { sum, item in
            let status: stat? = fileStatus(directory + "/" + item.path.joined(separator: "/"))
            return sum + Int(status?.st_blocks ?? 0) * TreeRevision.diskBlockBytes
        }
    }

    /// Takes the next of the ``wanted`` blobs.
    package func take(_ blob: [UInt8]) throws(CoterieError) {
        try writer.take(blob)
        position += 1
        if writer.isBetweenEntries || position == digests.count {
            stretches.append(.new(Array(digests[start.blob..<position]), start.entry..<writer.written.count))
            start = (position, writer.written.count)
        }
        try passKeptStretches()
    }

    /// Takes the next bytes of an archive that has no blobs of its own. Such a tree gets no listing.
    package func take(unlisted bytes: [UInt8]) throws(CoterieError) { try writer.take(bytes) }

    private func passKeptStretches() throws(CoterieError) {
        while let stretch = kept[position] {
            guard writer.isBetweenEntries, stretch.parents.allSatisfy(writer.hasDirectory),
                stretch.directories.allSatisfy(writer.adopt)
            else { throw mismatch }
            stretches.append(.kept(stretch))
            position += stretch.digests.count
            start = (position, writer.written.count)
            if position == digests.count { try writer.take(TarEntry.end) }
        }
    }

    /// Call it after the last of the ``wanted`` blobs.
    package func finish() throws(CoterieError) -> Outcome {
        guard writer.hasIndependentEntries || !writer.isRevising else { throw mismatch }
        // If one file's modification time is in the future, ``ArrivalTimes`` may move the times of all other files too.
        // The kept files then also need new times.
        let newest: [Int64] = kept.values.compactMap(\.newestTime)
        let datesAll: Bool =
            !kept.isEmpty
            && (newest.count < kept.count
                || !ArrivalTimes(newest + writer.written.compactMap(\.modified)).moved.isEmpty)
        for stretch in kept.values where datesAll {
            guard try stretch.files().allSatisfy(writer.adopt) else { throw mismatch }
        }
        try writer.finish()
        utimensat(AT_FDCWD, directory, nil, 0)
        var growth: Int = -removedBytes
        var listed: [TreeListing.Stretch] = []
        for stretch in stretches {
            switch stretch {
            case .kept(let old) where datesAll:
                listed.append(.init(old.digests, items: try old.directories[...] + old.files(), times: writer.times))
            case .kept(let old): listed.append(old)
            case .new(let digests, let entries):
                listed.append(.init(digests, items: writer.written[entries], times: writer.times))
                if writer.isRevising { growth += diskBytes(of: writer.written[entries]) }
            }
        }
        return Outcome(
            times: writer.times, listing: writer.hasIndependentEntries && !digests.isEmpty ? TreeListing(listed) : nil,
            growth: writer.isRevising ? growth : nil)
    }
}
