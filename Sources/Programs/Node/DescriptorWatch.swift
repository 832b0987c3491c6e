// Notices that the agent runs out of file descriptors. It keeps a reserve, and gives that up during a shortage, so that
// the journal, the streams to other nodes and `coterie status` still work.
import EventLoop
import Glibc
import Model

final class DescriptorWatch {
    private static let reserveSize: Int = 32
    /// A shortage begins with fewer free descriptors than this, and ends with twice as many beside the reserve.
    private static let margin: Int = 16
    /// How long there must have been enough, so that the node's health does not flap.
    private static let calm: TimeSpan = .seconds(2)

    private var reserve: [Int32] = []
    private var shortAt: MonotonicTime = .zero
    private(set) var shortage: DescriptorShortage?

    init() { fillReserve() }

    deinit { releaseReserve() }

    /// Returns whether a shortage has begun or ended.
    func review(now: MonotonicTime) -> Bool {
        let needed: Int =
            shortage == nil ? DescriptorWatch.margin : DescriptorWatch.reserveSize + 2 * DescriptorWatch.margin
        if let found = DescriptorShortage.find(needing: needed) {
            defer { (shortage, shortAt) = (found, now) }
            releaseReserve()
            return shortage == nil
        }
        guard shortage != nil, now - shortAt >= DescriptorWatch.calm else { return false }
        fillReserve()
        shortage = nil
        return true
    }

    /// The answer to a new client from the network while it would take one of the last descriptors.
    func refusal(ofClientOf node: String) -> CoterieError? {
        guard shortage != nil, let found = DescriptorShortage.find(needing: DescriptorWatch.margin) else { return nil }
        return CoterieError(
            .busy, "node \(node) lacks file descriptors: \(found.cause)", hint: "ask another node, or \(found.remedy)")
    }

    private func fillReserve() {
        reserve = (0..<DescriptorWatch.reserveSize).map { _ in open("/", O_RDONLY | O_CLOEXEC) }.filter { $0 >= 0 }
    }

    private func releaseReserve() {
        for descriptor in reserve { close(descriptor) }
        reserve = []
    }
}

extension DescriptorShortage {
    var cause: String {
        switch self {
        case .ofProcess: "its agent has reached its limit of \(DescriptorShortage.limit) open files"
        case .ofHost: "its host has reached its limit of open files"
        }
    }

    var remedy: String {
        switch self {
        case .ofProcess: "close connections to it, or raise the limit: prlimit --pid \(getpid()) --nofile=N"
        case .ofHost: "end programs there, or raise the limit: sysctl fs.file-max=N"
        }
    }
}
