// The input of a job as its client reads it. A pool (a root and leaves that stay up on Kubernetes) forgets its jobs
// when it is replaced. So for a pool the client keeps a copy of what it has read, and can submit the job again.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterJobs

package final class JobInput {
    private let source: InputSource
    private let loop: EventLoop
    /// The descriptor of the unlinked file that holds the copy; -1 if no copy is kept.
    private var copy: Int32 = -1
    private var count = 0
    private var reading: LoopFuture<[UInt8]>?

    package init(_ source: InputSource, loop: EventLoop, copyIn directory: String?) throws(CoterieError) {
        self.source = source
        self.loop = loop
        guard let directory else { return }
        var template = Array("\(directory)/.input-XXXXXX".utf8CString)
        copy = mkstemp(&template)
        guard copy >= 0 else {
            throw CoterieError(.failed, "cannot make a file in \(directory): \(errnoText())", hint: "set TMPDIR")
        }
        unlink(template)
    }

    package var localPath: String? { source.localPath }

    deinit { if copy >= 0 { close(copy) } }

    /// The next bytes at `offset`; empty at the end. Without a copy, the input can only be read sequentially.
    package func read(at offset: Int) async throws(CoterieError) -> [UInt8] {
        if offset < count {
            var bytes = [UInt8](repeating: 0, count: min(count - offset, 1 << 20))
            guard pread(copy, &bytes, bytes.count, off_t(offset)) == bytes.count else {
                throw CoterieError(.failed, "cannot read the copy of the input: \(errnoText())")
            }
            return bytes
        }
        let reading = self.reading ?? LoopFuture(on: loop) { () throws(CoterieError) in try await self.readMore() }
        self.reading = reading
        return try await reading.value()
    }

    private func readMore() async throws(CoterieError) -> [UInt8] {
        let bytes = try await loop.blocking { [source, copy] in
            Result { () throws(CoterieError) in
                let bytes = try source.read(limit: Blob.usualBytes)
                if copy >= 0, let code = writeAll(copy, bytes) {
                    throw CoterieError(
                        .failed, "cannot keep a copy of the input: \(errnoText(code))", hint: "set TMPDIR")
                }
                return bytes
            }
        }.get()
        count += bytes.count
        if !bytes.isEmpty { reading = nil }
        return bytes
    }
}
