// Installs the files that shards have written into the directory of `--out`.
import EventLoop
import Glibc
import Model
import Transport

/// A shard's archive is unpacked into a hidden directory and checked. Only then are its files renamed into place, so
/// each appears whole, and a damaged archive changes nothing. Files from before the job are replaced. No link is
/// followed. If two shards write the same name, the first shard's file is kept, and ``clashes`` records the conflict so
/// that the caller can report the delivery as failed. Two names that only this disk takes for one are such a conflict
/// too, but the second file is kept under another name. So is a file that would replace an input that was edited after
/// its upload. A file gets no permission that the one it replaces lacked, and one whose content is already there is not
/// written again. The checked files of an in-place job go to an ``InPlaceDelivery`` instead.
///
/// Calls block. Make them on any thread, one at a time, including those of the installations.
package final class OutputFolder: @unchecked Sendable {
    private struct Owner {
        var shard: Int
        var isDirectory: Bool
    }

    /// The shard number that stands for the merge command.
    package static let merge = -1
    /// The search for files that the job did not write stops after this many entries.
    private static let visitLimit: Int = 10_000

    package private(set) var clashes: NameClashes = NameClashes()
    /// The local files that the job was given.
    package var inputs: UploadedFiles = UploadedFiles()
    package private(set) var inPlace: InPlaceDelivery?

    private let path: String
    /// The absolute path without links, with a slash at its end.
    private let root: String
    private let top: Int32
    private let describe: @Sendable (Int) -> String
    private var owners: [[UInt8]: Owner] = [:]
    /// The paths of what has been installed, by which a second spelling finds the first.
    private var byInode: [ino_t: [String]] = [:]
    private var byLikeness: [String: [[String]]] = [:]
    private var respellings: Respellings = Respellings()

    /// Creates the directory if it is missing.
    /// - Parameter describe: names a shard in errors, for example with its input file.
    package init(path: String, describe: @escaping @Sendable (Int) -> String = { "shard \($0)" }) throws(CoterieError) {
        try makeDirectory(path, mode: 0o777)
        guard access(path, W_OK) == 0, case let top = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), top >= 0 else {
            throw CoterieError(.badInput, "cannot write into \(path): \(errnoText())")
        }
        self.path = path
        root = (realPath(path) ?? absolutePath(path)).pathComponents().reduce("/") { $0 + $1 + "/" }
        self.top = top
        self.describe = { $0 == OutputFolder.merge ? "the merge" : describe($0) }
    }

    deinit { close(top) }

    /// Call this before the first file of an in-place job. See ``InPlaceDelivery/init(root:job:record:state:)``.
    package func deliverInPlace(job: String, record: PlaceRecord?, state: String) throws(CoterieError) {
        inPlace = try InPlaceDelivery(root: absolutePath(root), job: job, record: record, state: state)
    }

    /// Starts to receive a shard's archive. Installing a shard again only replaces its files.
    package func begin(shard: Int) throws(CoterieError) -> Installation {
        try Installation(in: Staging(self), shard: shard)
    }

    /// Installs whole archives, one after another, through one hidden directory. An empty one stands for a shard without files.
    package func install(_ archives: [(shard: Int, bytes: [UInt8])]) throws(CoterieError) {
        let staging = try Staging(self)
        do throws(CoterieError) {
            for (shard, bytes) in archives {
                guard !bytes.isEmpty else {
                    try inPlace?.record?.begin(shard, isRepeatable: true)
                    continue
                }
                let installation = try Installation(in: staging, shard: shard)
                try installation.take(bytes)
                try installation.place()
            }
        } catch {
            // If this fails too, those shards keep their inputs, and the next delivery applies them again.
            try? settle()
            throw error
        }
        try settle()
    }

    private func settle() throws(CoterieError) { try inPlace?.settle(clashes: &clashes) }

    package var hasReceivedFile: Bool { owners.values.contains { !$0.isDirectory } }

    /// A warning if the directory has files that this job did not write, because they could be mistaken for results.
    /// Hidden files and the job's inputs are ignored.
    package func otherFilesWarning() -> String? {
        // Without the list of inputs, the other files may be just those.
        guard inputs.areKnown else { return nil }
        var (folders, others, visits): ([String], [String], Int) = ([""], [], 0)
        while let folder = folders.popLast(), visits < OutputFolder.visitLimit {
            for entry in DirectoryEntry.all(in: path + "/" + folder) ?? [] where entry.bytes.first != UInt8(ascii: ".")
            {
                let name: String = folder + entry.name
                if let owner = owners[Array(name.utf8)] {
                    if owner.isDirectory { folders.append(name + "/") }
                    continue
                }
                if inputs.contains(root + name) { continue }
                visits += 1
                if entry.mayBeDirectory, fileStatus(path + "/" + name)?.kind == S_IFDIR {
                    folders.append(name + "/")
                } else if fileStatus(path + "/" + name).flatMap(installed) == nil {
                    others.append(name)
                }
            }
        }
        guard !others.isEmpty else { return nil }
        let count: String =
            "\(folders.isEmpty ? "" : "at least ")\(others.count) \(others.count == 1 ? "file" : "files")"
        let names: [String] = others.sorted().prefix(3).map(\.debugDescription) + (others.count > 3 ? ["…"] : [])
        return "\(path) also has \(count) that this job did not write: \(names.joined(separator: ", "))"
    }

    /// A hidden staging directory, which is removed when the last installation that uses it ends.
    fileprivate final class Staging {
        let folder: OutputFolder
        let name: String
        let descriptor: Int32
        /// The permissions that the user's umask allows.
        let modes: UInt32

        init(_ folder: OutputFolder) throws(CoterieError) {
            let name: String =
                (folder.inPlace?.stagingPrefix ?? ".coterie-") + hexadecimal(UInt64.random(in: 0 ... .max))
            var info = stat()
            guard mkdirat(folder.top, name, 0o777) == 0,
                case let opened = openDirectory([name], below: folder.top), fstat(opened, &info) == 0
            else { throw folder.cannotWrite }
            self.folder = folder
            self.name = name
            descriptor = opened
            // The shards of an in-place job have run with that umask.
            modes = folder.inPlace == nil ? info.permissions : 0o777
            // The files in it do not have their final modes yet.
            fchmod(opened, info.st_mode & 0o7700)
        }

        deinit {
            close(descriptor)
            unlinkat(folder.top, name, AT_REMOVEDIR)
        }
    }

    private var cannotWrite: CoterieError { CoterieError(.failed, "cannot write into \(path): \(errnoText())") }

    /// The installation of one archive. Releasing it before ``finish()`` discards the files that it has unpacked.
    package final class Installation: @unchecked Sendable {
        /// Nil once the installation has ended.
        private var staging: Staging?
        private let shard: Int
        private let writer: TreeWriter

        fileprivate init(in staging: Staging, shard: Int) throws(CoterieError) {
            let place: Int32 = fcntl(staging.descriptor, F_DUPFD_CLOEXEC, 0)
            guard place >= 0 else { throw staging.folder.cannotWrite }
            self.staging = staging
            self.shard = shard
            writer = TreeWriter(
                into: place, label: "the archive of \(staging.folder.describe(shard))", modes: staging.modes)
            writer.respellingTag = OutputFolder.tag(of: shard)
            if staging.folder.inPlace != nil { writer.ending = [] }
        }

        deinit { discard(writer.written) }

        package func take(_ bytes: [UInt8]) throws(CoterieError) { try writer.take(bytes) }

        /// Checks the unpacked files and moves them into place. Call this once, after the last bytes.
        package func finish() throws(CoterieError) {
            let folder: OutputFolder? = staging?.folder
            try place()
            try folder?.settle()
        }

        /// Like ``finish()``, but the inputs that an in-place shard has deleted stay until the folder is settled.
        fileprivate func place() throws(CoterieError) {
            guard let staging else { preconditionFailure("an installation is finished once") }
            var left: [TreeWriter.Written] = writer.written
            defer { discard(left) }
            try writer.finish()
            if let inPlace = staging.folder.inPlace {
                return try staging.folder.apply(writer, of: shard, from: staging, with: inPlace)
            }
            let items: [TreeWriter.Written] = staging.folder.withoutClashes(left, of: shard)
            staging.folder.respell(items, of: shard, unpackedBy: writer, in: staging.descriptor)
            for item in items { try staging.folder.check(item, of: shard) }
            for item in items { try staging.folder.move(item, of: shard, from: staging) }
            if items.count == left.count { left = left.filter(\.isDirectory) }
        }

        private func discard(_ items: [TreeWriter.Written]) {
            guard let staging = staging.take() else { return }
            for item in items.reversed() { item.remove(below: staging.descriptor) }
        }
    }

    private func apply(_ writer: TreeWriter, of shard: Int, from staging: Staging, with inPlace: InPlaceDelivery)
        throws(CoterieError)
    {
        for (wanted, saved) in writer.respelled {
            clashes.add(
                "\(shown(wanted)) of \(describe(shard))", takenFor: "another of its files", savedAs: shown(saved))
        }
        let given: GivenFiles = GivenFiles(decoding: writer.ending ?? [])
        let unpacked: InPlaceDelivery.Shard = InPlaceDelivery.Shard(
            number: shard, name: describe(shard), staging: root + staging.name + "/", items: writer.written,
            given: given, hasDeletions: given.files.values.contains(where: \.isDeleted))
        try inPlace.apply(unpacked, inputs: &inputs, clashes: &clashes, describe: describe)
    }

    /// Returns the items without those whose names another shard has already written, and without everything below
    /// those names.
    private func withoutClashes(_ items: [TreeWriter.Written], of shard: Int) -> [TreeWriter.Written] {
        var folders: [[UInt8]] = []
        return items.filter { item in
            let key: [UInt8] = item.key
            guard !folders.contains(where: { key.starts(with: $0) }) else { return false }
            guard let owner = owners[key], owner.shard != shard, !(owner.isDirectory && item.isDirectory) else {
                return true
            }
            clashes.add(shown(item.path), first: describe(owner.shard), second: describe(shard))
            if item.isDirectory { folders.append(key + [UInt8(ascii: "/")]) }
            return false
        }
    }

    static func tag(of shard: Int) -> String { shard == merge ? "the-merge" : "shard-\(shard)" }

    /// Chooses other names for the items that the disk takes for files of other shards, and records those as clashes,
    /// together with the ones that `writer` has found within the archive.
    private func respell(_ items: [TreeWriter.Written], of shard: Int, unpackedBy writer: TreeWriter, in staging: Int32)
    {
        func report(_ wanted: [String], takenFor other: [String]?, of owner: Int, savedAs place: [String]) {
            clashes.add(
                "\(shown(wanted)) of \(describe(shard))",
                takenFor: "\(other.map(shown) ?? "another file") of \(describe(owner))", savedAs: shown(place))
        }
        for (wanted, saved) in writer.respelled where owners[Respellings.key(saved)] == nil {
            let likeness: String = Respellings.likeness(wanted)
            let other: [String]? = items.first { Respellings.likeness($0.path) == likeness }?.path
            report(wanted, takenFor: other, of: shard, savedAs: respellings.place(of: saved))
        }
        let staged: Set<[UInt8]> = Set(writer.written.map(\.key))
        for item in items where owners[item.key] == nil {
            let place: [String] = respellings.place(of: item.path)
            guard let found = fileStatus(place, below: top), !(item.isDirectory && found.kind == S_IFDIR) else {
                continue
            }
            // Some disks give each spelling an inode number of its own. They still find the staged item under the other one.
            let other: [String]? =
                installed(found)
                ?? byLikeness[Respellings.likeness(place)]?.first {
                    !staged.contains(Respellings.key($0)) && fileStatus($0, below: staging) != nil
                }
            guard let other, let owner = owners[Respellings.key(other)] else { continue }
            respellings.add(item.path, tag: OutputFolder.tag(of: shard))
            report(place, takenFor: other, of: owner.shard, savedAs: respellings.place(of: item.path))
        }
    }

    /// The path under which this file was installed, if it was.
    private func installed(_ file: stat) -> [String]? {
        byInode[file.st_ino].flatMap { path in
            fileStatus(path, below: top).map { ($0.st_dev, $0.st_ino) == (file.st_dev, file.st_ino) } == true
                ? path : nil
        }
    }

    private func check(_ item: TreeWriter.Written, of shard: Int) throws(CoterieError) {
        let place: [String] = respellings.place(of: item.path)
        guard let kind = fileStatus(place, below: top)?.kind, (kind == S_IFDIR) != item.isDirectory else { return }
        let blocker: String = kind == S_IFDIR ? "a directory" : kind == S_IFLNK ? "a link" : "a file"
        throw CoterieError(
            .conflict, "cannot install \(shown(place)) of \(describe(shard)): \(blocker) has that name",
            hint: "rename it, or choose another --out")
    }

    private func move(_ item: TreeWriter.Written, of shard: Int, from staging: Staging) throws(CoterieError) {
        let place: [String] = respellings.place(of: item.path)
        let name: String = place.last ?? ""
        func failure() -> CoterieError {
            let reason: String = errnoText()
            return CoterieError(.failed, "cannot install \(shown(place)) of \(describe(shard)): \(reason)")
        }
        let target: Int32 = openDirectory(place.dropLast(), below: top)
        guard target >= 0 else { throw failure() }
        defer { close(target) }
        // The inode of a file with further hard links does not tell its spellings.
        var isShared: Bool = false
        if item.isDirectory {
            guard mkdirat(target, name, item.mode) == 0 || errno == EEXIST else { throw failure() }
        } else {
            let source: Int32 = openDirectory(item.path.dropLast(), below: staging.descriptor)
            guard source >= 0 else { throw failure() }
            defer { close(source) }
            let old: String = root + place.joined(separator: "/")
            let new: String = root + ([staging.name] + item.path).joined(separator: "/")
            let replaced: stat? = UploadedFiles.status(old)
            let change: UploadedFiles.Change? = replaced == nil ? nil : inputs.change(of: old)
            if let replaced {
                OutputFolder.setAccess(of: item.name, in: source, to: item.mode & replaced.permissions, like: replaced)
            }
            if let replaced, OutputFolder.areEqual(old, new) {
                // The file keeps its inode and time, so that make and backups see no change.
                unlinkat(source, item.name, 0)
                if change == nil {
                    OutputFolder.setAccess(of: name, in: target, to: item.mode & replaced.permissions, like: replaced)
                }
                isShared = replaced.st_nlink > 1
            } else if let change {
                let suffix: String = OutputFolder.freeSuffix(of: old, for: new, tag: OutputFolder.tag(of: shard))
                guard renameat(source, item.name, target, name + suffix) == 0 else { throw failure() }
                let saved: [String] = place.dropLast() + [name + suffix]
                owners[Respellings.key(saved)] = Owner(shard: shard, isDirectory: false)
                clashes.add(shown(place), change, resultOf: describe(shard), savedAs: shown(saved))
            } else {
                guard renameat(source, item.name, target, name) == 0 else { throw failure() }
                if inputs.contains(old) { inputs.add([old]) }
            }
        }
        var info = stat()
        if !isShared, fstatat(target, name, &info, AT_SYMLINK_NOFOLLOW) == 0, info.st_ino != 0 {
            byInode[info.st_ino] = place
        }
        guard owners[item.key] == nil else { return }
        for key in [item.key, Respellings.key(place)] {
            owners[key] = Owner(shard: shard, isDirectory: item.isDirectory)
        }
        byLikeness[Respellings.likeness(place), default: []].append(place)
    }

    private static func areEqual(_ one: String, _ other: String) -> Bool {
        linkTarget(other).map { $0 == linkTarget(one) } ?? ShardFile.areEqual(one, other)
    }

    /// The ending of a name beside `path` that is free, or has the content of `new` from an earlier delivery.
    static func freeSuffix(of path: String, for new: String, tag: String) -> String {
        var (suffix, number): (String, Int) = (".~\(tag)~", 1)
        while fileStatus(path + suffix) != nil, !areEqual(path + suffix, new) {
            number += 1
            suffix = ".~\(tag)-\(number)~"
        }
        return suffix
    }

    /// Gives a regular file a mode, and the group of `old`, and as root also its owner. Disks without modes refuse these calls.
    static func setAccess(of name: String, in directory: Int32, to wanted: mode_t, like old: stat) {
        var new: stat = stat()
        guard old.kind == S_IFREG, fstatat(directory, name, &new, AT_SYMLINK_NOFOLLOW) == 0, new.kind == S_IFREG else {
            return
        }
        var mode: mode_t = wanted
        // The members of another group had only the permissions of everybody.
        if new.st_gid != old.st_gid, fchownat(directory, name, .max, old.st_gid, AT_SYMLINK_NOFOLLOW) != 0 {
            mode &= 0o707 | (old.permissions & 0o7) << 3
        }
        if mode != new.permissions { fchmodat(directory, name, mode, 0) }
        if new.st_uid != old.st_uid { _ = fchownat(directory, name, old.st_uid, .max, AT_SYMLINK_NOFOLLOW) }
    }

    private func shown(_ place: [String]) -> String { ([path] + place).joined(separator: "/").debugDescription }
}
