// Finds the versions of a checkpoint file that count: those that were renamed into place, and not written to since. A
// file's times cannot tell that, so this reads the events of its directory (inotify).
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit

/// One version. It stays open, because the command may replace or move it before it is stored.
final class CheckpointFile {
    let descriptor: Int32
    let status: stat
    fileprivate var isWritten: Bool = false

    fileprivate init(_ descriptor: Int32, _ status: stat) {
        self.descriptor = descriptor
        self.status = status
    }

    deinit { close(descriptor) }

    /// Events show the writes under the checkpoint's name, and the status those under any other.
    var isIntact: Bool {
        var now = stat()
        return !isWritten && fstat(descriptor, &now) == 0 && now.st_size == status.st_size
            && now.modified == status.modified
    }
}

final class CheckpointWatch {
    private static let mask: UInt32 = UInt32(
        IN_CREATE | IN_MODIFY | IN_MOVED_FROM | IN_MOVED_TO | IN_DELETE | IN_ONLYDIR | IN_EXCL_UNLINK)
    /// Programs may close a file just after the rename. One that is open for longer may lack what is still in a buffer.
    private static let closingTime: TimeSpan = .seconds(2)
    private static let directoryCheck: TimeSpan = .seconds(1)

    /// Called with a text that continues "shard 7 …".
    var onWarning: (String) -> Void = { _ in }
    private let place: CheckpointPlace
    private let name: ArraySlice<UInt8>
    private var events: Int32 = -1
    private var directory: (descriptor: Int32, watch: Int32)?
    private var checkAt: MonotonicTime = .zero
    /// When the file now in place was renamed there, as long as it has not been taken.
    private var renamedAt: MonotonicTime?
    private weak var inPlace: CheckpointFile?

    init(_ place: CheckpointPlace) {
        self.place = place
        name = ArraySlice(place.name.utf8)
    }

    deinit {
        if let directory { close(directory.descriptor) }
        if events >= 0 { close(events) }
    }

    /// Call this before the command starts.
    func start(now: MonotonicTime) { _ = watchDirectory(now: now) }

    /// Returns a new version, if there is one. Call this often, because the kernel's queue is limited.
    /// - Parameter isLast: whether the command has ended, which has closed its files.
    func look(isLast: Bool = false, now: MonotonicTime) -> CheckpointFile? {
        _ = readEvents(now: now)
        if isLast || now >= checkAt, watchDirectory(now: now) { noteUnseenFile() }
        while let since = renamedAt, let directory {
            let file: CheckpointFile? = openFile(in: directory.descriptor)
            let isOpen: Bool = file.flatMap { isOpenForWriting($0.descriptor) } ?? false
            // Without a further event, this is the file that was renamed, and every writer had closed it.
            guard !readEvents(now: now) else { continue }
            if isOpen, now - since >= CheckpointWatch.closingTime {
                warn("keeps \(place.path) open for writing after the rename", "close the file first")
            }
            guard !isOpen else { return nil }
            renamedAt = nil
            guard !isLast || now - since < CheckpointWatch.closingTime else { return nil }
            inPlace = file
            return file
        }
        return nil
    }

    private func warn(_ fault: String, _ remedy: String) {
        onWarning("\(fault), so that version is no checkpoint; \(remedy)")
    }

    private func warnOfWriting() {
        warn(
            "writes \(place.path) in place",
            "write \(place.path).tmp, and then rename that to \(place.path), as with mv or Python's os.replace")
    }

    private func openFile(in directory: Int32) -> CheckpointFile? {
        let descriptor: Int32 = openat(directory, place.name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
        let code: Int32 = errno
        var status = stat()
        if descriptor >= 0, fstat(descriptor, &status) == 0, status.kind == S_IFREG {
            return CheckpointFile(descriptor, status)
        }
        if descriptor >= 0 { close(descriptor) }
        if descriptor >= 0 || code == ELOOP {
            warn("has put a link, a folder or a device at \(place.path)", "use a regular file, or tar for a folder")
        } else if code != ENOENT {
            warn("has a \(place.path) that cannot be read (\(errnoText(code)))", "let its owner read it")
        }
        return nil
    }

    /// Returns whether any event concerned the file.
    private func readEvents(now: MonotonicTime) -> Bool {
        var isConcerned: Bool = false
        readInotifyEvents(events) { event, name in
            func has(_ bits: Int32) -> Bool { event.mask & UInt32(bits) != 0 }
            if has(IN_IGNORED) { checkAt = .zero }
            guard has(IN_Q_OVERFLOW) || event.wd == directory?.watch && name == self.name else { return }
            isConcerned = true
            if has(IN_MODIFY | IN_Q_OVERFLOW) { inPlace?.isWritten = true }
            if has(IN_MODIFY | IN_CREATE) { warnOfWriting() }
            if has(IN_Q_OVERFLOW) {
                warn(
                    "changes the directory of \(place.path) too fast to be followed",
                    "give the file a folder of its own")
            }
            inPlace = nil
            renamedAt = has(IN_MOVED_TO) ? now : nil
        }
        return isConcerned
    }

    /// Returns whether the watch is on another directory than before, as after the command has replaced it.
    private func watchDirectory(now: MonotonicTime) -> Bool {
        if events < 0 { events = inotify_init1(O_NONBLOCK | O_CLOEXEC) }
        guard let opened = place.openParent() else { return false }
        checkAt = now + CheckpointWatch.directoryCheck
        let watch: Int32 =
            events < 0 ? -1 : inotify_add_watch(events, CheckpointPlace.path(through: opened), CheckpointWatch.mask)
        if watch < 0 {
            onWarning(
                "is unprotected, because its node cannot watch a directory; "
                    + "raise fs.inotify.max_user_instances and max_user_watches there")
        }
        guard watch >= 0, watch != directory?.watch else {
            close(opened)
            return false
        }
        if let directory {
            inotify_rm_watch(events, directory.watch)
            close(directory.descriptor)
        }
        directory = (opened, watch)
        (renamedAt, inPlace) = (nil, nil)
        return true
    }

    private func noteUnseenFile() {
        guard let directory, faccessat(directory.descriptor, place.name, F_OK, AT_SYMLINK_NOFOLLOW) == 0 else { return }
        warn("has replaced the directory of \(place.path)", "keep the directory, and rename only the file")
    }
}
