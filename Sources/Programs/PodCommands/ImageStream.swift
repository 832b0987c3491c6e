// The client's side of a stream that uploads or downloads the blobs of container images: see
// `Protocol/ImageMessages.swift`.
import Client
import CommandKit
import Content
import EventLoop
import Glibc
import Images
import Model
import Protocol
import Transport
import Wire

/// One stream to one node. Confined to the event loop. One request at a time.
final class ImageStream {
    /// How many received bytes may be buffered before reading from the node is paused.
    private static let buffered = 8 << 20
    /// How long the node may stay silent during a request.
    private static let timeout = TimeSpan.seconds(30)

    private let loop: EventLoop
    private let stream: RawStream
    private let silence: LoopTimer
    private var decoder = FrameDecoder(limit: ImageMessage.frameBytes)
    private var arrived: [ImageMessage] = []
    private var window: UploadWindow = UploadWindow()
    /// The size of each piece of a blob that the node has yet to confirm.
    private var unconfirmed: FIFO<Int> = FIFO()
    private var end: CoterieError?
    private var waiting: CheckedContinuation<Void, Never>?

    private init(_ stream: RawStream, _ loop: EventLoop) {
        self.stream = stream
        self.loop = loop
        silence = LoopTimer(loop: loop)
        let lost = CoterieError(.unavailable, "the node ended the connection")
        stream.start(
            onBytes: { [weak self] in self?.received($0) }, onEnd: { [weak self] in self?.finish(lost) },
            onClose: { [weak self] in self?.finish($0 ?? lost) })
        stream.onDrain = { [weak self] in self?.wake() }
    }

    static func open(_ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError) -> ImageStream {
        let result = await withCheckedContinuation {
            (continuation: CheckedContinuation<UnsafeTransfer<Result<RawStream, CoterieError>>, Never>) in
            client.dial(ImageMessage.service, timeout: Invocation.options.timeout) {
                continuation.resume(returning: UnsafeTransfer($0))
            }
        }
        return ImageStream(try result.value.get(), loop)
    }

    func close() {
        silence.close()
        stream.close()
    }

    private func received(_ bytes: ArraySlice<UInt8>) {
        decoder.feed(bytes)
        do throws(WireError) {
            while let frame = try decoder.next() { arrived.append(try ImageMessage(frame)) }
        } catch {
            finish(CoterieError(.failed, "the node sent a malformed message: \(error)"))
        }
        if arrived.count > ImageStream.buffered / ImageMessage.pieceBytes { stream.pauseReading() }
        wake()
    }

    private func finish(_ error: CoterieError) {
        end = end ?? error
        wake()
    }

    private func wake() {
        waiting?.resume()
        waiting = nil
    }

    private func wait() async {
        silence.start(after: ImageStream.timeout) { [weak self] in
            self?.finish(CoterieError(.unavailable, "the node has been silent for \(ImageStream.timeout)"))
        }
        await withCheckedContinuation { waiting = $0 }
        silence.stop()
    }

    /// The next message. A failure that the node reports is thrown.
    private func next() async throws(CoterieError) -> ImageMessage {
        while arrived.isEmpty {
            if let end { throw end }
            stream.resumeReading()
            await wait()
        }
        let message = arrived.removeFirst()
        if case .failure(let error) = message { throw error }
        return message
    }

    private func send(_ message: ImageMessage) async throws(CoterieError) {
        stream.write(message.encoded)
        while stream.isCongested, end == nil, arrived.isEmpty { await wait() }
    }

    private func unexpected() -> CoterieError { CoterieError(.failed, "the node's answer is of the wrong kind") }

    // MARK: - Requests

    /// Which of the blobs the node does not have.
    func missing(_ digests: [ContentDigest]) async throws(CoterieError) -> Set<ContentDigest> {
        try await send(.wanted(digests))
        guard case .missing(let digests) = try await next() else { throw unexpected() }
        return Set(digests)
    }

