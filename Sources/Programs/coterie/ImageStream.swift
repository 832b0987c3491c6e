// The client's side of a stream on which the content of images comes or goes: see `Protocol/ImageMessages.swift`.
import Client
import Content
import EventLoop
import Glibc
import Images
import Model
import Protocol
import Wire

/// One stream to one node. Confined to the event loop. One request at a time.
final class ImageStream {
    /// How many bytes may wait here before the node has to wait too.
    private static let buffered = 8 << 20
    /// How long the node may say nothing while it is asked.
    private static let patience = TimeSpan.seconds(30)

    private let loop: EventLoop
    private let stream: RawStream
    private let silence: LoopTimer
    private var decoder = FrameDecoder(limit: ImageMessage.frameBytes)
    private var arrived: [ImageMessage] = []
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
        silence.start(after: ImageStream.patience) { [weak self] in
            self?.finish(CoterieError(.unavailable, "the node has been silent for \(ImageStream.patience)"))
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

    /// Gives the node a blob. `sent` is told of each piece.
    func put(_ blob: ImageBlob, _ source: ImageLayout.Source, sent: (Int) -> Void) async throws(CoterieError) {
        try await send(.put(blob.digest, size: blob.size))
        switch source {
        case .bytes(let bytes):
            if !bytes.isEmpty { try await send(.bytes(bytes)) }
        case .file(let path):
            let descriptor = Glibc.open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
            guard descriptor >= 0 else { throw CoterieError(.failed, "cannot read \(path): \(errnoText())") }
            defer { Glibc.close(descriptor) }
            var left = blob.size
            while left > 0, arrived.isEmpty {
                let limit = min(left, UInt64(ImageMessage.pieceBytes))
                let piece = await loop.offLoop { () -> [UInt8] in
                    var piece = [UInt8](repeating: 0, count: Int(limit))
                    let count = piece.withUnsafeMutableBytes { read(descriptor, $0.baseAddress, $0.count) }
                    piece.removeLast(piece.count - max(count, 0))
                    return piece
                }
                guard !piece.isEmpty else { throw CoterieError(.badInput, "\(path) is shorter than its image says") }
                left -= UInt64(piece.count)
                try await send(.bytes(piece))
                sent(piece.count)
            }
        }
        guard case .stored = try await next() else { throw unexpected() }
    }

    /// Fetches a blob from the node.
    func get(_ digest: ContentDigest, into store: ImageStore) async throws(CoterieError) {
        try await send(.get(digest))
        guard case .put(digest, let size) = try await next() else { throw unexpected() }
        let blob = try store.add(ImageBlob(digest: digest, size: size))
        while !blob.isComplete {
            guard case .bytes(let bytes) = try await next() else { throw unexpected() }
            try await loop.offLoop { Result { () throws(CoterieError) in try blob.write(bytes) } }.get()
        }
        try await loop.offLoop { Result { () throws(CoterieError) in try blob.finish() } }.get()
    }
}

extension EventLoop {
    /// Runs `work` on another thread, while the loop goes on.
    nonisolated(nonsending) func offLoop<T: Sendable>(_ work: @escaping @Sendable () -> T) async -> T {
        await withCheckedContinuation { continuation in blocking(work) { continuation.resume(returning: $0) } }
    }

    /// Runs a program to its end. Throws with its last words if it fails. With a `patience`, kills the program when `progress` has not
    /// changed for that long.
    nonisolated(nonsending) func run(
        _ program: String, _ arguments: [String], input: Int32? = nil, output: Int32? = nil,
        environment: [String]? = nil, patience: TimeSpan? = nil, progress: @escaping () -> UInt64 = { 0 }
    ) async throws(CoterieError) {
        var options = ChildProcess.Options(program: program, arguments: arguments)
        options.environment = environment.map { ChildProcess.currentEnvironment + $0 }
        options.input = input.map { .descriptor($0) } ?? .null
        options.output = output.map { .descriptor($0) } ?? .null
        options.error = .pipe
        options.parentDeathSignal = SIGKILL
        var errors = OutputTail(limit: 2_000)
        var child: ChildProcess?
        let watch = LoopTimer(loop: self)
        defer { watch.close() }
        var (last, isStalled) = ((amount: progress(), at: now), false)
        if let patience {
            watch.start(every: .milliseconds(250)) {
                let amount = progress()
                if amount != last.amount { last = (amount, self.now) }
                guard self.now - last.at >= patience else { return }
                isStalled = true
                child?.kill(signal: SIGKILL)
            }
        }
        let status = await withCheckedContinuation {
            (continuation: CheckedContinuation<Result<ChildProcess.ExitStatus, UVError>, Never>) in
            do throws(UVError) {
                let process = try ChildProcess(loop: self, options: options) { status in
                    // The last words may still be in the pipe.
                    self.beforeWaiting { continuation.resume(returning: .success(status)) }
                }
                process.error?.onBytes = { errors.append($0) }
                process.error?.onClose = { _ in }
                process.error?.resumeReading()
                child = process
            } catch {
                continuation.resume(returning: .failure(error))
            }
        }
        child?.error?.close()
        switch status {
        case .success(.exited(0)): return
        case .success where isStalled:
            throw CoterieError(.deadline, "\(program) made no progress for \(patience ?? .zero)")
        case .success(let status):
            let text = String(ending: errors.bytes, limit: 2_000).split(separator: "\n").last.map(String.init)
            throw CoterieError(.failed, "\(program): \(text ?? "ended with \(status)")")
        case .failure(let error):
            throw CoterieError(.failed, "cannot run \(program): \(error)").caused(by: .programNotStarted)
        }
    }
}
