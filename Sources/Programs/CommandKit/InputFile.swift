// Reads input in the background, so that a slow producer does not block the connection to the cluster.
import EventLoop
import Glibc
import Model

/// A file or standard input, read in the background. Sendable because its only state is the descriptor, which does not
/// change.
package final class InputFile: Sendable {
    private let descriptor: Int32
    package let name: String
    /// The input is a named file, so the user could read it again.
    package let isNamed: Bool

    /// Opens the file; `-` means standard input.
    package init(_ path: String) throws(CoterieError) {
        if path == "-" {
            descriptor = 0
            name = "standard input"
            isNamed = false
            return
        }
        name = path
        isNamed = true
        descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else {
            throw CoterieError(errno == ENOENT ? .notFound : .failed, "cannot read \(path): \(errnoMessage())")
        }
        var info = stat()
        if fstat(descriptor, &info) == 0, info.st_mode & S_IFMT == S_IFDIR {
            throw CoterieError(.badInput, "\(path) is a directory")
        }
    }

    /// The size in bytes; nil for inputs without a size, such as pipes.
    package var size: UInt64? {
        var info = stat()
        guard fstat(descriptor, &info) == 0, info.st_mode & S_IFMT == S_IFREG else { return nil }
        return UInt64(max(0, info.st_size))
    }

    /// Counts the lines of a named file without changing the read position. Nil if the file is so large that counting
    /// would take seconds.
    package func countLines() -> Int? {
        guard isNamed, let size, size <= 1 << 30 else { return nil }
        var count = 0
        var offset: off_t = 0
        var last: UInt8 = 10
        var buffer = [UInt8](repeating: 0, count: 1 << 20)
        while true {
            let n = buffer.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, $0.count, offset) }
            guard n > 0 else { return count + (last == 10 ? 0 : 1) }
            buffer.withUnsafeBytes { bytes in for byte in bytes[..<n] where byte == 10 { count += 1 } }
            last = buffer[n - 1]
            offset += off_t(n)
        }
    }

    /// Reads the next bytes, at most `limit`. Empty at the end.
    package func read(_ loop: EventLoop, limit: Int) async throws(CoterieError) -> [UInt8] {
        let descriptor = descriptor
        let name = name
        let result = await withCheckedContinuation {
            (continuation: CheckedContinuation<Result<[UInt8], CoterieError>, Never>) in
            loop.blocking({ InputFile.readOnce(descriptor, name, limit) }, then: { continuation.resume(returning: $0) })
        }
        return try result.get()
    }

    /// Reads the whole input. Throws if it is larger than `limit`.
    package func readAll(_ loop: EventLoop, limit: Int) async throws(CoterieError) -> [UInt8] {
        var all: [UInt8] = []
        while true {
            let chunk = try await read(loop, limit: 256 << 10)
            if chunk.isEmpty { return all }
            guard all.count + chunk.count <= limit else {
                throw CoterieError(.tooLarge, "\(name) is larger than \(limit) bytes")
            }
            all += chunk
        }
    }

    private static func readOnce(_ descriptor: Int32, _ name: String, _ limit: Int) -> Result<[UInt8], CoterieError> {
        var failure: CoterieError?
        let bytes = [UInt8](unsafeUninitializedCapacity: limit) { buffer, count in
            var n: Int
            repeat { n = Glibc.read(descriptor, buffer.baseAddress, limit) } while n < 0 && errno == EINTR
            if n < 0 { failure = CoterieError(.failed, "cannot read \(name): \(errnoMessage())") }
            count = max(0, n)
        }
        return failure.map { .failure($0) } ?? .success(bytes)
    }
}
