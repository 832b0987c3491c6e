// Lines of text between two processes of one machine, each with the descriptors that belong to it.
import Glibc

/// Exchanges lines of text over a ``DescriptorSocket``. On the wire, a line begins with the number of its descriptors
/// and a space.
public final class DescriptorLines {
    /// Maximum length of a line. The peer is a trusted process of the same user, so a longer line indicates a bug, and
    /// closes the connection.
    private static let limit = 1 << 20

    private let socket: DescriptorSocket
    private var bytes: [UInt8] = []
    private var descriptors: [Int32] = []

    /// Receives a line without its end. The receiver must close the descriptors.
    public var onLine: ((String, [Int32]) -> Void)?
    /// The peer is gone. Never called after ``close()``.
    public var onClose: (() -> Void)?

    /// Takes ownership of a connected socket. The socket is closed if this fails.
    public init(loop: EventLoop, adopting descriptor: Int32) throws(UVError) {
        socket = try DescriptorSocket(loop: loop, adopting: descriptor)
        socket.onMessage = { [weak self] in self?.received($0, $1) }
        socket.onClose = { [weak self] _ in self?.fail() }
    }

    /// Sends a line without line breaks. The caller still owns the descriptors.
    public func send(_ line: String, descriptors: [Int32] = []) {
        socket.send(Array("\(descriptors.count) \(line)\n".utf8), descriptors: descriptors)
    }

    private func received(_ more: [UInt8], _ brought: [Int32]) {
        bytes += more
        descriptors += brought
        while let end = bytes.firstIndex(of: 10) {
            let line = String(decoding: bytes[..<end], as: UTF8.self)
            bytes.removeSubrange(...end)
            let parts = line.split(separator: " ", maxSplits: 1, omittingEmptySubsequences: false)
            guard parts.count == 2, let count = Int(parts[0]), (0...descriptors.count).contains(count) else {
                return fail()
            }
            let own = Array(descriptors.prefix(count))
            descriptors.removeFirst(count)
            if let onLine { onLine(String(parts[1]), own) } else { for descriptor in own { Glibc.close(descriptor) } }
        }
        if bytes.count > DescriptorLines.limit { fail() }
    }

    private func fail() {
        let report = onClose
        close()
        report?()
    }

    public func close() {
        socket.close()
        for descriptor in descriptors { Glibc.close(descriptor) }
        bytes = []
        descriptors = []
        onLine = nil
        onClose = nil
    }
}
