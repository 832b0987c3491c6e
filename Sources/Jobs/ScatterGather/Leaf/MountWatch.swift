// Finds what the commands of a plain job have mounted in their directories, as with sshfs. Those files are not the leaf's,
// so it must not restore or remove them.
import EventLoop
import Glibc

final class MountWatch {
    /// The kernel reports each change of the table once, as priority data.
    private let table: Int32 = PlainContainer.isCurrent ? open(MountEntry.tablePath, O_RDONLY | O_CLOEXEC) : -1
    private var known: Set<RawPath>?

    deinit { if table >= 0 { close(table) } }

    /// The absolute paths of the mount points.
    func points() -> Set<RawPath> {
        guard let directory = PlainContainer.directory else { return [] }
        var change = pollfd(fd: table, events: Int16(POLLPRI), revents: 0)
        if let known, table >= 0, poll(&change, 1, 0) == 0 { return known }
        let found: Set<RawPath> = Set(
            MountEntry.all().map(\.point).filter { $0.hasPrefix(directory) }.map { RawPath($0) })
        known = found
        return found
    }
}
