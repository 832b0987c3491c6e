// Measures the free space of the data directory's file system, off the event loop.
import EventLoop
import Glibc

final class DiskWatch {
    private let loop: EventLoop
    private let path: String
    private let minimum: UInt64
    private var isMeasuring = false
    /// Whether less than the minimum is free. Ends only at a quarter above it, so that the state does not flap.
    private(set) var isLow = false
    var onChange: (() -> Void)?

    init(loop: EventLoop, path: String, minimum: UInt64) {
        self.loop = loop
        self.path = path
        self.minimum = minimum
    }

    func measure() {
        guard minimum > 0, !isMeasuring else { return }
        isMeasuring = true
        loop.blocking { [path] in
            DiskWatch.freeBytes(at: path)
        } then: { [weak self] free in
            guard let self else { return }
            isMeasuring = false
            guard let free, isLow ? free / 5 * 4 >= minimum : free < minimum else { return }
            isLow.toggle()
            onChange?()
        }
    }

    /// Zero if the inodes are used up; nil if the file system does not tell.
    private static func freeBytes(at path: String) -> UInt64? {
        var info = statvfs()
        guard statvfs(path, &info) == 0, info.f_blocks > 0 else { return nil }
        if info.f_files > 0, info.f_favail < 64 { return 0 }
        let (bytes, overflow) = UInt64(info.f_bavail).multipliedReportingOverflow(by: UInt64(info.f_frsize))
        return overflow ? .max : bytes
    }
}
