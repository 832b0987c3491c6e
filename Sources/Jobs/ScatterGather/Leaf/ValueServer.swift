// Tells a stream leaf's program where the values of its job are, and has the node fetch them first. The program connects
// to an abstract Unix socket, and sends a value's name and a newline. The answer is the file's path, or an error's code and text.
import EventLoop
import Glibc
import Model
import ScatterClient
import ScatterJobs

final class ValueServer {
    static let variable: String = "COTERIE_VALUES"

    /// The socket's name, without its leading zero byte.
    let name: String = "coterie-values-\(UInt64.random(in: 0 ... .max))"
    private let job: ScatterJob
    private let handle: JobHandle
    private let listener: Listener

    init(for job: ScatterJob, handle: JobHandle) throws(CoterieError) {
        (self.job, self.handle) = (job, handle)
        do {
            listener = try Listener(loop: handle.loop, adopting: UnixSocket.listen(abstract: name))
        } catch { throw CoterieError(.failed, "cannot open the socket for the job's values: \(error)") }
        listener.onConnection = { [weak self] in self?.serve($0) }
    }

    func close() { listener.close() }

    private func serve(_ stream: ByteStream) {
        // An abstract socket has no permissions.
        guard stream.peerUID == geteuid() else { return stream.close() }
        var request: [UInt8] = []
        stream.onEnd = { stream.close() }
        stream.onBytes = { [self] bytes in
            request += bytes
            guard request.contains(10) || request.count > JobValue.nameBytes else { return }
            stream.onBytes = nil
            let name: String = String(decoding: request.prefix { $0 != 10 }.prefix(64), as: UTF8.self)
            handle.loop.spawn { [self] in
                let answer: String
                do throws(CoterieError) { answer = try await path(of: name) } catch {
                    answer = "\(error.code.rawValue): \(error)"
                }
                stream.write(Array(answer.utf8))
                stream.shutdown()
            }
        }
        stream.resumeReading()
    }

    private func path(of name: String) async throws(CoterieError) -> String {
        var revision: Int?
        while true {
            try handle.checkOpen()
            // A new stream brings the node's file cache up to date.
            guard let node = NodeFiles(job, handle) else { throw CoterieError(.failed, "the leaf runs in no pod") }
            defer { node.close() }
            do { return try await node.path(ofValue: name, since: revision ?? 0) } catch {
                if error.isTransient {
                    await handle.loop.sleep(.milliseconds(20))
                    continue
                }
                // The shard can arrive before the node has heard of the value.
                guard error.code == .notFound, revision == nil else { throw error }
            }
            revision = try await handle.outline().revision
        }
    }
}
