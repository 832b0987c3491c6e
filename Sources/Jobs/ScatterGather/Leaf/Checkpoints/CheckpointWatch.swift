// Finds the versions of a checkpoint file that count: those that were renamed into place, and not written to since. It
// goes by the kernel's events, because a file's times cannot always tell a rename from a write.
import EventLoop
import Glibc
import JobFiles
import Model
import PatternKit

/// One version. It stays open, because the command may replace or move it before it is stored.
final class OpenCheckpoint {
    let descriptor: Int32
    let status: stat
    fileprivate var isWritten: Bool = false
    /// Whether ``isIntact()`` has found a change that no event has explained yet.
    fileprivate var isDoubted: Bool = false
    private var modified: Int64

    fileprivate init(_ descriptor: Int32, _ status: stat) {
        self.descriptor = descriptor
        self.status = status
        modified = status.modified
    }

    deinit { close(descriptor) }

    /// Events show the writes under the checkpoint's name, and the status those under any other or through a mapping.
    func isIntact() -> Bool {
        var now = stat()
        if fstat(descriptor, &now) != 0 || now.st_size != status.st_size || now.modified != modified {
            isDoubted = true
        }
        return !isWritten && !isDoubted
    }

    /// Takes the time that `touch` has set. Returns whether that has removed a doubt.
    fileprivate func acceptTime() -> Bool {
        var now = stat()
        guard fstat(descriptor, &now) == 0, now.st_size == status.st_size else { return false }
        modified = now.modified
        return exchange(&isDoubted, with: false)
    }
}

final class CheckpointWatch {
    /// Programs may close a file just after the rename. One that is open for longer may lack what is still in a buffer.
    private static let closingTime: TimeSpan = .seconds(2)
    private static let directoryCheck: TimeSpan = .seconds(1)

    /// Called with a text that continues "shard 7 …".
    var onWarning: (String) -> Void = { _ in }
    private let place: CheckpointPlace
    private let inotify: SpareInotify
    private var directory: (descriptor: Int32, events: any CheckpointEvents)?
    private var checkAt: MonotonicTime = .zero
    /// When the file now in place was renamed there, as long as it has not been taken.
    private var renamedAt: MonotonicTime?
    private weak var inPlace: OpenCheckpoint?
    /// Whether a doubt about ``inPlace``, which may have ended its upload, has proved to be a `touch`.
    private var isCleared: Bool = false

    init(_ place: CheckpointPlace, inotify: SpareInotify) { (self.place, self.inotify) = (place, inotify) }

    deinit { if let directory { close(directory.descriptor) } }

    /// Call this before the command starts.
    func start(now: MonotonicTime) { _ = watchDirectory(now: now) }

    /// Returns a version to store, if there is a new one. Call this often, because the kernel's queue is limited.
    /// - Parameter isLast: whether the command has ended, which has closed its files.
    func look(isLast: Bool = false, now: MonotonicTime) -> OpenCheckpoint? {
        // The event of a `touch` follows the new time, so only a doubt that has outlasted the events means a write.
        if isLast { _ = inPlace?.isIntact() }
        _ = readEvents(now: now)
        if inPlace?.isDoubted == true { take(.written, now: now) }
        if isLast || now >= checkAt, watchDirectory(now: now) { noteUnseenFile() }
        if exchange(&isCleared, with: false), let inPlace { return inPlace }
        _ = inPlace?.isIntact()
        while let since = renamedAt, let directory {
            let file: OpenCheckpoint? = openFile(in: directory.descriptor)
            let isOpen: Bool =
                file.map { isOpenForWriting($0.descriptor) ?? ProcessTree.writes($0.descriptor, inFamilyOf: getpid()) }
                ?? false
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

    private func openFile(in directory: Int32) -> OpenCheckpoint? {
        let descriptor: Int32 = openat(directory, place.name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
        let code: Int32 = errno
        var status = stat()
        if descriptor >= 0, fstat(descriptor, &status) == 0, status.kind == S_IFREG {
            return OpenCheckpoint(descriptor, status)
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
        let events: [CheckpointEvent] = directory?.events.read() ?? []
        for event in events { take(event, now: now) }
        return !events.isEmpty
    }

    private func take(_ event: CheckpointEvent, now: MonotonicTime) {
        switch event {
        case .touched:
            if inPlace?.acceptTime() == true { isCleared = true }
            return
        case .written:
            inPlace?.isWritten = true
            warnOfWriting()
        case .overflow:
            inPlace?.isWritten = true
            warn("changes the directory of \(place.path) too fast to be followed", "give the file a folder of its own")
        case .renamed, .removed: break
        }
        inPlace = nil
        renamedAt = event == .renamed ? now : nil
    }

    /// Returns whether the watch is on another directory than before, as after the command has replaced it.
    private func watchDirectory(now: MonotonicTime) -> Bool {
        guard let opened = place.openParent() else { return false }
        checkAt = now + CheckpointWatch.directoryCheck
        var (status, earlier): (stat, stat) = (stat(), stat())
        fstat(opened, &status)
        // The earlier directory is still open, so its number cannot have been reused.
        if let directory, fstat(directory.descriptor, &earlier) == 0, FileIdentity(earlier) == FileIdentity(status) {
            close(opened)
            return false
        }
        if let replaced = directory.take() { close(replaced.descriptor) }
        let notified: (any CheckpointEvents)? = NotifiedEvents(of: place.name, in: opened, using: inotify)
        directory = (opened, notified ?? PolledEvents(of: place.name, in: opened))
        (renamedAt, inPlace) = (nil, nil)
        return true
    }

    private func noteUnseenFile() {
        guard let directory, faccessat(directory.descriptor, place.name, F_OK, AT_SYMLINK_NOFOLLOW) == 0 else { return }
        warn("has replaced the directory of \(place.path)", "keep the directory, and rename only the file")
    }
}
