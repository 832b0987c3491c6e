// Tells a ``RestoredTree`` which entries a shard may have changed, so that it need not compare all of them (inotify).
//
// Each file has a watch of its own, because a directory hears nothing of a hard link to one of its files, nor of a write
// through that link. A write to a shared mapping has no event either, but closing the file has one. The events only
// choose what is compared, so a needless one costs nothing but time.
import Glibc
import Model
import PatternKit

final class ChangeWatch {
    private static let events: UInt32 = UInt32(
        IN_MODIFY | IN_ATTRIB | IN_CLOSE_WRITE | IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO | IN_DELETE_SELF
            | IN_MOVE_SELF | IN_DONT_FOLLOW | IN_EXCL_UNLINK)

    /// Negative once the kernel has refused a watch. All entries are then compared.
    private var queue: Int32 = inotify_init1(Int32(IN_NONBLOCK | IN_CLOEXEC))
    /// The absolute paths under which each watch was added.
    private var paths: [Int32: [RawPath]] = [:]
    /// The watch of each directory whose entries are all watched.
    private var directories: [RawPath: Int32] = [:]
    /// Entries that cannot be watched, such as unreadable ones.
    private var unwatched: Set<RawPath> = []
    /// For each directory, the names that have changed or have a change below them.
    private var changed: [RawPath: Set<RawPath>] = [:]
    private var hasAdded: Bool = false

    deinit { if queue >= 0 { close(queue) } }

    /// Reads what has happened since ``finish()``. Call this before the trees are restored.
    func collect() {
        guard queue >= 0 else { return }
        var seen: Set<Int32> = []
        readInotifyEvents(queue) { event, name in
            // After an overflow, events are missing, so all entries are compared once.
            if event.mask & UInt32(IN_Q_OVERFLOW) != 0 { forgetDirectories() }
            guard !name.isEmpty || seen.insert(event.wd).inserted else { return dropIfEnded(event) }
            let entry = RawPath(c: name.map { CChar(truncatingIfNeeded: $0) } + [0])
            for path in paths[event.wd] ?? [] { note(path / entry) }
            dropIfEnded(event)
        }
        for path in exchange(&unwatched, with: []) { note(path) }
    }

    /// Discards the events that the restoring itself has caused.
    func finish() {
        guard queue >= 0, hasAdded || !changed.isEmpty else { return }
        readInotifyEvents(queue) { event, _ in dropIfEnded(event) }
        changed = [:]
        hasAdded = false
    }

    /// Has all entries compared at the next opportunity.
    func forgetDirectories() { directories = [:] }

    /// The names in a directory that may have changed. Nil if this is another directory than the last time: the caller
    /// must then look at all its entries, and ``watch(_:)`` them.
    /// - Parameter upper: the directory in an overlay's upper layer. An entry appears there when it is first changed, so
    ///   the entries of the lower layers need no watches.
    func changedNames(in directory: RawPath, upper: @autoclosure () -> RawPath?) -> Set<RawPath>? {
        guard let added = add(directory, as: directory) else { return nil }
        if directories[directory] == added { return changed[directory] ?? [] }
        let isWhole: Bool = upper().map { add($0, as: directory) != nil } ?? true
        directories[directory] = isWhole ? added : nil
        hasAdded = true
        return nil
    }

    /// Like ``changedNames(in:upper:)``, but a nil leaves the caller no duty.
    func knownChanges(in directory: RawPath) -> Set<RawPath>? {
        guard let known = directories[directory], add(directory, as: directory) == known else { return nil }
        return changed[directory] ?? []
    }

    /// Watches an entry that is in its known state, or a directory whose contents are not restored.
    func watch(_ path: RawPath) { _ = add(path, as: path) }

    private func add(_ watched: RawPath, as path: RawPath) -> Int32? {
        guard queue >= 0 else { return nil }
        let added: Int32 = inotify_add_watch(queue, watched.c, ChangeWatch.events)
        guard added >= 0 else {
            if errno == ENOSPC || errno == ENOMEM { giveUp() } else { unwatched.insert(path) }
            return nil
        }
        if paths[added]?.contains(path) != true { paths[added, default: []].append(path) }
        return added
    }

    /// Returns all watches, because the user's other programs share the limit.
    private func giveUp() {
        close(queue)
        queue = -1
        paths = [:]
        directories = [:]
        changed = [:]
    }

    private func note(_ path: RawPath) {
        var path: RawPath = path
        while let (parent, name) = path.parentAndName, changed[parent, default: []].insert(name).inserted {
            path = parent
        }
    }

    private func dropIfEnded(_ event: inotify_event) {
        if event.mask & UInt32(IN_IGNORED) != 0 { paths[event.wd] = nil }
    }
}

/// Decides when a leaf starts a ``ChangeWatch``. A user has few inotify instances, often 128, so a leaf takes one only
/// if comparing all entries has cost a noticeable part of its time.
struct ComparisonCost {
    private static let least: Duration = .milliseconds(5)
    private static let inverseShare: Int = 100

    private var first: ContinuousClock.Instant?
    private var spent: Duration = .zero

    /// Counts the comparison after a shard. Returns whether a watch would pay.
    mutating func add(from began: ContinuousClock.Instant, to ended: ContinuousClock.Instant) -> Bool {
        guard let first else {
            first = ended
            return false
        }
        spent += ended - began
        return spent > ComparisonCost.least && spent * ComparisonCost.inverseShare > ended - first
    }
}
