// The node's side of one stream that uploads or downloads the blobs of container images: see
// `Protocol/ImageMessages.swift`. All work with the disk is done on other threads, one piece after another.
import Content
import EventLoop
import Glibc
import Images
import Model
import Protocol
import Transport
import Wire

/// The stream keeps this object alive as long as it is open. Confined to the event loop.
package final class ImageConnection {
    private let stream: SecureStream
    private let loop: EventLoop
    private let store: ImageStore
    /// Registers the stream under its credential, so that a revocation can end the stream. Must live as long as the
    /// stream.
    private let entry: AnyObject?
    private var decoder = FrameDecoder(limit: ImageMessage.frameBytes)
    /// The blob that the client is sending.
    private var incoming: NewBlob?
    private var isBusy = false
    private var isOver = false

    package init(_ stream: SecureStream, pending: [UInt8], loop: EventLoop, store: ImageStore) {
        self.stream = stream
        self.loop = loop
        self.store = store
        entry = stream.whileOpen
        stream.stream.sharesTurns = true
        stream.whileOpen = self
        stream.onBytes = { [weak self] in
            guard let self, !isOver else { return }
            decoder.feed($0)
            advance()
        }
        stream.onEnd = { [weak self] in self?.finish() }
        stream.onClose = { [weak self] _ in self?.finish() }
        if !pending.isEmpty {
            decoder.feed(pending[...])
            advance()
        }
    }

    private func advance() {
        do throws(WireError) {
            while !isBusy, !isOver, let frame = try decoder.next() { take(try ImageMessage(frame)) }
        } catch {
            fail(CoterieError(.badInput, "malformed message: \(error)"))
        }
        if isBusy { stream.pauseReading() } else { stream.resumeReading() }
    }

    /// Runs `body` on another thread. The next message is handled after `then` returns, unless `then` has started more
    /// work.
    private func work<T: Sendable>(
        _ body: @escaping @Sendable () -> Result<T, CoterieError>, then: @escaping (T) -> Void
    ) {
        isBusy = true
        loop.blocking(body) { [weak self] result in
            guard let self, !isOver else { return }
            isBusy = false
            switch result {
            case .success(let value): then(value)
            case .failure(let error): fail(error)
            }
            advance()
        }
    }

    private func take(_ message: ImageMessage) {
        let store = store
        switch message {
        case .wanted([]): stream.write(ImageMessage.missing([]).encoded)
        case .wanted(let digests):
            work {
                .success(digests.filter { !store.claimBlob($0) })
            } then: { [stream] in
                stream.write(ImageMessage.missing($0).encoded)
            }
        case .put(let digest, let size):
            work {
                Result { () throws(CoterieError) in
                    let blob = try store.add(ImageBlob(digest: digest, size: size))
                    if size == 0 { try blob.finish() }
                    return blob
                }
            } then: { [weak self] blob in
                guard let self else { return }
                if size == 0 { stream.write(ImageMessage.stored.encoded) } else { incoming = blob }
            }
        case .bytes(let bytes):
            guard let incoming else { return fail(CoterieError(.badInput, "content without a name")) }
            work {
                Result { () throws(CoterieError) in
                    try incoming.write(bytes)
                    if incoming.isComplete { try incoming.finish() }
                    return incoming.isComplete
                }
            } then: { [weak self] isComplete in
                guard isComplete, let self else { return }
                self.incoming = nil
                stream.write(ImageMessage.stored.encoded)
            }
        case .get(let digest):
            work { () -> Result<(Reading, UInt64), CoterieError> in
                let descriptor = open(store.blobPath(digest), O_RDONLY | O_CLOEXEC)
                var info = stat()
                guard descriptor >= 0, fstat(descriptor, &info) == 0 else {
                    return .failure(CoterieError(.notFound, "this node does not have \(digest)"))
                }
                return .success((Reading(descriptor: descriptor), UInt64(info.st_size)))
            } then: { [weak self] (file, size) in
                self?.stream.write(ImageMessage.put(digest, size: size).encoded)
                if size > 0 { self?.send(file) }
            }
        case .missing, .stored, .failure: finish()
        }
    }

    /// An open file, closed with its last user. Sendable, because the descriptor never changes.
    private final class Reading: Sendable {
        let descriptor: Int32
        init(descriptor: Int32) { self.descriptor = descriptor }
        deinit { close(descriptor) }
    }

    /// Sends the rest of a file, no faster than the client takes it.
    private func send(_ file: Reading) {
        work { () -> Result<[UInt8], CoterieError> in
            var piece = [UInt8](repeating: 0, count: ImageMessage.pieceBytes)
            let count = piece.withUnsafeMutableBytes { read(file.descriptor, $0.baseAddress, $0.count) }
            guard count >= 0 else { return .failure(CoterieError(.failed, "cannot read a blob: \(errnoText())")) }
            piece.removeLast(piece.count - count)
            return .success(piece)
        } then: { [weak self] piece in
            guard let self, !piece.isEmpty else { return }
            stream.write(ImageMessage.bytes(piece).encoded)
            guard stream.isCongested else { return send(file) }
            isBusy = true
            stream.onDrain = { [weak self] in
                self?.stream.onDrain = nil
                self?.send(file)
            }
        }
    }

    private func fail(_ error: CoterieError) {
        guard !isOver else { return }
        isOver = true
        incoming = nil
        stream.write(ImageMessage.failure(error).encoded)
        stream.shutdown()
        stream.resumeReading()
    }

    private func finish() {
        isOver = true
        incoming = nil
        stream.close()
    }
}
