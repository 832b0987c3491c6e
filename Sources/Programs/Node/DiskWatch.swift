// Measures the free space of the data directory's file system, off the event loop.
import EventLoop
import Replicas

final class DiskWatch {
    private let loop: EventLoop
    private let path: String
    private let minimum: UInt64
    private var isMeasuring = false
    /// Whether less than the minimum is free. Becomes false again only at 25 % above the minimum, so that it does not
    /// flap.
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
            DiskSpace(of: path).map { UInt64($0.free) }
        } then: { [weak self] free in
            guard let self else { return }
            isMeasuring = false
            guard let free, isLow ? free / 5 * 4 >= minimum : free < minimum else { return }
            isLow.toggle()
            onChange?()
        }
    }
}
