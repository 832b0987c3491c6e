// What happens to the name of a checkpoint file. The kernel's events (inotify) tell that exactly. But a user has only 128
// instances of inotify by default, and each leaf needs its own. So a leaf that gets none compares the file's status instead.
import EventLoop
import Glibc
import Model
import PatternKit

enum CheckpointEvent {
    case renamed, written, removed
    /// The file has got other times or another mode.
    case touched
    /// Events are missing, because they came too fast.
    case overflow
}

protocol CheckpointEvents: AnyObject {
    /// The events since the last call.
    func read() -> [CheckpointEvent]
}

/// Keeps an instance of inotify from one attempt to the next. Closing one that has had a watch blocks for about 10 ms.
final class SpareInotify {
    private var instance: Int32?

    deinit { if let instance { close(instance) } }

    /// An instance without watches and events. Nil if the user has none left.
    fileprivate func take() -> Int32? {
        guard let spare = instance.take() else {
            let new: Int32 = inotify_init1(O_NONBLOCK | O_CLOEXEC)
            return new < 0 ? nil : new
        }
        readInotifyEvents(spare) { _, _ in }
        return spare
    }

    fileprivate func keep(_ unused: Int32) { if let other = exchange(&instance, with: unused) { close(other) } }
}

final class NotifiedEvents: CheckpointEvents {
    private static let mask: UInt32 = UInt32(
        IN_CREATE | IN_MODIFY | IN_ATTRIB | IN_MOVED_FROM | IN_MOVED_TO | IN_DELETE | IN_ONLYDIR | IN_EXCL_UNLINK)

    private let instance: Int32
    private let watch: Int32
    private let name: ArraySlice<UInt8>
    private let spare: SpareInotify

    /// Nil if the user has no instance or watch left.
    init?(of name: String, in directory: Int32, using spare: SpareInotify) {
        guard let instance = spare.take() else { return nil }
        let watch: Int32 = inotify_add_watch(instance, CheckpointPlace.path(through: directory), NotifiedEvents.mask)
        guard watch >= 0 else {
            close(instance)
            return nil
        }
        (self.instance, self.watch, self.name, self.spare) = (instance, watch, ArraySlice(name.utf8), spare)
    }

    deinit {
        inotify_rm_watch(instance, watch)
        spare.keep(instance)
    }

    func read() -> [CheckpointEvent] {
        var events: [CheckpointEvent] = []
        readInotifyEvents(instance) { event, name in
            func has(_ bits: Int32) -> Bool { event.mask & UInt32(bits) != 0 }
            guard !has(IN_Q_OVERFLOW) else { return events.append(.overflow) }
            guard event.wd == watch, name == self.name else { return }
            events.append(
                has(IN_MODIFY | IN_CREATE)
                    ? .written : has(IN_MOVED_TO) ? .renamed : has(IN_ATTRIB) ? .touched : .removed)
        }
        return events
    }
}

/// Finds every version that was renamed into place. It also takes a new file for one if that was written within a tick of
/// the file system's clock, or before the directory changed again, until the file is next written in place.
final class PolledEvents: CheckpointEvents {
    private let name: String
    private let directory: Int32
    /// The file at the last call. It stays open, so that no later one can get its inode number.
    private var last: (descriptor: Int32, status: stat)?

    /// - Parameter directory: must stay open.
    init(of name: String, in directory: Int32) {
        self.name = name
        self.directory = directory
        _ = read()
    }

    deinit { if let last { close(last.descriptor) } }

    func read() -> [CheckpointEvent] {
        // `O_PATH`, which Swift does not import, opens any kind of file without needing a permission.
        let descriptor: Int32 = openat(directory, name, 0o10_000_000 | O_NOFOLLOW | O_CLOEXEC)
        var (now, parent): (stat, stat) = (stat(), stat())
        fstat(descriptor, &now)
        fstat(directory, &parent)
        let before: (descriptor: Int32, status: stat)? = exchange(&last, with: descriptor < 0 ? nil : (descriptor, now))
        if let before { close(before.descriptor) }
        guard descriptor >= 0 else { return before == nil ? [] : [.removed] }
        // `touch` sets both times, and a write only one.
        let isTouched: Bool = now.st_atim.nanoseconds == now.modified
        guard let earlier = before?.status, earlier.st_ino == now.st_ino else {
            // A rename changes the directory and the file's status after the last write.
            let isRenamed: Bool = parent.modified >= now.modified || now.st_ctim.nanoseconds > now.modified || isTouched
            return [isRenamed ? .renamed : .written]
        }
        guard (earlier.st_size, earlier.modified) != (now.st_size, now.modified) else { return [] }
        return [isTouched && earlier.st_size == now.st_size ? .touched : .written]
    }
}
