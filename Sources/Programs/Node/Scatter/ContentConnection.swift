// One stream to this node's content store: of a client, which may use one job's data, or of another node.
import EventLoop
import Model
import NodeCore
import Protocol
import ScatterJobs
import Transport
import Wire

final class ContentConnection {
    /// Requests in progress, beyond which no more are read. It bounds the memory of a connection.
    static let requestLimit = 6
    /// The blobs of the largest result.
    static let resultLimit = 16_384

    let authority: Authority
    /// Nil for another node.
    let job: (id: String, key: UInt64)?
    private(set) var isClosed = false
    private let loop: EventLoop
    private let stream: SecureStream
    private let link: FrameLink
    private let copies: ContentCopies
    private var active = 0
    private var waiting = FIFO<(frame: Frame, bytes: [UInt8])>()
    /// For the next request.
    private var bytes: [UInt8] = []
    /// The latest results that were stored on this stream. A leaf takes back a result that it cannot complete.
    private var results: [Blob] = []

    init(_ stream: SecureStream, loop: EventLoop, copies: ContentCopies, authority: Authority, job: (String, UInt64)?) {
        (self.stream, self.loop, self.copies, self.authority, self.job) = (stream, loop, copies, authority, job)
        link = FrameLink(stream, frameLimit: ContentService.frameBytes)
        link.onFrame = { [weak self] frame in
            guard let self else { return }
            guard frame.kind != FrameKind.item.rawValue else { return bytes = frame.payload }
            waiting.append((frame, bytes))
            bytes = []
            advance()
        }
        link.onClose = { [weak self] _ in self?.close() }
        stream.onDrain = { [weak self] in self?.advance() }
        link.start(avoidsCopies: true)
        link.send(kind: FrameKind.connected.rawValue)
    }

    func close() {
        isClosed = true
        link.close()
    }

    /// Shows the client that the node is alive, also while a slow request is still arriving.
    func beat() { if !stream.isCongested { link.send(kind: FrameKind.present.rawValue) } }

    private func advance() {
        while !isClosed, active < ContentConnection.requestLimit, !stream.isCongested,
            let (frame, bytes) = waiting.popFirst()
        {
            active += 1
            loop.spawn { [self] in
                do throws(CoterieError) {
                    link.send(
                        kind: FrameKind.response.rawValue, channel: frame.channel,
                        payload: try await answer(frame, bytes))
                } catch {
                    link.send(kind: FrameKind.refused.rawValue, channel: frame.channel, payload: error.encoded)
                }
                active -= 1
                advance()
            }
        }
        if waiting.isEmpty { stream.resumeReading() } else { stream.pauseReading() }
    }

    private func answer(_ frame: Frame, _ bytes: [UInt8]) async throws(CoterieError) -> [UInt8] {
        guard var request = try? ContentRequest(encoded: frame.payload), bytes.count <= Blob.largestBytes else {
            throw CoterieError(.badInput, "malformed request for job data")
        }
        request.bytes = bytes
        guard let (id, key) = job else {
            guard request.node == copies.node else {
                throw CoterieError(.unavailable, "another node has taken its address")
            }
            if request.kind == .put, try await ContentCopies.digest(of: request.bytes, on: loop) != request.blob.digest
            {
                throw CoterieError(.failed, "the data was damaged on its way")
            }
            return try await copies.serveLocally(request)
        }
        guard let record = copies.view.jobs[id], record.key == key else {
            throw CoterieError(.notFound, "there is no gather \(id)")
        }
        let owner = ContentCopies.Job(key: key, owner: record.owner)
        let count = ContentPlan.copies(of: record.spec, members: copies.view.members)
        switch request.kind {
        case .get: return try await copies.fetch(request, for: owner)
        case .put:
            let blob = try await copies.store(request.bytes, copies: count, as: request.contentClass, for: owner)
            if request.contentClass == .result { remember(blob) }
            return blob.encoded
        case .reuse:
            // Only for the owner itself: a job's own pods must not reach the data of its owner's other jobs.
            guard authority.jobOwner == record.owner,
                let other = copies.disk.job(with: request.blob.digest, of: record.owner),
                let bytes = await copies.disk.read(request.blob.digest, key: other)
            else { return [] }
            return try await copies.store(bytes, copies: count, as: .input, for: owner).encoded
        case .discard:
            guard let blob = results.last(where: { $0.digest == request.blob.digest }) else {
                throw CoterieError(.notAllowed, "only nodes remove job data that was not just stored")
            }
            await copies.discard(blob, for: owner)
            return []
        case .locate:
            try await copies.locate(request, of: record)
            return []
        case .makeRoom: throw CoterieError(.notAllowed, "only nodes ask each other to make room")
        }
    }

    private func remember(_ blob: Blob) {
        if results.count >= 2 * ContentConnection.resultLimit { results.removeFirst(ContentConnection.resultLimit) }
        results.append(blob)
    }
}
