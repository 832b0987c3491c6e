// Reads the last lines of a stopped pod's logs, so that its node can store them even if the pod has no log sidecar.
import Glibc
import PatternKit

/// Holds the files open, so that the pod's directory may be removed before they are read.
public final class LogTail: Sendable {
    /// The most bytes that are read from the end of each container's log.
    static let bytes = 4 << 20

    private struct File {
        var container: String
        var descriptor: Int32
        var range: Range<Int>
    }

    /// The older file of a container comes first.
    private let files: [File]

    public init(directory: String, containers: [String]) {
        var files: [File] = []
        for container in containers.reversed() {
            var left: Int = LogTail.bytes
            for suffix in [".log", ".log.1"] where left > 0 {
                let descriptor = open(
                    "\(directory)/\(container)\(suffix)", O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
                guard descriptor >= 0 else { continue }
                var info = stat()
                let size: Int = fstat(descriptor, &info) == 0 ? Int(info.st_size) : 0
                files.append(File(container: container, descriptor: descriptor, range: max(0, size - left)..<size))
                left -= size
            }
        }
        self.files = files.reversed()
    }

    deinit { for file in files { close(file.descriptor) } }

    /// Reads the lines, which blocks. They are encoded exactly as a log sidecar would send them, so that the cluster's
    /// log store can discard the lines that it already has.
    public func entries() -> [UInt8] {
        var (out, joiner): ([UInt8], CRIJoiner) = ([], CRIJoiner())
        for (number, file) in files.enumerated() {
            var bytes = [UInt8](repeating: 0, count: file.range.count)
            let count: Int = pread(file.descriptor, &bytes, file.range.count, off_t(file.range.lowerBound))
            bytes.removeLast(bytes.count - max(0, count))
            var start: Int = file.range.lowerBound == 0 ? 0 : (bytes.firstIndex(of: 10) ?? bytes.count) + 1
            while start < bytes.count, let end = indexOfLineFeed(bytes, from: start) {
                let offset = UInt64(file.range.lowerBound + start)
                let record: LogRecord? = bytes.withUnsafeBytes { bytes in
                    CRIEntry(bytes, start..<end).flatMap {
                        joiner.add($0, in: bytes, file: 0, offset: offset, container: file.container)
                    }
                }
                record?.appendEntry(offset: joiner.lastStart, to: &out)
                start = end + 1
            }
            guard files.dropFirst(number + 1).first?.container != file.container else { continue }
            let offsets: [UInt64] = joiner.open.map(\.offset)
            for (record, offset) in zip(joiner.finish(container: file.container), offsets) {
                record.appendEntry(offset: offset, to: &out)
            }
        }
        return out
    }
}
