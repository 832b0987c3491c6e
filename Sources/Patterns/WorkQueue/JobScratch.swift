// The scratch directory of a worker's command. The worker holds a lock on it, which the kernel releases however the
// worker ends. So a later worker can tell the directories of dead workers from those in use, also across containers.
import EventLoop
import Glibc
import Model
import PatternKit

final class JobScratch {
    let path: String
    private var descriptor: Int32

    /// A lock on a directory is known to one kernel only, and hosts may share `$TMPDIR`. So the name has the boot id.
    /// Nil if that cannot be read; the directory then keeps a name that no other worker removes.
    private static let prefix: String? = {
        let boot: [UInt8] = readPrefix(ofFile: "/proc/sys/kernel/random/boot_id", limit: 8)
        return boot.isEmpty ? nil : "coterie-work-\(String(decoding: boot, as: UTF8.self))-"
    }()
    private static let randomLength: Int = 6
    /// `F_OFD_GETLK` and `F_OFD_SETLK`. Unlike `flock`, these do not block a command that runs `flock .`.
    private static let testLock: Int32 = 36
    private static let setLock: Int32 = 37
    private static let openFlags: Int32 = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC

    init(in parent: String) throws(CoterieError) {
        let made: String = try makeScratch(in: parent)
        descriptor = open(made, JobScratch.openFlags)
        var lock = flock()
        lock.l_type = Int16(F_RDLCK)
        // The directory gets the name that other workers look for only once it is locked.
        if let marked = JobScratch.prefix.map({ "\(parent)/\($0)\(made.suffix(JobScratch.randomLength))" }),
            fcntl(descriptor, JobScratch.setLock, &lock) == 0, rename(made, marked) == 0
        {
            path = marked
        } else {
            path = made
        }
    }

    func remove(report: Report) {
        JobScratch.remove(path, report: report)
        if descriptor >= 0 { close(descriptor) }
        descriptor = -1
    }

    /// Removes the directories that this user's killed workers have left in `parent`.
    static func removeAbandoned(in parent: String, report: Report) {
        guard let prefix else { return }
        for name in directoryEntries(parent) where name.dropLast(randomLength) == prefix {
            let descriptor: Int32 = open("\(parent)/\(name)", openFlags)
            guard descriptor >= 0 else { continue }
            defer { close(descriptor) }
            var info = stat()
            var lock = flock()
            lock.l_type = Int16(F_WRLCK)
            guard fstat(descriptor, &info) == 0, info.st_uid == geteuid(), fcntl(descriptor, testLock, &lock) == 0,
                lock.l_type == F_UNLCK
            else { continue }
            remove("\(parent)/\(name)", report: report)
        }
    }

    private static func remove(_ path: String, report: Report) {
        guard let failure = removeRecursively(path) else { return }
        report("worker: \(failure); remove the scratch directory \(path) by hand")
    }
}
