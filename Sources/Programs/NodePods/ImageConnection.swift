// The node's side of one stream that uploads or downloads the blobs of container images: see
// `Protocol/ImageMessages.swift`. All work with the disk is done on other threads, one piece after another.
import Content
import EventLoop
import Glibc
import Images
import Model
import Protocol
import Replicas
import Transport
import Wire

/// The nodes that have lately asked this one for each blob.
package final class ImageReaders {
    /// A smaller blob is not worth the detour.
    fileprivate static let smallestBlob: UInt64 = 1 << 20

    fileprivate var trees: ReaderTrees<ContentDigest, String> = ReaderTrees(memory: .seconds(600))

    package init() {}
}

/// The stream keeps this object alive as long as it is open. Confined to the event loop.
package final class ImageConnection {
    /// How long a blob that is arriving may stand still before its follower turns to a node that has all of it.
    private static let stallLimit: TimeSpan = .seconds(10)

    private let stream: SecureStream
    private let loop: EventLoop
    private let store: ImageStore
    private let readers: ImageReaders
    /// Registers the stream under its credential, so that a revocation can end the stream. Must live as long as the
    /// stream.
    private let entry: AnyObject?
    private var decoder = FrameDecoder(limit: ImageMessage.frameBytes)
    /// The blob that the client is sending.
    private var incoming: NewBlob?
    private var isBusy = false
    private var isOver = false

    package init(_ stream: SecureStream, pending: [UInt8], loop: EventLoop, store: ImageStore, readers: ImageReaders) {
        self.stream = stream
        self.readers = readers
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
        case .get(let digest): serve(digest, to: nil)
        case .share(let digest, let reader): serve(digest, to: reader)
        case .follow(let digest, let size): follow(digest, size: size, since: loop.now)
        case .missing, .stored, .failure, .elsewhere: finish()
        }
    }

    /// An open file, closed with its last user. Sendable, because the descriptor never changes.
    private final class Reading: Sendable {
        let descriptor: Int32
        let size: UInt64

        init?(_ path: String?) {
            guard let path, case let descriptor = open(path, O_RDONLY | O_CLOEXEC), descriptor >= 0 else { return nil }
            var info: stat = stat()
            fstat(descriptor, &info)
            (self.descriptor, size) = (descriptor, UInt64(clamping: info.st_size))
        }

        deinit { close(descriptor) }
    }

    /// - Parameter reader: the address of a node that passes the blob on to others.
    private func serve(_ digest: ContentDigest, to reader: String?) {
        work { [store] in
            Reading(store.blobPath(digest)).map(Result.success)
                ?? .failure(CoterieError(.notFound, "this node does not have \(digest)"))
        } then: { [weak self] (file: Reading) in
            guard let self else { return }
            if let reader, file.size >= ImageReaders.smallestBlob,
                let source = readers.trees.source(of: digest, for: reader, served: 2, now: loop.now)
            {
                return stream.write(ImageMessage.elsewhere(reader: source, size: file.size).encoded)
            }
            stream.write(ImageMessage.put(digest, size: file.size).encoded)
            send(file.size, of: file, since: loop.now)
        }
    }

    private func follow(_ digest: ContentDigest, size: UInt64, since: MonotonicTime) {
        work { [store] in
            .success(Reading(store.path(ofArriving: digest)))
        } then: { [weak self] (file: Reading?) in
            guard let self else { return }
            guard let file else { return awaitMore(since: since) { $0.follow(digest, size: size, since: since) } }
            stream.write(ImageMessage.put(digest, size: size).encoded)
            send(size, of: file, since: loop.now)
        }
    }

    /// Waits a moment for the process that writes a blob.
    private func awaitMore(since: MonotonicTime, then: @escaping (ImageConnection) -> Void) {
        guard loop.now - since < ImageConnection.stallLimit else {
            return fail(CoterieError(.notFound, "the content has stopped arriving at this node"))
        }
        isBusy = true
        loop.spawn { [weak self, loop] in
            await loop.sleep(.milliseconds(20))
            if let self, !isOver { then(self) }
        }
    }

    /// Sends the next `count` bytes of a file, no faster than the client takes them.
    /// - Parameter since: when the file last had more.
    private func send(_ count: UInt64, of file: Reading, since: MonotonicTime) {
        guard count > 0 else { return }
        work { () -> Result<[UInt8], CoterieError> in
            var piece = [UInt8](repeating: 0, count: Int(min(count, UInt64(ImageMessage.pieceBytes))))
            let count = piece.withUnsafeMutableBytes { read(file.descriptor, $0.baseAddress, $0.count) }
            guard count >= 0 else { return .failure(CoterieError(.failed, "cannot read a blob: \(errnoText())")) }
            piece.removeLast(piece.count - count)
            return .success(piece)
        } then: { [weak self] piece in
            guard let self else { return }
            guard !piece.isEmpty else { return awaitMore(since: since) { $0.send(count, of: file, since: since) } }
            stream.write(ImageMessage.bytes(piece).encoded)
            let rest: UInt64 = count - UInt64(piece.count)
            guard stream.isCongested, rest > 0 else { return send(rest, of: file, since: loop.now) }
            isBusy = true
            stream.onDrain = { [weak self, loop] in
                self?.stream.onDrain = nil
                self?.send(rest, of: file, since: loop.now)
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
