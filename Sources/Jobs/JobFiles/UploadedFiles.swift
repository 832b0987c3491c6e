// Remembers which local files a job was given, and their state at that time, so that `--out` can tell an input from an
// old result, and an edited input from an unchanged one.
//
// Paths and times mean something only on the client's file system, so they are stored there, in a file that has the
// job's id as its name. The Python client reads and writes the same files. Each line ends with a zero byte:
//
//     1 SUBMITTED TAKEN                    the job's `submittedAt`, and when the states were taken
//     SIZE MODIFIED CHANGED MODE LINKS PATH
//
// Times are in nanoseconds. A later line for the same path counts. A missing file only makes a delivery more cautious.
import EventLoop
import Glibc
import Model
import Transport

/// Calls block.
package struct UploadedFiles: Sendable {
    /// Why a file must not be replaced.
    enum Change {
        case edited
        /// The file is newer than the job, and is not known to be none of its inputs.
        case suspected
    }

    private struct Stamp: Sendable {
        /// The five numbers of a line.
        let numbers: [Int64]

        /// Of a link's target, if that is a regular file. Nil for anything but files and links.
        init?(_ path: String) {
            guard let info = UploadedFiles.status(path), info.kind == S_IFREG || info.kind == S_IFLNK else {
                return nil
            }
            numbers = [
                Int64(info.st_size), info.modified, info.st_ctim.nanoseconds, Int64(info.st_mode & 0o7777),
                Int64(clamping: info.st_nlink),
            ]
        }

        init?(fields: ArraySlice<ArraySlice<UInt8>>) {
            numbers = fields.compactMap { Int64(String(decoding: $0, as: UTF8.self)) }
            guard numbers.count == 5 else { return nil }
        }

        var changed: Int64 { numbers[2] }

        /// An editor can restore the modification time, but not the change time. `chmod` and `ln` also advance the latter.
        func hasContent(of other: Stamp) -> Bool {
            numbers[..<2] == other.numbers[..<2] && (changed == other.changed || numbers[3...] != other.numbers[3...])
        }

        func line(_ path: [UInt8]) -> [UInt8] { Array(numbers.map { "\($0) " }.joined().utf8) + path + [0] }
    }

    /// The oldest records are removed beyond these limits.
    private static let keptRecords: Int = 1_000
    private static let keptBytes: Int = 128 << 20

    /// By absolute path, in which only the last name can be a link. Nil if it is unknown which files the job was given.
    private var stamps: [[UInt8]: Stamp]? = [:]
    private var takenAt: Int64 = 0
    /// Where the record is stored, if it is.
    private var file: String?
    /// The inputs by the likeness of their last names, once a delivery has asked for that.
    private var namesakes: [String: [String]]?

    /// For a job without local files.
    package init() {}

    /// For a job that was given unknown files at this time.
    package init(unknownAt milliseconds: UInt64) {
        (stamps, takenAt) = (nil, Int64(min(milliseconds, 1 << 43)) * 1_000_000)
    }

    /// Takes the state of these files. Call this before they are read.
    /// - Parameter inherited: the records of the jobs whose results this job takes.
    package init(_ paths: [String], inherited: [UploadedFiles]) {
        var now: timespec = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        takenAt = (inherited.map(\.takenAt) + [now.nanoseconds]).min() ?? 0
        for other in inherited { stamps?.merge(other.stamps ?? [:]) { first, _ in first } }
        add(paths)
    }

    /// Nil if there is no readable record.
    /// - Parameter submitted: if set, the record of another job with the same id does not count.
    package init?(readingFrom file: String, submitted: String?) {
        guard let bytes = try? readFile(file, limit: 1 << 30) else { return nil }
        // What follows the last zero byte is empty, or a line whose writer was interrupted.
        let lines: ArraySlice<ArraySlice<UInt8>> = bytes.split(separator: 0, omittingEmptySubsequences: false)
            .dropLast()
        let head: [Substring] = String(decoding: lines.first ?? [], as: UTF8.self).split(separator: " ")
        guard head.count == 3, head[0] == "1", submitted.map({ $0 == head[1] }) ?? true, let time = Int64(head[2])
        else {
            return nil
        }
        (self.file, takenAt) = (file, time)
        for line in lines.dropFirst() {
            let fields: [ArraySlice<UInt8>] = line.split(separator: UInt8(ascii: " "), maxSplits: 5)
            guard fields.count == 6, let stamp = Stamp(fields: fields[..<5]) else { return nil }
            stamps?[Array(fields[5])] = stamp
        }
    }

    package var isEmpty: Bool { stamps?.isEmpty == true }
    var areKnown: Bool { stamps != nil }
    var places: [[UInt8]] { Array((stamps ?? [:]).keys) }

    /// The paths under which a record has this file: its own in its real folder, and that of a link's target.
    static func places(of relative: [UInt8], below root: String) -> [[UInt8]] {
        let path: String = root + "/" + String(decoding: relative, as: UTF8.self)
        let own: String? = realPath(path.parentDirectory).map {
            ($0 == "/" ? "" : $0) + "/" + (path.pathComponents().last ?? "")
        }
        return Array(Set([own, realPath(path)].compactMap { $0.map { Array($0.utf8) } }))
    }

    /// Stores the record if that is possible, and removes old ones.
    package mutating func save(as name: String, in folder: String, submitted: String) {
        var bytes: [UInt8] = Array("1 \(submitted) \(takenAt)".utf8) + [0]
        for (path, stamp) in stamps ?? [:] { bytes += stamp.line(path) }
        try? makeDirectory(folder, mode: 0o700)
        guard (try? writeFileDurably(folder + "/" + name, bytes, mode: 0o600)) != nil else { return }
        file = folder + "/" + name
        tidyStateFolder(folder, sparing: name, files: UploadedFiles.keptRecords, bytes: UploadedFiles.keptBytes)
    }

    /// Takes the present state of these files as the one that may be replaced, also in the stored record.
    package mutating func add(_ paths: [String]) {
        var folders: [[UInt8]: String] = [:]
        var lines: [UInt8] = []
        for path in paths {
            guard let stamp = Stamp(path) else { continue }
            let names: [String] = absolutePath(path).pathComponents()
            let folder: String = "/" + names.dropLast().joined(separator: "/")
            guard let real = folders[Array(folder.utf8)] ?? realPath(folder) else { continue }
            folders[Array(folder.utf8)] = real
            let target: String? = fileStatus(path)?.kind == S_IFLNK ? realPath(path) : nil
            for place in [(real == "/" ? "" : real) + "/" + (names.last ?? ""), target].compactMap({ $0 }) {
                guard let stamp = place == target ? Stamp(place) : stamp else { continue }
                stamps?[Array(place.utf8)] = stamp
                if file != nil { lines += stamp.line(Array(place.utf8)) }
            }
        }
        guard let file, case let descriptor = open(file, O_WRONLY | O_APPEND | O_CLOEXEC), descriptor >= 0 else {
            return
        }
        _ = writeAll(descriptor, lines)
        close(descriptor)
    }

    /// - Parameter path: absolute, and only its last name can be a link.
    func contains(_ path: String) -> Bool { stamps?[Array(path.utf8)] != nil }

    /// Nil if the file is no input, or is as it was uploaded.
    mutating func change(of path: String) -> Change? {
        guard !isEmpty, let now = Stamp(path) else { return nil }
        if let then = stamps?[Array(path.utf8)] { return now.hasContent(of: then) ? nil : .edited }
        return now.changed > takenAt && (!areKnown || mayBeInput(path)) ? .suspected : nil
    }

    /// Whether an input of this name has gone, as when its folder was moved, or is the same file by another path.
    private mutating func mayBeInput(_ path: String) -> Bool {
        func likeness(_ path: String) -> String { Respellings.likeness(path.pathComponents().suffix(1)) }
        if namesakes == nil {
            let paths: [String] = (stamps ?? [:]).keys.map { String(decoding: $0, as: UTF8.self) }
            namesakes = Dictionary(grouping: paths, by: likeness)
        }
        let own: stat? = fileStatus(path)
        return namesakes?[likeness(path)]?.contains { input in
            fileStatus(input).map { $0.st_dev == own?.st_dev && $0.st_ino == own?.st_ino } ?? true
        } == true
    }

    /// The status of a file, or of the regular file to which a link leads.
    static func status(_ path: String) -> stat? {
        fileStatus(path, followingLinks: true).flatMap { $0.kind == S_IFREG ? $0 : nil } ?? fileStatus(path)
    }
}
