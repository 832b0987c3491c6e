// Tells whether a file of another user is still being written. The kernel tells that directly only to a file's owner,
// but it reports each write and close to anybody who may read the directory (inotify).
import EventLoop
import Glibc
import Model
import PatternKit

final class WriterWatch {
    private enum State {
        /// The file was created, but nothing has been written yet. A new hard link to an existing file causes the same
        /// event.
        case created(MonotonicTime)
        case written
        case closed
    }

    /// How long a new, empty file is assumed to have a writer. The limit is needed because inotify never reports the
    /// close of a file that was not opened for writing.
    private static let emptyLife: TimeSpan = .seconds(60)
    private static let directoryLimit: Int = 4_096
    private static let mask: UInt32 = UInt32(
        IN_CREATE | IN_MODIFY | IN_CLOSE_WRITE | IN_MOVED_FROM | IN_MOVED_TO | IN_DELETE | IN_ONLYDIR | IN_EXCL_UNLINK)

    private let loop: EventLoop
    private let includesSubdirectories: Bool
    private var descriptor: Int32
    private var watcher: ReadinessWatcher?
    /// The watched directories and the states of their files, by inotify watch descriptor.
    private var directories: [Int32: (path: String, files: [String: State])] = [:]

    /// If the kernel refuses a watch, the files concerned stay unknown.
    init(loop: EventLoop, includesSubdirectories: Bool) {
        self.loop = loop
        self.includesSubdirectories = includesSubdirectories
        descriptor = inotify_init1(O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else { return }
        watcher = try? ReadinessWatcher(loop: loop, descriptor: descriptor) { [weak self] in self?.readEvents() }
    }

    deinit { close() }

    func close() {
        watcher.take()?.close()
        if descriptor >= 0 { Glibc.close(descriptor) }
        descriptor = -1
    }

    /// Watches a directory. Returns its inotify watch descriptor, which is the same for all paths to that directory.
    @discardableResult
    func watch(_ directory: String) -> Int32? {
        guard descriptor >= 0, case let number = inotify_add_watch(descriptor, directory, WriterWatch.mask), number >= 0
        else { return nil }
        guard directories[number] != nil || directories.count < WriterWatch.directoryLimit else {
            inotify_rm_watch(descriptor, number)
            return nil
        }
        directories[number, default: (directory, [:])].path = directory
        return number
    }

    /// Whether a program has written to the file and not closed it since. Nil if it has not been written under this watch.
    func hasWriter(_ path: String, size: UInt64) -> Bool? {
        readEvents()
        switch watch(path.parentDirectory).flatMap({ directories[$0]?.files[lastComponent(path)] }) {
        case .created(let time): return size == 0 && loop.now - time < WriterWatch.emptyLife ? true : nil
        case .written: return true
        case .closed: return false
        case nil: return nil
        }
    }

    private func readEvents() {
        readInotifyEvents(descriptor) { take($0, name: String(decoding: $1, as: UTF8.self)) }
    }

    private func take(_ event: inotify_event, name: String) {
        func has(_ bits: Int32) -> Bool { event.mask & UInt32(bits) != 0 }
        if has(IN_Q_OVERFLOW) {
            directories = directories.mapValues { ($0.path, [:]) }
        } else if has(IN_IGNORED) {
            directories[event.wd] = nil
        } else if has(IN_ISDIR) {
            guard includesSubdirectories, has(IN_CREATE | IN_MOVED_TO), let parent = directories[event.wd] else {
                return
            }
            watch(parent.path + "/" + name)
        } else if has(IN_CREATE) {
            directories[event.wd]?.files[name] = .created(loop.now)
        } else if has(IN_MODIFY) {
            directories[event.wd]?.files[name] = .written
        } else {
            // A file that was renamed into the directory counts as closed, because programs rename a file once it is
            // complete.
            directories[event.wd]?.files[name] = has(IN_CLOSE_WRITE | IN_MOVED_TO) ? .closed : nil
        }
    }
}
