// A lack of file descriptors. It makes calls fail that have nothing else wrong with them, so such a failure says nothing
// about the file, the peer or the network.
import Glibc

package enum DescriptorShortage: Equatable, Sendable {
    /// `EMFILE`: this process has reached its limit.
    case ofProcess
    /// `ENFILE`: the host has.
    case ofHost

    package init?(errno code: Int32) {
        switch code {
        case EMFILE: self = .ofProcess
        case ENFILE: self = .ofHost
        default: return nil
        }
    }

    /// The process's limit of open files.
    package static var limit: Int32 {
        var files = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &files)
        return Int32(clamping: files.rlim_cur)
    }

    /// Nil if the process could open `count` more files. The free numbers are counted and not taken, because other threads
    /// may need them.
    package static func find(needing count: Int) -> DescriptorShortage? {
        // The kernel hands out the lowest number, so the search usually ends after `count` steps.
        var free: Int = 0
        for number in (0..<limit).reversed() where fcntl(number, F_GETFD) < 0 {
            free += 1
            guard free >= count else { continue }
            let trial: Int32 = open("/", O_RDONLY | O_CLOEXEC)
            guard trial >= 0 else { return DescriptorShortage(errno: errno) }
            close(trial)
            return nil
        }
        return .ofProcess
    }
}

extension UVError {
    package var lacksDescriptors: Bool { DescriptorShortage(errno: -code) != nil }
}