    /// Uploads a blob to the node. `confirmed` is called with the size of each piece that the node has written.
    func put(_ blob: ImageBlob, _ source: ImageLayout.Source, confirmed: (Int) -> Void) async throws(CoterieError) {
        try await send(.put(blob.digest, size: blob.size))
        switch source {
        case .bytes(let bytes):
            if !bytes.isEmpty { try await send(.bytes(bytes)) }
        case .file(let path):
            let descriptor = Glibc.open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
            guard descriptor >= 0 else { throw CoterieError(.failed, "cannot read \(path): \(errnoText())") }
            defer { Glibc.close(descriptor) }
            var left = blob.size
            while left > 0 {
                while !arrived.isEmpty || window.room(now: loop.now) == 0 { confirmed(try await nextConfirmation()) }
                if let end { throw end }
                let limit = min(left, UInt64(ImageMessage.pieceBytes))
                let piece = await loop.blocking { () -> [UInt8] in
                    var piece = [UInt8](repeating: 0, count: Int(limit))
                    let count = piece.withUnsafeMutableBytes { read(descriptor, $0.baseAddress, $0.count) }
                    piece.removeLast(piece.count - max(count, 0))
                    return piece
                }
                guard !piece.isEmpty else { throw CoterieError(.badInput, "\(path) is shorter than its image says") }
                left -= UInt64(piece.count)
                window.sent(piece.count)
                unconfirmed.append(piece.count)
                try await send(.bytes(piece))
                // `stored` confirms the last piece.
                if left > 0 { try await send(.wanted([])) }
            }
        }
        while unconfirmed.count > 1 { confirmed(try await nextConfirmation()) }
        guard case .stored = try await next() else { throw unexpected() }
        if let count = takeConfirmedPiece() { confirmed(count) }
    }

    private func nextConfirmation() async throws(CoterieError) -> Int {
        guard case .missing = try await next(), let count = takeConfirmedPiece() else { throw unexpected() }
        return count
    }

    private func takeConfirmedPiece() -> Int? {
        guard let count = unconfirmed.popFirst() else { return nil }
        window.confirmed(count, now: loop.now)
        return count
    }

    /// Fetches a blob from the node, with a `get`, `share` or `follow`. Returns nil, unless the node names another source.
    @discardableResult
    func fetch(_ digest: ContentDigest, by request: ImageMessage, into store: ImageStore) async throws(CoterieError)
        -> (reader: String, size: UInt64)?
    {
        try await send(request)
        let answer: ImageMessage = try await next()
        if case .share = request, case .elsewhere(let reader, let size) = answer { return (reader, size) }
        guard case .put(digest, let size) = answer else { throw unexpected() }
        let blob = try store.add(ImageBlob(digest: digest, size: size))
        while !blob.isComplete {
            guard case .bytes(let bytes) = try await next() else { throw unexpected() }
            try await loop.blocking { Result { () throws(CoterieError) in try blob.write(bytes) } }.get()
        }
        try await loop.blocking { Result { () throws(CoterieError) in try blob.finish() } }.get()
        return nil
    }
}

extension EventLoop {
    /// Runs a program to its end. If it fails, throws an error with the last line of its standard error. With a
    /// `timeout`, kills the program when `progress` has not changed for that long.
    nonisolated(nonsending) func run(
        _ program: String, _ arguments: [String], input: Int32? = nil, output: Int32? = nil,
        environment: [String]? = nil, timeout: TimeSpan? = nil, progress: @escaping () -> UInt64 = { 0 }
    ) async throws(CoterieError) {
        var options = ChildProcess.Options(program: program, arguments: arguments)
        options.environment = environment.map { ChildProcess.currentEnvironment + $0 }
        options.input = input.map { .descriptor($0) } ?? .null
        options.output = output.map { .descriptor($0) } ?? .null
        options.error = .pipe
        options.parentDeathSignal = SIGKILL
        let run = await ProgramRun.outcome(of: options, timeout: timeout, progress: progress, loop: self)
        switch run.end {
        case .ended(.exited(0)): return
        case .killed(let timeout): throw CoterieError(.deadline, "\(program) made no progress for \(timeout)")
        case .ended(let status):
            throw CoterieError(.failed, "\(program): \(run.lastErrorLine() ?? "ended with \(status)")")
        case .notStarted(let error):
            throw CoterieError(.failed, "cannot run \(program): \(error)").caused(by: .programNotStarted)
        }
    }
}
